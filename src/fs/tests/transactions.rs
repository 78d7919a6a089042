//! Transactions, and the lifetimes of sessions. `anything` checks that an aborted transaction changes nothing.

use super::*;

fn at(name: &str) -> Location {
    location((Ino::ROOT, name))
}

fn write(name: &str, pieces: &[Ino]) -> Step {
    Step::Write { at: at(name), pieces: pieces.into(), mode: 0o600, is_ephemeral: false }
}

fn rename(from: &str, to: &str) -> Step {
    Step::Rename { from: at(from), to: at(to) }
}

impl TestFs {
    fn stage(&mut self, length: u32) -> Ino {
        attributes(self.run(Command::Stage { length })).ino
    }

    fn transact(&mut self, checks: &[Check], steps: &[Step], spares: &[Ino]) -> Outcome {
        let transaction = Transaction { checks: checks.into(), steps: steps.into(), spares: spares.into() };
        self.run(Command::Transaction(Box::new(transaction)))
    }

    fn version(&self, path: &str) -> LogIndex {
        self.at(path).unwrap().version
    }
}

#[test]
fn a_file_gets_the_content_of_another_one_or_nothing_changes() {
    let mut fs = TestFs::new();
    let (target, source) = (fs.file("a"), fs.file("new"));
    fs.write(target, 500, 100);
    fs.write(source, 100, 7);
    let put = |version| Command::PutFile {
        parent: Ino::ROOT,
        source: (name("new"), source),
        name: name("a"),
        expected: Expected::Version(version),
        expiry: ExpiryChange::Clear,
        mode: 0,
    };
    let current = fs.version("a");
    assert_eq!(fs.run(put(LogIndex(1))), Err(Refusal::VersionMismatch { current }));
    let file = attributes(fs.run(put(current)));
    assert_eq!((file.ino, file.size, file.allocated, fs.stat(source).nlink), (target, 107, 7, 0));
}

/// Holds [V3].
#[test]
fn the_session_of_a_lock_keeps_only_its_own_file() {
    let mut fs = TestFs::new();
    let (ino, other) = (fs.file("locked"), fs.file("other"));
    let (owner, range) = (LockOwner::Flock(0), LockRange { start: 0, end: u64::MAX });
    fs.run(Command::SetLifetime { ns: 3600 * SECOND }).unwrap();
    fs.run(Command::Lock { ino, owner, range, mode: LockMode::Exclusive, pid: 1, wait: false }).unwrap();
    fs.unlink("locked").and(fs.unlink("other")).unwrap();
    assert_eq!([ino, other].map(|ino| fs.state.attributes(ino).is_ok()), [true, false]);
}

#[test]
fn contents_are_joined_from_their_pieces_in_the_same_inode() {
    let mut fs = TestFs::new();
    let ino = fs.file("a");
    fs.write(ino, 100, 100);
    let pieces = [3, 4, 5].map(|length| fs.stage(length));
    let [first, second, _] = pieces.map(|ino| fs.stat(ino).version);
    let reply = fs.transact(&[], &[write("a", &pieces[..2]), write("b", &pieces[2..])], &[]);
    assert_eq!(
        reply,
        Ok(Reply::Committed { index: LogIndex(fs.index), versions: vec![fs.version("a"), fs.version("b")] })
    );
    let Ok(Answer::Content(content)) = fs.state.answer(&Query::Content { ino, offset: 0, length: 999 }) else {
        panic!()
    };
    assert_eq!(
        content.pieces,
        [(first, 3), (second, 4)].map(|(index, length)| Piece::Body { index, offset: 0, length })
    );
    assert_eq!((fs.at("a").unwrap().mode, fs.at("b").unwrap().mode, fs.state.inodes.len()), (0o755, 0o600, 3));
}

#[test]
fn the_version_at_a_name_never_falls() {
    let mut fs = TestFs::new();
    let (a, b, old) = (fs.file("a"), fs.file("b"), fs.stage(0));
    fs.write(a, 0, 1);
    let newest = fs.write(b, 0, 1).version;
    let swap = [rename("a", "t"), rename("b", "a"), rename("t", "b")];
    assert_eq!(
        [fs.transact(&[], &swap, &[]), fs.transact(&[], &swap, &[old])],
        [Err(Refusal::Raced), Err(Refusal::Raced)]
    );
    let spare = fs.stage(0);
    assert!(matches!(fs.transact(&[], &swap, &[spare]), Ok(Reply::Committed { .. })));
    assert!(fs.at("a").unwrap().ino == b && fs.version("a").min(fs.version("b")) > newest);
    // The name is free in between, but nobody sees that.
    let newest = fs.write(b, 0, 1).version;
    fs.transact(&[], &[Step::Remove { at: at("a") }, rename("b", "a")], &[]).unwrap();
    assert!(fs.version("a") > newest);
}

