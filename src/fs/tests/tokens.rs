//! Fencing tokens never go back.

use super::*;

fn raise(fs: &mut TestFs, format: u32) {
    fs.propose(Command::Node(NodeCommand::Raise { format })).unwrap();
}

fn exclusive(ino: Ino, owner: u64, range: LockRange) -> Command {
    Command::Lock { ino, owner: LockOwner::Posix(owner), range, mode: LockMode::Exclusive, pid: 1, wait: true }
}

/// Lock the whole file, and return the token.
fn lock(fs: &mut TestFs, ino: Ino) -> u64 {
    match fs.run(exclusive(ino, 0, LockRange { start: 0, end: u64::MAX })) {
        Ok(Reply::Locked { generation }) => generation,
        other => panic!("not locked: {other:?}"),
    }
}

fn create_again(fs: &mut TestFs) -> Ino {
    fs.unlink("lock").unwrap();
    fs.file("lock")
}

#[test]
fn tokens_are_counts_until_all_nodes_know_format_6_and_then_indexes() {
    let mut fs = TestFs::with_oldest_format();
    raise(&mut fs, 5);
    let first = fs.file("lock");
    assert_eq!([lock(&mut fs, first), lock(&mut fs, first)], [1, 2]);
    let second = create_again(&mut fs);
    assert_eq!(lock(&mut fs, second), 1, "as builds that know only format 5 compute it");
    raise(&mut fs, 6);
    assert_eq!(lock(&mut fs, second), fs.index);
    let third = create_again(&mut fs);
    assert_eq!(lock(&mut fs, third), fs.index);
}

#[test]
fn tokens_that_are_ahead_of_the_index_survive_their_file_and_a_snapshot() {
    let mut fs = TestFs::with_oldest_format();
    raise(&mut fs, 6);
    let ino = fs.file("lock");
    lock(&mut fs, ino);
    for byte in 1..=20 {
        assert_eq!(fs.run(exclusive(ino, byte, LockRange { start: byte, end: byte })), Ok(Reply::Waiting));
    }
    fs.run(Command::ReleaseOwner { ino, owner: LockOwner::Posix(0) }).unwrap();
    let last = fs.state.locks.generation(ino);
    assert_eq!(last, fs.index + 19, "one entry has granted twenty locks");

    let again = create_again(&mut fs);
    fs.run(Command::KeepAlive { closed: vec![ino] }).unwrap();
    assert_eq!(fs.state.locks.generation(ino), 0, "the old inode is deleted");
    let mut importer = Importer::new();
    fs.state.export().for_each(|item| importer.add(item).unwrap());
    fs.state = importer.finish().unwrap();
    assert_eq!(lock(&mut fs, again), last + 1);
}
