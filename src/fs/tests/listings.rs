//! Lists of sessions and locks.

use super::*;

impl TestFs {
    fn lock(&mut self, ino: Ino, owner: u64, wait: bool) {
        let (owner, range) = (LockOwner::Flock(owner), LockRange { start: 0, end: u64::MAX });
        self.run(Command::Lock { ino, owner, range, mode: LockMode::Exclusive, pid: 5, wait }).unwrap();
    }

    /// The paths of the files with locks, from answers with at most so many locks each.
    fn locked(&self, under: Ino, limit: u32) -> Vec<(Ino, Vec<String>, usize)> {
        let (mut found, mut after) = (Vec::new(), Ino(0));
        loop {
            let Ok(Answer::Locks { files, next }) = self.state.answer(&Query::Locks { under, after, limit }) else {
                panic!("no list of locks");
            };
            let text = |path: &Bytes| path.escape_ascii().to_string();
            found.extend(files.iter().map(|f| (f.ino, f.paths.iter().map(text).collect(), f.locks.len())));
            let Some(next) = next else { return found };
            after = next;
        }
    }
}

#[test]
fn locks_are_listed_below_a_directory_under_all_names_there() {
    let mut fs = TestFs::new();
    let (a, b) = (fs.directory("a"), fs.directory("b"));
    let (shared, other, deleted) = (fs.make_in(a, "x", NewNode::File), fs.file("other"), fs.file("deleted"));
    fs.run(Command::Link { ino: shared, parent: b, name: name("y") }).unwrap();
    for ino in [shared, other, deleted] {
        fs.lock(ino, 1, false);
    }
    fs.lock(shared, 2, true);
    fs.unlink("deleted").unwrap();
    // It keeps a generation, which is no lock.
    let unlocked = fs.file("unlocked");
    fs.lock(unlocked, 1, false);
    fs.run(Command::ReleaseOwner { ino: unlocked, owner: LockOwner::Flock(1) }).unwrap();

    let entry = |ino, paths: &[&str], locks| (ino, paths.iter().map(|path| path.to_string()).collect(), locks);
    let all = [entry(shared, &["/a/x", "/b/y"], 2), entry(other, &["/other"], 1), entry(deleted, &[], 1)];
    for limit in [1, 2, 1000] {
        assert_eq!(fs.locked(Ino::ROOT, limit), all);
    }
    assert_eq!(fs.locked(a, 1000), [entry(shared, &["/a/x"], 2)]);
    assert_eq!(fs.locked(b, 1000), [entry(shared, &["/b/y"], 2)]);
    assert_eq!(fs.locked(deleted, 1000), [entry(deleted, &[], 1)]);
}

#[test]
fn sessions_are_listed_in_pages_with_what_they_hold() {
    let mut fs = TestFs::new();
    let (file, deleted) = (fs.file("file"), fs.file("deleted"));
    fs.lock(file, 1, false);
    fs.run(Command::SetEphemeral { ino: file, ephemeral: true }).unwrap();
    fs.unlink("deleted").unwrap();
    assert!(fs.stat(deleted).nlink == 0);
    let idle = fs.open_session();
    let page = |after, limit| match fs.state.answer(&Query::Sessions { after, limit }) {
        Ok(Answer::Sessions(sessions)) => sessions,
        other => panic!("{other:?}"),
    };
    let first = page(SessionId(0), 1);
    let holds = first.iter().map(|s| (s.session, s.locked, s.ephemeral, s.nameless)).collect::<Vec<_>>();
    assert_eq!(holds, [(fs.session, 1, 1, 1)]);
    let second = page(fs.session, 10);
    assert_eq!(second.iter().map(|s| (s.session, s.idle_ns, s.locked)).collect::<Vec<_>>(), [(idle, 0, 0)]);
    assert!(page(idle, 10).is_empty() && page(SessionId(u64::MAX), 10).is_empty());
}
