//! Restoring a tree: the exchange of all entries of a directory, and what an increment has to contain.

use super::*;
use keelfs_base::limits::{EXCHANGED_BYTES_MAX, EXCHANGED_NAME_BYTES, NAME_BYTES_MAX};

/// A state in which the command is known.
fn current() -> TestFs {
    let mut fs = TestFs::with_oldest_format();
    fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })).unwrap();
    fs
}

fn exchange(fs: &mut TestFs, directory: Ino, at: &str, inner: Ino) -> Outcome {
    fs.run(Command::ExchangeEntries { directory, name: name(at), inner })
}

fn moved(fs: &TestFs, ino: Ino) -> LogIndex {
    match fs.state.answer(&Query::Details { ino }) {
        Ok(Answer::Details(details)) => details.moved,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_entries_of_a_directory_are_exchanged_in_one_step() {
    let mut fs = current();
    let (old, hidden) = (fs.directory("old"), fs.directory(".new"));
    let new = fs.make_in(hidden, "new", NewNode::Directory);
    let file = fs.make_in(hidden, "file", NewNode::File);
    fs.set(hidden, AttributeChanges { mode: Some(0o2750), uid: Some(7), ..AttributeChanges::default() });
    let (xattr, value) = (Bytes::from_static(b"user.a"), Bytes::from_static(b"b"));
    fs.run(Command::SetXattr { ino: hidden, name: xattr, value, mode: XattrMode::Any }).unwrap();
    fs.run(Command::SetDefaultTtl { ino: hidden, ttl_ns: Some(SECOND) }).unwrap();
    fs.run(Command::SetExpiry { ino: hidden, expiry: ExpiryChange::After { ns: SECOND } }).unwrap();

    exchange(&mut fs, Ino::ROOT, ".new", hidden).unwrap();
    let found = |path: &str| fs.at(path).map(|found| found.ino);
    assert_eq!([found("new"), found("file"), found(".new"), found(".new/old")], [new, file, hidden, old].map(Ok));
    assert_eq!([found("old"), found(".new/new")], [Err(Refusal::NoSuchName), Err(Refusal::NoSuchName)]);
    let root = fs.stat(Ino::ROOT);
    assert_eq!((root.mode, root.uid, root.nlink, fs.stat(hidden).mode), (0o2750, 7, 4, 0o755));
    assert_eq!(fs.xattr(Ino::ROOT, "user.a").unwrap(), "b");
    assert_eq!(fs.xattr(Ino::ROOT, "user.keelfs.default-ttl").unwrap(), "1 own");
    assert_eq!(fs.xattr(Ino::ROOT, "user.keelfs.ttl"), Err(Refusal::NoSuchXattr), "the root never expires");

    let before = tree(&fs.state);
    assert_eq!(exchange(&mut fs, Ino::ROOT, ".new", old), Err(Refusal::Raced));
    assert_eq!(exchange(&mut fs, Ino::ROOT, "file", file), Err(Refusal::NotDirectory));
    assert_eq!(exchange(&mut fs, hidden, "file", file), Err(Refusal::NoSuchName));
    assert_eq!(tree(&fs.state), before);
    fs.make_in(hidden, ".new", NewNode::File);
    assert_eq!(exchange(&mut fs, Ino::ROOT, ".new", hidden), Err(Refusal::NameTaken));
}

#[test]
fn an_exchange_of_too_many_names_is_refused() {
    let mut fs = current();
    let inner = fs.directory("inner");
    for number in 0..=EXCHANGED_BYTES_MAX / (NAME_BYTES_MAX + EXCHANGED_NAME_BYTES) {
        let name = Name::new(format!("{number:0>255}").as_bytes()).unwrap();
        fs.run_unchecked(Command::Make { parent: inner, name, node: NewNode::File, mode: 0, umask: 0 }).unwrap();
    }
    assert_eq!(exchange(&mut fs, Ino::ROOT, "inner", inner), Err(Refusal::TOO_MUCH_WORK));
}

#[test]
fn an_exchange_does_not_exceed_the_quota_of_the_inner_directory() {
    let mut fs = current();
    let inner = fs.directory("inner");
    let _files = ["a", "b"].map(|file| fs.file(file));
    let limit = |fs: &mut TestFs, ino, files| {
        let quota = Quota { bytes: None, files: Some(files) };
        let (mut request, length) = fs.next_request(Command::SetQuota { ino, quota });
        request.credentials = Credentials::default();
        fs.apply(&request, length).unwrap();
    };
    // Below the outer directory there are as many files as before.
    limit(&mut fs, Ino::ROOT, 3);
    limit(&mut fs, inner, 1);
    assert_eq!(exchange(&mut fs, Ino::ROOT, "inner", inner), Err(Refusal::QuotaExceeded));
    limit(&mut fs, inner, 2);
    exchange(&mut fs, Ino::ROOT, "inner", inner).unwrap();
}

/// What is below a moved directory has not changed itself, and an increment must contain it nevertheless.
#[test]
fn a_directory_knows_when_it_was_moved() {
    let mut fs = TestFs::with_oldest_format();
    let (a, b) = (fs.directory("a"), fs.directory("b"));
    fs.rename((Ino::ROOT, "a"), (Ino::ROOT, "c"), REPLACE).unwrap();
    assert_eq!((moved(&fs, a).0, moved(&fs, b).0), (fs.index, fs.index), "older nodes do not record it");
    fs.propose(Command::Node(NodeCommand::Raise { format: FORMAT })).unwrap();
    assert_eq!(moved(&fs, Ino::ROOT).0, fs.index, "nothing is known about the time before");

    fs.make_in(a, "file", NewNode::File);
    fs.set(a, AttributeChanges { mode: Some(0o700), ..AttributeChanges::default() });
    assert_eq!(moved(&fs, a), LogIndex(0));
    fs.rename((Ino::ROOT, "c"), (b, "a"), REPLACE).unwrap();
    assert_eq!((moved(&fs, a).0, moved(&fs, b).0), (fs.index, 0));
    let other = fs.directory("other");
    fs.rename((b, "a"), (Ino::ROOT, "other"), RenameMode::Exchange).unwrap();
    assert_eq!((moved(&fs, a).0, moved(&fs, other).0), (fs.index, fs.index));
    assert_eq!(fs.xattr(a, "user.keelfs.replace-if"), Err(Refusal::NoSuchXattr));
    fs.rename((Ino::ROOT, "other"), (Ino::ROOT, "again"), REPLACE).unwrap();
    exchange(&mut fs, Ino::ROOT, "again", a).unwrap();
    assert_eq!((moved(&fs, a).0, moved(&fs, Ino::ROOT).0), (fs.index, fs.index));
}

const REPLACE: RenameMode = RenameMode::Replace;

#[test]
fn a_merge_takes_the_documented_number_of_changes_and_refuses_many_more() {
    let mut fs = current();
    let hidden = fs.directory(".new");
    let mut plan_with = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            let name = name(&number.to_string());
            fs.run_unchecked(Command::Make { parent: hidden, name, node: NewNode::Fifo, mode: 0, umask: 0 }).unwrap();
        }
        fs.state.plan_merge(Ino::ROOT, &name(".new"), hidden, false).map(drop)
    };
    assert_eq!(plan_with(0..100_000), Ok(()));
    assert_eq!(plan_with(100_000..120_000), Err(Refusal::TOO_MUCH_WORK));
}

