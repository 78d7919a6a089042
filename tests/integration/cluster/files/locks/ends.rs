//! How locks end: by unlocking parts of a range, closing copied descriptors, forks and exits.

use super::agent::{Agent, held};
use super::waits::file;
use crate::common::{Cluster, wait_for};
use rustix::io::Errno;

/// Unlocking the middle of a range leaves both ends; locking it again joins them.
pub fn the_middle_of_a_range_is_given_back(cluster: &Cluster) {
    let paths = file(cluster, "middle");
    for family in ["posix", "ofd"] {
        let [mut one, mut two] = [0, 1].map(|mount| Agent::at(&paths[mount]));
        one.expect(&format!("{family} 1 exclusive 0 0 wait"));
        one.expect(&format!("{family} 1 unlock 40 20 wait"));
        let ranges = || held(&paths[2]).iter().map(|lock| (lock.start, lock.end)).collect::<Vec<_>>();
        assert_eq!(ranges(), [(0, 39), (60, u64::MAX)]);
        for (start, outcome) in [(39, Err(Errno::AGAIN)), (40, Ok(String::new())), (60, Err(Errno::AGAIN))] {
            assert_eq!(two.ask(&format!("{family} 1 shared {start} 1 try")), outcome, "{family}: byte {start}");
        }
        let found = two.expect(&format!("getlk posix 1 shared 50 {}", i64::MAX - 50));
        assert_eq!(found, "exclusive 60 0 0", "{family}: processes on other mounts have the pid 0");
        two.expect(&format!("{family} 1 unlock 0 0 try"));
        one.expect(&format!("{family} 1 exclusive 40 20 wait"));
        assert_eq!(ranges(), [(0, u64::MAX)]);
    }
    println!("ranges were split and joined");
}

/// Closing any copy of a descriptor ends POSIX locks; the other locks end with the last copy.
/// Holds [L2].
pub fn closes_of_copies_end_what_they_should(cluster: &Cluster) {
    let paths = file(cluster, "copies");
    for (family, range, ends_with_any) in [("posix", " 0 0", true), ("ofd", " 0 0", false), ("flock", "", false)] {
        let [mut one, mut two] = [0, 1].map(|mount| Agent::at(&paths[mount]));
        let (take, ask) = (format!("{family} 1 exclusive{range} wait"), format!("{family} 1 exclusive{range} try"));
        one.expect(&take);
        one.expect("dup 1 2");
        one.expect("close 2");
        if ends_with_any {
            two.expect(&ask);
            continue;
        }
        assert_eq!(two.ask(&ask), Err(Errno::AGAIN), "{family}: the lock ended although a copy is open");
        assert_eq!(held(&paths[2]).len(), 1);
        two.queue(&take, &paths[2]);
        one.expect("close 1");
        two.granted(&paths[2]);
    }
    println!("closing copied descriptors ended the right locks");
}

/// POSIX locks stay with the parent. The others are shared and end with the last descriptor.
pub fn a_fork_shares_all_but_posix_locks(cluster: &Cluster) {
    let paths = file(cluster, "fork");
    let [mut one, mut two] = [0, 1].map(|mount| Agent::at(&paths[mount]));
    one.expect("posix 1 exclusive 0 0 wait");
    one.expect("fork");
    assert_eq!(one.ask("child posix 1 shared 3 1 try"), Err(Errno::AGAIN), "the child has its parent's POSIX lock");
    one.expect("child close 1");
    assert_eq!(one.expect("child exit"), "ended");
    assert_eq!(two.ask("posix 1 shared 3 1 try"), Err(Errno::AGAIN), "the end of the child released its parent's lock");
    drop(one);

    for (family, range) in [("flock", ""), ("ofd", " 0 0")] {
        let mut one = Agent::at(&paths[0]);
        wait_for("a free file", || held(&paths[0]).is_empty().then_some(()));
        one.expect(&format!("{family} 1 exclusive{range} wait"));
        one.expect("fork");
        one.expect(&format!("child {family} 1 exclusive{range} try"));
        one.expect("close 1");
        assert_eq!(
            two.ask(&format!("{family} 1 shared{range} try")),
            Err(Errno::AGAIN),
            "{family}: the lock ended although the child has it"
        );
        two.queue(&format!("{family} 1 shared{range} wait"), &paths[2]);
        assert_eq!(one.expect("child exit"), "ended");
        two.granted(&paths[2]);
        two.expect(&format!("{family} 1 unlock{range} wait"));
    }
    println!("a child shared its parent's flock and OFD locks, but not its POSIX lock");
}

/// A process that exits without unlocking releases all kinds of locks.
/// Holds [L2].
pub fn an_exit_releases_everything(cluster: &Cluster) {
    let paths = file(cluster, "exit");
    let [mut one, mut ranges, mut whole] = [0, 1, 2].map(|mount| Agent::at(&paths[mount]));
    one.expect("posix 1 exclusive 0 5 wait");
    one.expect("ofd 1 exclusive 5 0 wait");
    one.expect("flock 1 exclusive wait");
    ranges.queue("posix 1 exclusive 0 0 wait", &paths[0]);
    whole.queue("flock 1 shared wait", &paths[0]);
    one.exit();
    ranges.granted(&paths[0]);
    whole.granted(&paths[0]);
    println!("the end of a process released all its locks");
}
