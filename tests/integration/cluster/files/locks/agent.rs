//! Processes that lock files on command. Each is a POSIX lock owner of its own, on any mount.

use super::agent_process::{ENTRY, alarm_only};
use crate::common::process::wait;
use crate::common::random::Rng;
use crate::common::{PATIENCE, wait_for, xattr};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A process that executes commands. Dropping it kills it.
pub struct Agent {
    process: Child,
    line: BufReader<UnixStream>,
}

impl Agent {
    pub fn start() -> Agent {
        let (ours, theirs) = UnixStream::pair().expect("a pair of sockets");
        let mut command = Command::new(std::env::current_exe().expect("this program"));
        command.args(["--exact", "cluster::files::locks::agent_process::run_agent", "--ignored"]).env(ENTRY, "yes");
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null());
        let block_alarms = || {
            // SAFETY: the set is initialized, and the call may be made between fork and exec.
            match unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &alarm_only(), std::ptr::null_mut()) } {
                0 => Ok(()),
                error => Err(std::io::Error::from_raw_os_error(error)),
            }
        };
        // SAFETY: the closure only makes a system call.
        unsafe { command.pre_exec(block_alarms) };
        let process = command.spawn().expect("a process of this program");
        ours.set_read_timeout(Some(PATIENCE)).expect("a deadline");
        Agent { process, line: BufReader::new(ours) }
    }

    /// Start a process that has the file open in slot 1.
    pub fn at(path: &Path) -> Agent {
        let mut agent = Agent::start();
        agent.expect(&format!("open 1 {}", path.display()));
        agent
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Send a command without waiting for the response.
    pub fn send(&mut self, command: &str) {
        // If the process has ended, the response shows it.
        let _ = writeln!(self.line.get_mut(), "{command}");
    }

    /// The next line from the process; `None` if it has ended.
    pub fn receive(&mut self) -> Option<String> {
        let mut line = String::new();
        match self.line.read_line(&mut line) {
            Ok(0) => None,
            Ok(_) => Some(line.trim_end().to_owned()),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => None,
            Err(error) => panic!("no response from process {}: {error}", self.pid()),
        }
    }

    /// The response to a command that was sent before.
    pub fn answer(&mut self) -> Result<String, Errno> {
        let line = self.receive().expect("a response");
        match line.split_once(' ') {
            Some(("error", number)) => Err(Errno::from_raw_os_error(number.parse().expect("a number"))),
            Some(("ok", words)) => Ok(words.to_owned()),
            None if line == "ok" => Ok(String::new()),
            _ => panic!("not a response: {line:?}"),
        }
    }

    pub fn ask(&mut self, command: &str) -> Result<String, Errno> {
        self.send(command);
        self.answer()
    }

    /// Send a command that must succeed.
    pub fn expect(&mut self, command: &str) -> String {
        self.ask(command).unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    /// Send a command that must wait for a lock. Returns when the cluster has the request in the queue.
    pub fn queue(&mut self, command: &str, path: &Path) {
        let before = waiting(path).len();
        self.send(command);
        wait_for(&format!("another waiter: {command}"), || (waiting(path).len() == before + 1).then_some(()));
    }

    /// Wait until the cluster has granted the lock, and check the response.
    pub fn granted(&mut self, path: &Path) {
        wait_for("the grant", || held(path).iter().any(|lock| lock.pid == self.pid()).then_some(()));
        assert_eq!(self.answer(), Ok(String::new()));
    }

    pub fn signal(&self, signal: Signal) {
        signal_process(self.pid(), signal);
    }

    /// Send SIGKILL, and wait for the end of the process.
    pub fn kill(mut self) {
        self.signal(Signal::KILL);
        let ended = wait(&mut self.process, PATIENCE);
        assert!(ended.is_some(), "process {} did not end after it was killed", self.pid());
    }

    /// Let the process exit without unlocking anything.
    pub fn exit(mut self) {
        self.send("exit");
        assert!(wait(&mut self.process, PATIENCE).is_some_and(|status| status.success()));
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = wait(&mut self.process, PATIENCE);
    }
}

pub fn signal_process(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid as i32).expect("a process id"), signal).expect("a signal");
}

/// A line of `user.keelfs.locks`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lock {
    pub pid: u32,
    pub family: String,
    pub mode: String,
    pub start: u64,
    /// `u64::MAX` if the range has no end.
    pub end: u64,
}

/// Locks that are held, sorted by start.
pub fn held(path: &Path) -> Vec<Lock> {
    standing(path, "held")
}

/// Waiting requests, in the command of the queue.
pub fn waiting(path: &Path) -> Vec<Lock> {
    standing(path, "waiting")
}

fn standing(path: &Path, state: &str) -> Vec<Lock> {
    let lines = xattr::get(path, "locks").expect("the locks");
    let lines = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    lines.filter(|line| line["state"] == state).map(|line| Lock::from(&line)).collect()
}

impl From<&Value> for Lock {
    fn from(line: &Value) -> Lock {
        let number = |key: &str| line[key].as_u64();
        let word = |key: &str| line[key].as_str().expect("a word").to_owned();
        Lock {
            pid: number("pid").expect("a pid") as u32,
            family: word("family"),
            mode: word("mode"),
            start: number("start").expect("a start"),
            end: number("end").unwrap_or(u64::MAX),
        }
    }
}

/// The fencing token.
pub fn generation(path: &Path) -> u64 {
    xattr::get(path, "lock-gen").expect("a token").parse().expect("a number")
}

/// Uses `KEELFS_SEED`, or 1, and prints it so that a failure can be repeated.
pub fn seeded_rng() -> Rng {
    let seed = crate::common::rounds("KEELFS_SEED", 1);
    println!("KEELFS_SEED={seed}");
    Rng::with_seed(seed as u64)
}
