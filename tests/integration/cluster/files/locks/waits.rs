//! Waiting for a lock: in order, without deadlocks, and until a signal arrives.

use super::agent::{Agent, generation, held, signal_process, waiting};
use crate::common::{Cluster, wait_for};
use rustix::io::Errno;
use rustix::process::Signal;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// All kinds of exclusive locks on the whole file, without `try` or `wait`.
const EXCLUSIVE: [&str; 3] = ["flock 1 exclusive", "posix 1 exclusive 0 0", "ofd 1 exclusive 0 0"];

/// A new file, with its paths on the mounts 1, 2 and 3.
pub fn file(cluster: &Cluster, name: &str) -> [PathBuf; 3] {
    let paths = [1, 2, 3].map(|node| cluster.at(node).join(name));
    fs::write(&paths[0], "").expect("a write");
    paths
}

fn unlocked(command: &str) -> String {
    command.replace("exclusive", "unlock").replace("shared", "unlock") + " wait"
}

/// Waiters get the lock in the order of their requests, on any mount, each with a higher fencing token.
/// Holds [L3], [L8].
pub fn waiters_are_granted_in_order(cluster: &Cluster) {
    for command in EXCLUSIVE {
        let paths = file(cluster, "in-command");
        let mut all: Vec<Agent> = [0, 1, 2, 0, 2, 1].iter().map(|mount| Agent::at(&paths[*mount])).collect();
        all[0].expect(&format!("{command} wait"));
        for waiter in &mut all[1..] {
            waiter.queue(&format!("{command} wait"), &paths[2]);
        }
        let mut token = generation(&paths[1]);
        while all.len() > 1 {
            let pids: Vec<u32> = all.iter().map(Agent::pid).collect();
            assert_eq!(held(&paths[0]).iter().map(|lock| lock.pid).collect::<Vec<_>>(), pids[..1], "{command}");
            assert_eq!(waiting(&paths[0]).iter().map(|lock| lock.pid).collect::<Vec<_>>(), pids[1..], "{command}");
            all.remove(0).expect(&unlocked(command));
            all[0].granted(&paths[1]);
            let next = generation(&paths[2]);
            assert!(next > token, "{command}: token {next} after {token}");
            token = next;
        }
    }
    println!("six processes on three mounts got each kind of lock in order, with rising tokens");
}

/// Each process holds a byte and requests the next one's. The last request fails, and the others are granted.
/// Holds [L4].
pub fn a_deadlock_is_refused(cluster: &Cluster) {
    for count in [2, 3] {
        let paths = file(cluster, "circle");
        let mut all: Vec<Agent> = paths[..count].iter().map(|path| Agent::at(path)).collect();
        for (byte, process) in all.iter_mut().enumerate() {
            process.expect(&format!("posix 1 exclusive {byte} 1 wait"));
        }
        let (last, others) = all.split_last_mut().expect("processes");
        for (byte, process) in others.iter_mut().enumerate() {
            process.queue(&format!("posix 1 exclusive {} 1 wait", byte + 1), &paths[0]);
        }
        assert_eq!(last.ask("posix 1 exclusive 0 1 wait"), Err(Errno::DEADLK), "{count} processes");
        last.expect(&format!("posix 1 unlock {} 1 wait", count - 1));
        for (byte, process) in others.iter_mut().enumerate().rev() {
            assert_eq!(process.answer(), Ok(String::new()));
            process.expect(&format!("posix 1 unlock {byte} 2 wait"));
        }
    }
    println!("deadlocks of two and three processes on different mounts were refused");
}

/// Deadlocks over two files, and between two processes that hold a shared lock and request an exclusive one.
pub fn other_deadlocks_are_refused(cluster: &Cluster) {
    let (one, two) = (file(cluster, "one"), file(cluster, "two"));
    let mut a = Agent::at(&one[0]);
    let mut b = Agent::at(&one[1]);
    a.expect(&format!("open 2 {}", two[0].display()));
    b.expect(&format!("open 2 {}", two[1].display()));
    a.expect("posix 1 exclusive 5 10 wait");
    b.expect("posix 2 shared 0 0 wait");
    a.queue("posix 2 exclusive 7 1 wait", &two[2]);
    assert_eq!(b.ask("posix 1 shared 14 1 wait"), Err(Errno::DEADLK));
    b.expect("posix 2 unlock 0 0 wait");
    assert_eq!(a.answer(), Ok(String::new()));
    a.expect("posix 2 unlock 0 0 wait");
    a.expect("posix 1 unlock 0 0 wait");

    a.expect("posix 1 shared 0 4 wait");
    b.expect("posix 1 shared 0 4 wait");
    a.queue("posix 1 exclusive 0 4 wait", &one[2]);
    assert_eq!(b.ask("posix 1 exclusive 0 4 wait"), Err(Errno::DEADLK));
    assert_eq!(held(&one[2]).len(), 2, "a refusal released a lock");
    b.expect("posix 1 unlock 0 0 wait");
    assert_eq!(a.answer(), Ok(String::new()));
    println!("deadlocks over two files and of two upgrades were refused");
}

