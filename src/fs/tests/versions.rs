use super::*;

fn cas(ino: Ino, expected: u64) -> Command {
    Command::Replace { ino, expected: LogIndex(expected), expiry: ExpiryChange::Keep, length: 3 }
}

fn put(at: &str, expected: Expected) -> Command {
    Command::Put { parent: Ino::ROOT, name: name(at), expected, expiry: ExpiryChange::Clear, mode: 0o644, length: 3 }
}

#[test]
fn the_version_changes_only_with_the_content() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let written = fs.write(file, 0, 10);
    assert_eq!((written.version.0, written.change.0), (fs.index, fs.index));
    let amended = fs.set(file, AttributeChanges { mode: Some(0o600), ..Default::default() });
    assert_eq!((amended.version, amended.change.0), (written.version, fs.index));
    fs.run(Command::SetExpiry { ino: file, expiry: ExpiryChange::After { ns: SECOND } }).unwrap();
    let renewed = fs.stat(file);
    assert_eq!((renewed.version, renewed.change.0), (written.version, fs.index));
    let same = fs.set(file, AttributeChanges { size: Some(10), ..Default::default() });
    assert_eq!(same.version, written.version, "the size is the same, so the content is");
    assert!(same.mtime > written.mtime);
    assert_eq!(fs.write(file, 5, 0), same, "an empty write changes nothing");
}

#[test]
fn only_one_of_several_writers_with_the_same_expected_version_succeeds() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let seen = fs.stat(file).version.0;
    let won = attributes(fs.run(cas(file, seen)));
    assert_eq!(won.size, 3);
    assert_eq!(fs.run(cas(file, seen)), Err(Refusal::VersionMismatch { current: won.version }));
    assert_eq!(fs.run(cas(file, 0)), Err(Refusal::NameTaken));
    assert_eq!(fs.run(put("f", Expected::Version(LogIndex(0)))), Err(Refusal::NameTaken));
    assert_eq!(fs.run(put("g", Expected::Version(LogIndex(7)))), Err(Refusal::NoSuchName));
    assert_eq!(attributes(fs.run(put("f", Expected::Version(won.version)))).ino, file);
    assert_eq!(attributes(fs.run(put("g", Expected::Version(LogIndex(0))))).version.0, fs.index);
}

#[test]
fn the_version_at_a_name_never_falls_while_a_file_exists_there() {
    let mut fs = TestFs::new();
    let old = fs.file("old");
    let current = fs.file("current");
    let before = fs.write(current, 0, 1).version;
    assert!(fs.stat(old).version < before);
    fs.rename((Ino::ROOT, "old"), (Ino::ROOT, "current"), RenameMode::Replace).unwrap();
    assert_eq!(fs.at("current").unwrap().version.0, fs.index);
    let unmoved = fs.file("x");
    let version = fs.stat(unmoved).version;
    fs.rename((Ino::ROOT, "x"), (Ino::ROOT, "y"), RenameMode::Replace).unwrap();
    assert_eq!(fs.stat(unmoved).version, version, "there was no file at the new name");
}

#[test]
fn no_two_files_have_the_same_version() {
    let mut fs = TestFs::new();
    let (a, b) = (fs.file("a"), fs.file("b"));
    let older = fs.stat(a).version;
    fs.rename((Ino::ROOT, "a"), (Ino::ROOT, "b"), RenameMode::Exchange).unwrap();
    let (at_a, at_b) = (fs.at("a").unwrap(), fs.at("b").unwrap());
    assert_eq!((at_a.ino, at_b.ino), (b, a));
    assert!(at_a.version > older && at_b.version > at_a.version, "the version rises at both names");

    let seen = at_b.version;
    fs.unlink("b").unwrap();
    fs.rename((Ino::ROOT, "a"), (Ino::ROOT, "b"), RenameMode::Replace).unwrap();
    assert_ne!(fs.at("b").unwrap().version, seen, "the version identifies one content");
    fs.rename((Ino::ROOT, "b"), (Ino::ROOT, "a"), RenameMode::Replace).unwrap();
    let (c, older) = (fs.file("c"), fs.at("a").unwrap().version);
    let newer = fs.stat(c).version;
    fs.rename((Ino::ROOT, "c"), (Ino::ROOT, "a"), RenameMode::Exchange).unwrap();
    assert_eq!((fs.stat(b).version.0, fs.stat(c).version), (fs.index, newer), "also in the other direction");
    assert!(older < newer);
}