/// `/a/changed` has changed since the snapshot, and the copy has only that. `/a/kept` and `/b/kept` have not.
/// Holds [B2], [B4].
#[test]
fn a_partial_copy_is_merged_only_if_all_else_is_as_in_the_snapshot() {
    let mut fs = current();
    let (a, b) = (fs.directory("a"), fs.directory("b"));
    let [changed, kept, deep] =
        [(a, "changed"), (a, "kept"), (b, "kept")].map(|(at, text)| fs.make_in(at, text, NewNode::File));
    let source = Ino::ROOT.in_snapshot(fs.snapshot("s").unwrap());
    fs.write(changed, 0, 5);
    fs.make_in(a, "new", NewNode::File);
    let inner = fs.directory(".new");
    let copy_of_a = fs.make_in(inner, "a", NewNode::Directory);
    let copy = fs.make_in(copy_of_a, "changed", NewNode::File);
    let merge = RestoreStep::MergePartial { directory: Ino::ROOT, name: name(".new"), inner, quota: None, source };
    let merge = Command::Restore(merge);

    let unlink = |parent| Command::Unlink { parent, name: name("kept"), expected: None };
    let from = location((Ino::ROOT, "a"));
    let to = location((Ino::ROOT, "moved"));
    let later_changes = [
        Command::Write { ino: kept, offset: 0, length: 1 },
        Command::SetXattr { ino: deep, name: "user.a".into(), value: Bytes::new(), mode: XattrMode::Any },
        Command::SetQuota { ino: b, quota: Quota { bytes: Some(9), files: None } },
        Command::Link { ino: kept, parent: a, name: name("link") },
        Command::Make { parent: b, name: name("new"), node: NewNode::Fifo, mode: 0, umask: 0 },
        Command::Rename { from, to, mode: REPLACE, moved: None, replaced: None },
        unlink(a),
        unlink(b),
    ];
    let saved_time = Some(TimeChange::To(fs.stat(b).mtime));
    for change in later_changes {
        let mut fs = fs.clone();
        fs.run(change.clone()).unwrap();
        fs.set(b, AttributeChanges { mtime: saved_time, ..AttributeChanges::default() });
        assert_eq!(fs.run(merge.clone()), Err(Refusal::Raced), "{change:?}");
    }

    fs.run(merge).unwrap();
    assert_eq!(["/a/changed", "/a/kept", "/b/kept"].map(|path| fs.at(path).unwrap().ino), [copy, kept, deep]);
    assert_eq!(fs.at("/a/new"), Err(Refusal::NoSuchName));
}
