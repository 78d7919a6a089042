//! What happens between the calls of an update by rename.

use super::*;

const DRAFT: &str = ".keelfs-update-1";

fn link_draft(fs: &mut TestFs, old: Ino) -> Ino {
    let ino = attributes(fs.run(Command::MakeNameless { parent: Ino::ROOT, mode: 0o600, umask: 0 })).ino;
    fs.run(Command::SetReplaceIf { ino, version: Some(fs.stat(old).version) }).unwrap();
    fs.run(Command::LinkNameless { ino, parent: Ino::ROOT, name: name(DRAFT) }).unwrap();
    ino
}

fn rename_draft(fs: &mut TestFs) -> Result<(), Refusal> {
    fs.rename((Ino::ROOT, DRAFT), (Ino::ROOT, "f"), RenameMode::Replace)
}

/// Holds [A11].
#[test]
fn a_draft_ends_with_its_session_unless_it_is_renamed() {
    for (format, renames, names) in [(FORMAT, false, 1), (FORMAT, true, 1), (15, false, 2)] {
        let mut fs = TestFs::with_oldest_format();
        fs.propose(Command::Node(NodeCommand::Raise { format })).unwrap();
        let old = fs.file("f");
        let draft = link_draft(&mut fs, old);
        if renames {
            rename_draft(&mut fs).unwrap();
        }
        fs.run(Command::CloseSession).unwrap();
        assert_eq!(fs.names(Ino::ROOT).len(), names);
        assert_eq!(fs.at("/f").unwrap().ino, if renames { draft } else { old });
    }
}

/// Holds [A11], [E1].
#[test]
fn a_draft_neither_undoes_a_change_of_attributes_nor_expires_early() {
    let mut fs = TestFs::new();
    let old = fs.file("f");
    fs.run(Command::SetExpiry { ino: old, expiry: ExpiryChange::After { ns: 9 * SECOND + SECOND / 2 } }).unwrap();
    let deadline = fs.state.next_expiry();
    let draft = link_draft(&mut fs, old);
    fs.run(Command::SetExpiry { ino: draft, expiry: ExpiryChange::After { ns: 9 * SECOND } }).unwrap();
    let mut raced = fs.clone();
    raced.set(old, AttributeChanges { mode: Some(0), ..AttributeChanges::default() });
    assert!(matches!(rename_draft(&mut raced), Err(Refusal::VersionMismatch { .. })));
    rename_draft(&mut fs).unwrap();
    assert_eq!(fs.state.next_expiry(), deadline);
}
