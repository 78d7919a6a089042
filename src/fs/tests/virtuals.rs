//! Virtual attributes.

use super::*;
use keelfs_base::limits::XATTR_VALUE_BYTES_MAX;

#[test]
fn the_list_of_locks_is_truncated_at_a_line_to_fit_into_an_attribute() {
    let mut fs = TestFs::new();
    let ino = fs.file("f");
    for start in 0..600 {
        let range = LockRange { start: 2 * start, end: 2 * start };
        let (owner, mode) = (LockOwner::Posix(1), LockMode::Exclusive);
        let lock = Command::Lock { ino, owner, range, mode, pid: 1, wait: false };
        fs.sequence += 1;
        let request = request(fs.session, fs.sequence, fs.sequence, fs.who, lock);
        // Applied directly, because checking all invariants after each entry would take minutes.
        let stamp = fs.stamp();
        assert!(fs.state.apply(stamp, &request, 0).is_ok());
    }
    for attribute in ["user.keelfs.locks", "user.keelfs.info"] {
        let shown = fs.xattr(ino, attribute).unwrap();
        assert!((XATTR_VALUE_BYTES_MAX / 2..=XATTR_VALUE_BYTES_MAX).contains(&shown.len()), "{}", shown.len());
        assert!(shown.lines().all(|line| serde_json::from_str::<serde_json::Value>(line).is_ok()));
    }
}
