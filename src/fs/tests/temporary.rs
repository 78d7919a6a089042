//! Folders for temporary files where they meet locks, restores and backups. `tests/models` has the rules of names.

use super::*;

const WHOLE: LockRange = LockRange { start: 0, end: u64::MAX };

/// A state with the folder `/tmp`, whose files live for five seconds.
fn with_folder() -> (TestFs, Ino) {
    let mut fs = TestFs::new();
    let folder = fs.directory("tmp");
    fs.run(Command::SetInsideTtl { ino: folder, ttl_ns: 5 * SECOND }).unwrap();
    (fs, folder)
}

fn lock(ino: Ino, mode: LockMode) -> Command {
    Command::Lock { ino, owner: LockOwner::Flock(1), range: WHOLE, mode, pid: 1, wait: false }
}

fn expires(fs: &TestFs, ino: Ino) -> bool {
    fs.xattr(ino, "user.keelfs.ttl").is_ok()
}

/// Holds [E3].
#[test]
fn a_locked_file_waits_for_its_unlock_and_cannot_be_locked_once_it_has_expired() {
    let (mut fs, folder) = with_folder();
    let [locked, own, removed] = ["locked", "own", "removed"].map(|at| fs.make_in(folder, at, NewNode::File));
    fs.run(Command::SetExpiry { ino: own, expiry: ExpiryChange::After { ns: SECOND } }).unwrap();
    fs.run(Command::Unlink { parent: folder, name: name("removed"), expected: None }).unwrap();
    fs.now += 6 * SECOND;
    let proposed_before_the_locks = fs.due(ClusterTime(fs.now));
    for ino in [locked, own, removed] {
        fs.run(lock(ino, LockMode::Shared)).unwrap();
    }
    proposed_before_the_locks.into_iter().for_each(|expiry| drop(fs.propose(expiry)));
    assert_eq!(fs.names(folder), [("locked".into(), 1)], "an expiry of the file's own does not wait");
    assert_eq!(fs.due(ClusterTime(fs.now)), []);
    fs.run(lock(locked, LockMode::Unlock)).unwrap();
    fs.expire_until(fs.now);
    assert_eq!(fs.names(folder), []);
    assert_eq!(fs.run(lock(locked, LockMode::Exclusive)), Err(Refusal::NoSuchInode));
}

#[test]
fn each_form_needs_its_format() {
    let mut fs = TestFs::with_oldest_format();
    fs.propose(Command::Node(NodeCommand::Raise { format: 14 })).unwrap();
    let ino = fs.directory("tmp");
    let expiry = ExpiryChange::InsideAt { unix_seconds: 1 };
    assert_eq!(fs.run(Command::SetInsideTtl { ino, ttl_ns: SECOND }), Err(Refusal::Unsupported));
    assert_eq!(fs.run(Command::SetExpiry { ino, expiry }), Err(Refusal::Unsupported));
    fs.propose(Command::Node(NodeCommand::Raise { format: 15 })).unwrap();
    assert_eq!(fs.run(Command::SetUnchangedTtl { ino, ttl_ns: SECOND }), Err(Refusal::Unsupported));
}

/// Holds [E3].
#[test]
fn old_entries_replay_by_the_rules_of_their_format() {
    let (copy, links) = (Err(Refusal::MUST_COPY), Err(Refusal::TooManyLinks));
    let table = [
        (17, [Ok(()), Ok(()), Ok(()), Ok(())], [false, false, false, false]),
        (18, [copy.clone(), copy.clone(), copy.clone(), Ok(())], [true, false, false, true]),
        (19, [Ok(()), copy, Ok(()), links], [true, true, true, true]),
    ];
    for (format, expected_outcomes, expected_expiries) in table {
        let mut fs = TestFs::with_oldest_format();
        fs.propose(Command::Node(NodeCommand::Raise { format })).unwrap();
        let [folder, full] = ["tmp", "full"].map(|at| fs.directory(at));
        let [moved, linked, own, saved] = ["moved", "linked", "own", "saved"].map(|at| fs.file(at));
        let below = fs.make_in(full, "file", NewNode::File);
        let expiry = ExpiryChange::After { ns: SECOND };
        fs.run(Command::SetInsideTtl { ino: folder, ttl_ns: SECOND }).unwrap();
        fs.run(Command::SetExpiry { ino: own, expiry }).unwrap();
        fs.run(Command::Link { ino: saved, parent: Ino::ROOT, name: name("backup") }).unwrap();

        fs.rename((Ino::ROOT, "moved"), (folder, "moved"), RenameMode::Replace).unwrap();
        let outcomes = [
            fs.run(Command::Link { ino: linked, parent: folder, name: name("linked") }).map(drop),
            fs.run(Command::Link { ino: own, parent: full, name: name("own") }).map(drop),
            fs.rename((Ino::ROOT, "full"), (folder, "full"), RenameMode::Replace),
            fs.run(Command::SetExpiry { ino: saved, expiry }).map(drop),
        ];
        assert_eq!(outcomes, expected_outcomes, "format {format}");

        let write = Step::Write { at: location((Ino::ROOT, "own")), pieces: Vec::new(), mode: 0, is_ephemeral: false };
        let transaction = Transaction { checks: Vec::new(), steps: vec![write], spares: Vec::new() };
        fs.run(Command::Transaction(Box::new(transaction))).unwrap();
        assert_eq!([moved, linked, below, own].map(|ino| expires(&fs, ino)), expected_expiries, "format {format}");
    }
}