#[test]
fn replace_if_applies_to_one_rename() {
    let mut fs = TestFs::new();
    let target = fs.file("f");
    let seen = fs.stat(target).version;
    let draft = fs.file("draft");
    let condition = |version| Command::SetReplaceIf { ino: draft, version: Some(version) };
    let mv = |fs: &mut TestFs, to: &str| fs.rename((Ino::ROOT, "draft"), (Ino::ROOT, to), RenameMode::Replace);

    fs.run(condition(seen)).unwrap();
    let current = fs.write(target, 0, 1).version;
    assert_eq!(mv(&mut fs, "f"), Err(Refusal::VersionMismatch { current }));
    assert_eq!(mv(&mut fs, "elsewhere"), Err(Refusal::NoSuchName));
    assert_eq!(fs.xattr(draft, "user.keelfs.replace-if"), Ok(seen.0.to_string()), "a refusal keeps the precondition");
    fs.run(condition(LogIndex(0))).unwrap();
    assert_eq!(mv(&mut fs, "f"), Err(Refusal::NameTaken));
    fs.run(condition(current)).unwrap();
    assert_eq!(mv(&mut fs, "f"), Ok(()));
    assert_eq!(fs.xattr(draft, "user.keelfs.replace-if"), Err(Refusal::NoSuchXattr));
    assert_eq!(fs.at("f").unwrap().ino, draft);
}

#[test]
fn times_of_changes_strictly_rise_even_if_the_wall_clock_does_not() {
    let mut fs = TestFs::with_oldest_format();
    let file = fs.file("f");
    let stamp = |index, seconds| Stamp {
        index: LogIndex(index),
        cluster: ClusterTime(0),
        wall: Timestamp { seconds, nanos: u32::MAX },
    };
    let mut last = fs.stat(file).mtime;
    for (index, seconds) in [(100, 50), (101, i64::MIN), (102, 2_000_000), (103, 2_000_000)] {
        let command = Command::Write { ino: file, offset: 0, length: 1 };
        let written = fs.state.apply(stamp(index, seconds), &request(fs.session, index, index, USER, command), 1);
        let mtime = attributes(written).mtime;
        assert!(mtime > last && mtime.nanos < 1_000_000_000);
        last = mtime;
    }
    let again = fs.state.apply(stamp(103, 3_000_000), &request(SessionId(0), 0, 0, USER, Command::Tick), 0);
    assert_eq!(again, Err(Refusal::Invalid), "an index is applied at most once");
}

#[test]
fn a_body_of_unexpected_length_is_refused() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    let before = tree(&fs.state);
    let write = request(fs.session, 10, 1, USER, Command::Write { ino: file, offset: 0, length: 4 });
    assert_eq!(fs.apply(&write, 5), Err(Refusal::Invalid));
    let make = Command::Make { parent: Ino::ROOT, name: name("g"), node: NewNode::File, mode: 0, umask: 0 };
    assert_eq!(fs.apply(&request(fs.session, 11, 1, USER, make), 1), Err(Refusal::Invalid));
    assert_eq!(tree(&fs.state), before);
}

#[test]
fn virtual_attributes_show_the_state_of_the_inode() {
    let mut fs = TestFs::new();
    let file = fs.file("f");
    fs.run(Command::SetExpiry { ino: file, expiry: ExpiryChange::After { ns: 30 * SECOND } }).unwrap();
    assert_eq!(fs.xattr(file, "user.keelfs.ttl"), Ok("30".into()));
    fs.now += 100_000_000;
    fs.propose(Command::Tick).unwrap();
    assert_eq!(fs.xattr(file, "keelfs.ttl"), Ok("30".into()), "rounded up");
    fs.run(Command::SetExpiry { ino: file, expiry: ExpiryChange::At { unix_seconds: 1_000_060 } }).unwrap();
    assert_eq!(fs.xattr(file, "user.keelfs.expires"), Ok("1000060".into()));
    assert_eq!(fs.xattr(file, "user.keelfs.cas"), Err(Refusal::NoSuchXattr));
    assert_eq!(fs.xattr(file, "user.keelfs.nonsense"), Err(Refusal::Invalid));
    assert_eq!(fs.xattr(file, "user.keelfs.owner"), Ok(format!("test session {}", fs.session.0)));
    let info: serde_json::Value = serde_json::from_str(&fs.xattr(file, "user.keelfs.info").unwrap()).unwrap();
    assert_eq!(info["version"], fs.stat(file).version.0);
    assert_eq!(info["default-ttl"], serde_json::Value::Null);
}
