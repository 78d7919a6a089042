use super::*;
use keelfs_base::limits::XATTR_LIST_BYTES_MAX;

const REPLACE: RenameMode = RenameMode::Replace;
const EXCHANGE: RenameMode = RenameMode::Exchange;

#[test]
fn a_directory_cannot_be_moved_below_itself() {
    let mut fs = TestFs::new();
    let a = fs.directory("a");
    let b = fs.make_in(a, "b", NewNode::Directory);
    fs.make_in(b, "c", NewNode::Directory);
    assert_eq!(fs.rename((Ino::ROOT, "a"), (b, "x"), REPLACE), Err(Refusal::IntoItself));
    assert_eq!(fs.rename((Ino::ROOT, "a"), (a, "x"), REPLACE), Err(Refusal::IntoItself));
    assert_eq!(fs.rename((Ino::ROOT, "a"), (b, "c"), EXCHANGE), Err(Refusal::IntoItself));
    assert_eq!(fs.rename((b, "c"), (Ino::ROOT, "a"), EXCHANGE), Err(Refusal::IntoItself));
    assert_eq!(fs.rename((b, "c"), (Ino::ROOT, "a"), REPLACE), Err(Refusal::NotEmpty));
    assert_eq!(fs.rename((a, "b"), (Ino::ROOT, "b"), REPLACE), Ok(()));
    assert_eq!((fs.stat(Ino::ROOT).nlink, fs.stat(a).nlink, fs.stat(b).nlink), (4, 2, 3));
}

#[test]
fn rename_checks_the_types_of_source_and_target() {
    let mut fs = TestFs::new();
    let (directory, other) = (fs.directory("d"), fs.directory("e"));
    let file = fs.file("f");
    fs.make_in(other, "inside", NewNode::File);
    assert_eq!(fs.rename((Ino::ROOT, "d"), (Ino::ROOT, "f"), REPLACE), Err(Refusal::NotDirectory));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (Ino::ROOT, "d"), REPLACE), Err(Refusal::IsDirectory));
    assert_eq!(fs.rename((Ino::ROOT, "d"), (Ino::ROOT, "e"), REPLACE), Err(Refusal::NotEmpty));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (Ino::ROOT, "d"), RenameMode::NoReplace), Err(Refusal::NameTaken));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (Ino::ROOT, "no"), EXCHANGE), Err(Refusal::NoSuchName));
    assert_eq!(fs.rename((Ino::ROOT, "no"), (Ino::ROOT, "f"), REPLACE), Err(Refusal::NoSuchName));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (other, "d"), EXCHANGE), Err(Refusal::NoSuchName));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (Ino::ROOT, "d"), EXCHANGE), Ok(()));
    assert_eq!((fs.at("d").unwrap().ino, fs.at("f").unwrap().ino), (file, directory));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (other, "inside"), EXCHANGE), Ok(()));
    assert_eq!((fs.stat(Ino::ROOT).nlink, fs.stat(other).nlink), (3, 3));
}

#[test]
fn renaming_a_name_to_another_name_of_the_same_inode_does_nothing() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    attributes(fs.run(Command::Link { ino: file, parent: Ino::ROOT, name: name("g") }));
    let before = tree(&fs.state);
    assert_eq!(fs.rename((Ino::ROOT, "f"), (Ino::ROOT, "g"), REPLACE), Ok(()));
    assert_eq!(tree(&fs.state), before, "POSIX: both names remain");
    assert_eq!(fs.rename((Ino::ROOT, "f"), (Ino::ROOT, "g"), RenameMode::NoReplace), Err(Refusal::NameTaken));
}

/// Holds [N6].
#[test]
fn the_number_of_names_of_a_file_is_limited() {
    let mut fs = TestFs::new();
    let file = fs.file("0");
    let link = |fs: &mut TestFs, number: u32| {
        fs.run_unchecked(Command::Link { ino: file, parent: Ino::ROOT, name: name(&number.to_string()) })
    };
    for number in 1..65_000 {
        assert_eq!(attributes(link(&mut fs, number)).nlink, number + 1);
    }
    assert_eq!(link(&mut fs, 65_000), Err(Refusal::TooManyLinks));
    fs.unlink("7").unwrap();
    assert_eq!(attributes(link(&mut fs, 65_000)).nlink, 65_000);
}