/// A killed waiter leaves the queue at once, and the next one gets the lock.
/// Holds [L5].
pub fn a_killed_waiter_leaves_at_once(cluster: &Cluster) {
    for command in EXCLUSIVE {
        let paths = file(cluster, "left");
        let [mut holder, mut killed, mut next] = [0, 1, 2].map(|mount| Agent::at(&paths[mount]));
        holder.expect(&format!("{command} wait"));
        killed.queue(&format!("{command} wait"), &paths[0]);
        next.queue(&format!("{command} wait"), &paths[0]);
        killed.kill();
        let pids = || waiting(&paths[0]).iter().map(|lock| lock.pid).collect::<Vec<_>>();
        wait_for("the killed waiter to leave the queue", || (pids() == [next.pid()]).then_some(()));
        holder.kill();
        next.granted(&paths[0]);
    }
    println!("killed waiters left the queue, and the locks of killed holders were granted");
}

/// A signal with a handler ends only the wait.
/// Holds [L5].
pub fn a_signal_ends_the_wait(cluster: &Cluster) {
    for command in EXCLUSIVE {
        let paths = file(cluster, "signal");
        let [mut holder, mut waiter] = [0, 1].map(|mount| Agent::at(&paths[mount]));
        holder.expect(&format!("{command} wait"));
        waiter.queue(&format!("{command} wait"), &paths[2]);
        waiter.signal(Signal::ALARM);
        assert_eq!(waiter.answer(), Err(Errno::INTR), "{command}");
        assert_eq!(waiting(&paths[2]), [], "{command}: the request is still in the queue after the call ended");
        holder.expect(&unlocked(command));
        waiter.expect(&format!("{command} wait"));
    }
    println!("a signal ended the wait for each kind of lock");
}

/// The kernel delivers a signal to one thread of the process; another one keeps waiting.
pub fn a_signal_ends_the_wait_of_one_thread(cluster: &Cluster) {
    let paths = file(cluster, "threads");
    let [mut holder, mut waiter] = [0, 1].map(|mount| Agent::at(&paths[mount]));
    // In a forked child the thread that executes commands is the main thread, which gets signals first.
    let child = waiter.expect("fork").parse().expect("a pid");
    holder.expect("posix 1 shared 0 4 wait");
    waiter.expect("child posix 1 shared 0 4 wait");
    waiter.send("child twice posix 1 exclusive 0 4 wait");
    wait_for("both threads to wait", || (waiting(&paths[0]).len() == 1).then_some(()));
    // The queue shows both requests as one, because they are equal.
    std::thread::sleep(Duration::from_millis(500));
    signal_process(child, Signal::ALARM);
    std::thread::sleep(Duration::from_secs(1));
    wait_for("one thread to wait", || (waiting(&paths[0]).len() == 1).then_some(()));
    holder.expect("posix 1 unlock 0 0 wait");
    let answer = waiter.answer().expect("an answer");
    assert_eq!(answer, format!("error {} and ok", Errno::INTR.raw_os_error()));
    println!("a signal ended the wait of one of two threads, and the other got the lock");
}

/// A process with a shared lock that requests an exclusive one waits for the other shared locks.
pub fn an_upgrade_waits_for_the_other_reader(cluster: &Cluster) {
    for command in EXCLUSIVE {
        let paths = file(cluster, "upgrade");
        let shared = command.replace("exclusive", "shared");
        let [mut upgrades, mut reads, mut late] = [0, 1, 2].map(|mount| Agent::at(&paths[mount]));
        upgrades.expect(&format!("{shared} wait"));
        reads.expect(&format!("{shared} wait"));
        assert_eq!(upgrades.ask(&format!("{command} try")), Err(Errno::AGAIN), "{command}");
        assert_eq!(held(&paths[2]).len(), 2, "{command}: a refusal released a lock");
        upgrades.queue(&format!("{command} wait"), &paths[2]);
        reads.expect(&unlocked(command));
        upgrades.granted(&paths[2]);
        assert_eq!(late.ask(&format!("{shared} try")), Err(Errno::AGAIN), "{command}");
        late.queue(&format!("{shared} wait"), &paths[0]);
        upgrades.expect(&format!("{shared} wait"));
        late.granted(&paths[0]);
        assert_eq!(held(&paths[0]).len(), 2, "{command}: the lock was not downgraded");
    }
    println!("upgrades waited for the other reader, and others got the lock after a downgrade");
}