#[test]
fn a_token_holds_only_while_its_exclusive_lock_does() {
    let mut fs = TestFs::new();
    let (ino, owner, range) = (fs.file("lock"), LockOwner::Flock(1), LockRange { start: 0, end: u64::MAX });
    let lock = |mode| Command::Lock { ino, owner, range, mode, pid: 1, wait: false };
    let Ok(Reply::Locked { generation: token }) = fs.run(lock(LockMode::Exclusive)) else { panic!("no lock") };
    let checks = [Check::Version { at: at("free"), version: LogIndex(0) }, Check::Token { at: at("lock"), token }];
    assert!(matches!(fs.transact(&checks, &[], &[]), Ok(Reply::Committed { .. })));
    for mode in [LockMode::Shared, LockMode::Unlock, LockMode::Exclusive] {
        fs.run(lock(mode)).unwrap();
        assert_eq!(fs.transact(&checks, &[], &[]), Ok(Reply::Aborted { position: 1, why: Refusal::LockConflict }));
    }
}

#[test]
fn no_other_file_can_be_a_piece() {
    let mut fs = TestFs::new();
    let (foreign, own) = (fs.stage(1), fs.open_session());
    fs.session = own;
    let (named, deleted, piece) = (fs.file("named"), fs.stage(1), fs.stage(1));
    fs.run(Command::LinkNameless { ino: deleted, parent: Ino::ROOT, name: name("deleted") }).unwrap();
    fs.unlink("deleted").unwrap();
    for pieces in [&[foreign][..], &[named], &[deleted], &[piece, piece]] {
        assert_eq!(fs.transact(&[], &[write("copy", pieces)], &[]), Err(Refusal::Invalid), "{pieces:?}");
    }
}

#[test]
fn a_quota_judges_all_steps_together() {
    let mut fs = TestFs::new();
    fs.run(Command::SetQuota { ino: Ino::ROOT, quota: Quota { bytes: Some(10), files: None } }).unwrap();
    let steps = [write("a", &[fs.stage(6)]), write("b", &[fs.stage(6)])];
    assert_eq!(fs.transact(&[], &steps, &[]), Ok(Reply::Aborted { position: 1, why: Refusal::QuotaExceeded }));
    assert_eq!(fs.names(Ino::ROOT), []);
}

#[test]
fn a_published_file_ends_with_its_session_after_the_chosen_lifetime() {
    let mut fs = TestFs::new();
    let ino = fs.file("other");
    fs.run(Command::Link { ino, parent: Ino::ROOT, name: name("leader") }).unwrap();
    fs.run(Command::SetDefaultTtl { ino: Ino::ROOT, ttl_ns: Some(SECOND) }).unwrap();
    assert_eq!(fs.run(Command::SetLifetime { ns: SECOND }), Err(Refusal::Invalid));
    fs.run(Command::SetLifetime { ns: 5 * SECOND }).unwrap();
    fs.transact(&[], &[Step::Write { at: at("leader"), pieces: Vec::new(), mode: 0, is_ephemeral: true }], &[])
        .unwrap();
    let end = fs.now + 5 * SECOND;
    fs.expire_until(end - 1);
    assert!(fs.at("leader").is_ok());
    fs.expire_until(end);
    assert!(fs.at("leader").is_err() && fs.at("other").is_ok() && !fs.state.session_exists(fs.session));
}

/// Holds [A6].
#[test]
fn a_staged_content_replaces_a_file_only_at_the_expected_version() {
    let mut fs = TestFs::new();
    let ino = fs.file("file");
    let stale = fs.stat(ino).version;
    let current = fs.write(ino, 0, 2).version;
    fs.run(Command::SetExpiry { ino, expiry: ExpiryChange::After { ns: SECOND } }).unwrap();
    let pieces = [5, 7].map(|length| attributes(fs.run(Command::Stage { length })).ino);
    let swap = |expected, pieces: &[Ino]| Command::ReplaceStaged {
        ino,
        expected,
        expiry: ExpiryChange::Keep,
        pieces: pieces.into(),
    };
    assert_eq!(fs.run(swap(stale, &pieces)), Err(Refusal::VersionMismatch { current }));
    assert_eq!(fs.run(swap(current, &[ino])), Err(Refusal::Invalid), "only pieces are a source");
    let quota = |bytes| Command::SetQuota { ino: Ino::ROOT, quota: Quota { bytes: Some(bytes), files: None } };
    fs.run(quota(11)).unwrap();
    assert_eq!(fs.run(swap(current, &pieces)), Err(Refusal::QuotaExceeded));
    fs.run(quota(12)).unwrap();
    let swapped = attributes(fs.run(swap(current, &pieces)));
    assert_eq!((swapped.ino, swapped.size, swapped.version), (ino, 12, fs.state.applied()));
    assert_eq!(fs.xattr(ino, "user.keelfs.ttl").unwrap(), "1");
    assert_eq!(pieces.map(|piece| fs.state.inode(piece).is_ok()), [false; 2]);
}