#[test]
fn a_name_that_now_refers_to_another_inode_is_not_changed() {
    let mut fs = TestFs::new();
    let (old, new) = (fs.file("old"), fs.file("new"));
    let (of_new, of_old) = (location((Ino::ROOT, "new")), location((Ino::ROOT, "old")));
    let unlink = |at: &str, seen| Command::Unlink { parent: Ino::ROOT, name: name(at), expected: Some(seen) };
    assert_eq!(fs.run(unlink("new", old)), Err(Refusal::Raced));
    assert_eq!(fs.run(unlink("gone", old)), Err(Refusal::NoSuchName));
    let mut rename = |moved, replaced| {
        let (from, to, mode) = (of_new.clone(), of_old.clone(), RenameMode::Replace);
        fs.run(Command::Rename { from, to, mode, moved, replaced }).map(drop)
    };
    assert_eq!(rename(Some(old), None), Err(Refusal::Raced));
    assert_eq!(rename(Some(new), Some(None)), Err(Refusal::Raced));
    assert_eq!(rename(Some(new), Some(Some(new))), Err(Refusal::Raced));
    assert_eq!(rename(Some(new), Some(Some(old))), Ok(()));
    assert_eq!(fs.at("old").unwrap().ino, new);
}

#[test]
fn new_inodes_inherit_the_group_of_a_setgid_directory() {
    let mut fs = TestFs::new();
    let shared = fs.directory("shared");
    fs.set(shared, AttributeChanges { mode: Some(0o2775), gid: Some(7), ..Default::default() });
    fs.who = USER;
    let file = fs.make_in(shared, "f", NewNode::File);
    let sub = fs.make_in(shared, "d", NewNode::Directory);
    assert_eq!((fs.stat(file).gid, fs.stat(file).mode), (7, 0o755));
    assert_eq!((fs.stat(sub).gid, fs.stat(sub).mode), (7, 0o2755));
    assert_eq!(fs.stat(sub).uid, USER.uid);
}

#[test]
fn changing_a_file_clears_its_setuid_bit() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let set_bits = |fs: &mut TestFs| {
        fs.set(file, AttributeChanges { mode: Some(0o6755), ..Default::default() });
    };
    set_bits(&mut fs);
    assert_eq!(fs.write(file, 0, 10).mode, 0o6755, "writes by root keep the bits");
    fs.who = USER;
    assert_eq!(fs.write(file, 0, 10).mode, 0o755);
    set_bits(&mut fs);
    assert_eq!(fs.set(file, AttributeChanges { size: Some(1), ..Default::default() }).mode, 0o755);
    fs.who = Credentials::default();
    set_bits(&mut fs);
    assert_eq!(
        fs.set(file, AttributeChanges { uid: Some(1), ..Default::default() }).mode,
        0o755,
        "a new owner clears them even for root"
    );
    fs.set(file, AttributeChanges { mode: Some(0o6745), ..Default::default() });
    assert_eq!(
        fs.set(file, AttributeChanges { gid: Some(1), ..Default::default() }).mode,
        0o2745,
        "setgid remains if the group may not execute"
    );
}

#[test]
fn a_listing_shows_each_entry_once_despite_concurrent_renames() {
    let mut fs = TestFs::new();
    for at in ["a", "b", "c"] {
        fs.file(at);
    }
    assert_eq!(fs.names(Ino::ROOT), [("a".into(), 1), ("b".into(), 2), ("c".into(), 3)]);
    fs.rename((Ino::ROOT, "a"), (Ino::ROOT, "z"), REPLACE).unwrap();
    fs.rename((Ino::ROOT, "b"), (Ino::ROOT, "c"), REPLACE).unwrap();
    assert_eq!(fs.names(Ino::ROOT), [("c".into(), 3), ("z".into(), 4)]);
}

#[test]
fn no_entries_can_be_created_in_a_removed_directory() {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    let file = fs.file("f");
    fs.run(Command::RemoveDirectory { parent: Ino::ROOT, name: name("d"), expected: None }).unwrap();
    let make = Command::Make { parent: directory, name: name("x"), node: NewNode::File, mode: 0o644, umask: 0 };
    assert_eq!(fs.run(make), Err(Refusal::NoSuchName));
    assert_eq!(fs.rename((Ino::ROOT, "f"), (directory, "x"), REPLACE), Err(Refusal::NoSuchName));
    let link = Command::Link { ino: file, parent: directory, name: name("x") };
    assert_eq!(fs.run(link), Err(Refusal::NoSuchName));
}