/// Holds [E3].
#[test]
fn a_restored_file_expires_only_if_it_is_restored_into_a_folder() {
    for (keeps_folder, merges) in [(true, true), (true, false), (false, true), (false, false)] {
        let (mut fs, folder) = with_folder();
        let old = fs.make_in(folder, "old", NewNode::File);
        let mut restore = |parent, at: &str, node| {
            let changes = AttributeChanges::default();
            let make = RestoreStep::Make { parent, name: name(at), node, changes, length: 0 };
            attributes(fs.run(Command::Restore(make))).ino
        };
        let inner = restore(folder, "hidden", NewNode::Directory);
        let below = restore(inner, "below", NewNode::Directory);
        let [temporary, permanent] = ["temporary", "permanent"].map(|at| restore(below, at, NewNode::File));
        if keeps_folder {
            fs.run(Command::SetInsideTtl { ino: inner, ttl_ns: SECOND }).unwrap();
        }
        let expiry = ExpiryChange::InsideAt { unix_seconds: 2_000_000 };
        fs.run(Command::SetExpiry { ino: temporary, expiry }).unwrap();
        let (directory, name, quota) = (folder, name("hidden"), None);
        let publish = match merges {
            true => RestoreStep::Merge { directory, name, inner, quota, only_adds: false },
            false => RestoreStep::Exchange { directory, name, inner, quota },
        };
        fs.run(Command::Restore(publish)).unwrap();
        assert_eq!(fs.at("/tmp/below/temporary").unwrap().ino, temporary);
        assert_eq!([temporary, permanent, old].map(|ino| expires(&fs, ino)), [keeps_folder, false, true]);
    }
}

/// Holds [B3].
#[test]
fn an_incremental_backup_learns_of_each_deadline_that_has_begun_or_ended() {
    let (mut fs, folder) = with_folder();
    let [leaving, staying] = ["leaving", "staying"].map(|at| fs.make_in(folder, at, NewNode::Directory));
    let file = fs.make_in(leaving, "file", NewNode::File);
    fs.run(Command::Link { ino: file, parent: staying, name: name("link") }).unwrap();
    let has_just_moved = |fs: &TestFs, ino| fs.state.details(ino).unwrap().moved == fs.state.applied();
    fs.rename((folder, "leaving"), (Ino::ROOT, "left"), RenameMode::Replace).unwrap();
    assert!(expires(&fs, file) && !expires(&fs, leaving) && has_just_moved(&fs, leaving));
    fs.rename((folder, "staying"), (Ino::ROOT, "away"), RenameMode::Replace).unwrap();
    assert!(!expires(&fs, file) && has_just_moved(&fs, leaving) && has_just_moved(&fs, staying));
    fs.rename((Ino::ROOT, "away"), (folder, "staying"), RenameMode::Replace).unwrap();
    assert!(expires(&fs, file) && has_just_moved(&fs, leaving) && has_just_moved(&fs, staying));
    fs.run(Command::SetDefaultTtl { ino: folder, ttl_ns: None }).unwrap();
    assert!(!expires(&fs, staying) && has_just_moved(&fs, folder) && has_just_moved(&fs, leaving));
}

#[test]
fn only_a_move_of_a_directory_across_the_boundary_may_take_long() {
    let (mut fs, folder) = with_folder();
    let [directory, _] = ["directory", "other"].map(|at| fs.make_in(folder, at, NewNode::Directory));
    fs.make_in(folder, "file", NewNode::File);
    let may_take_long = |from, to| {
        let (from, to, mode) = (location((folder, from)), location((to, "new")), RenameMode::Replace);
        fs.state.may_take_long(&Command::Rename { from, to, mode, moved: None, replaced: None })
    };
    assert!(may_take_long("other", Ino::ROOT));
    assert!(!may_take_long("other", directory) && !may_take_long("file", Ino::ROOT));
}