#[test]
fn paths_are_resolved_component_by_component() {
    let mut fs = TestFs::new();
    let directory = fs.directory("d");
    let inside = fs.make_in(directory, "f", NewNode::File);
    for path in ["/d/f", "d//./f", "/../d/../d/f"] {
        assert_eq!(fs.at(path).unwrap().ino, inside, "{path}");
    }
    assert_eq!(fs.at("/d/f/").unwrap_err(), Refusal::NotDirectory);
    assert_eq!(fs.at("/d/g").unwrap_err(), Refusal::NoSuchName);
    assert_eq!(fs.at("/").unwrap().ino, Ino::ROOT);
}

#[test]
fn attributes_are_kept_within_their_bounds() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let mut set = |name: &str, length: usize, mode| {
        let (name, value) = (Bytes::copy_from_slice(name.as_bytes()), Bytes::from(vec![1; length]));
        fs.run(Command::SetXattr { ino: file, name, value, mode })
    };
    assert_eq!(set("user.a", 10, XattrMode::Replace), Err(Refusal::NoSuchXattr));
    assert_eq!(set("user.a", 10, XattrMode::Create), Ok(Reply::Done));
    assert_eq!(set("user.a", 10, XattrMode::Create), Err(Refusal::XattrExists));
    assert_eq!(set("user.b", 65_537, XattrMode::Any), Err(Refusal::XattrTooLarge));
    assert_eq!(set("user.b", 65_536, XattrMode::Any), Ok(Reply::Done));
    assert_eq!(set("user.c", 65_536, XattrMode::Any), Err(Refusal::XattrsFull));
    assert_eq!(set("user.b", 1, XattrMode::Any), Ok(Reply::Done));
    assert_eq!(set("user.c", 65_536, XattrMode::Any), Ok(Reply::Done));
    assert_eq!(set("user.keelfs.version", 1, XattrMode::Any), Err(Refusal::Invalid));
    let listed = fs.state.answer(&Query::ListXattrs { ino: file });
    assert_eq!(listed, Ok(Answer::Bytes(Bytes::from_static(b"user.a\0user.b\0user.c\0"))));
}

/// In format 2, the list of names can exceed the limit of the kernel. Attributes stored then remain.
#[test]
fn an_attribute_whose_name_would_make_the_list_too_long_is_refused() {
    let mut fs = TestFs::with_oldest_format();
    let file = fs.file("f");
    let set = |fs: &mut TestFs, number: usize, value: &'static str| {
        let name = Bytes::from(format!("user.{number:0>250}"));
        fs.run_unchecked(Command::SetXattr { ino: file, name, value: value.into(), mode: XattrMode::Any })
    };
    let listed = |fs: &TestFs| match fs.state.answer(&Query::ListXattrs { ino: file }) {
        Ok(Answer::Bytes(names)) => names.len(),
        other => panic!("{other:?}"),
    };
    for number in 0..300 {
        assert_eq!(set(&mut fs, number, ""), Ok(Reply::Done), "{number}");
    }
    fs.propose(Command::Node(NodeCommand::Raise { format: 3 })).unwrap();
    assert_eq!(listed(&fs), 300 * 256, "existing attributes remain");
    assert_eq!(set(&mut fs, 300, ""), Err(Refusal::XattrsFull));
    assert_eq!(set(&mut fs, 299, "another value"), Ok(Reply::Done), "an existing name");
    for number in 255..300 {
        let name = Bytes::from(format!("user.{number:0>250}"));
        assert_eq!(fs.run_unchecked(Command::RemoveXattr { ino: file, name }), Ok(Reply::Done));
    }
    assert_eq!(set(&mut fs, 300, ""), Ok(Reply::Done), "the list has exactly the maximum length");
    assert_eq!(listed(&fs), XATTR_LIST_BYTES_MAX);
    assert_eq!(set(&mut fs, 301, ""), Err(Refusal::XattrsFull));
    fs.state.check().unwrap();
}
