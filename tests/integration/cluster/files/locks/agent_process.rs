//! The process behind a [`Agent`](super::agent::Agent). It opens, locks and closes files on command.
//!
//! A command is a line of words, and so is the response: `ok` with the result, or `error` with the errno. Both are sent
//! over a socket, which is the standard input of the process, so that output of the test harness cannot mix with them.
//!
//! The process handles SIGALRM without restarting interrupted system calls, in the thread that executes the commands.
//! The process that started it has blocked the signal for all other threads.

use crate::common::xattr::errno;
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::ffi::{c_int, c_short};
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;

/// This environment variable is set for the process.
pub const ENTRY: &str = "KEELFS_TEST_AGENT";

type Answer = Result<String, Errno>;

#[test]
#[ignore = "a process that other tests start, not a test"]
fn run_agent() {
    if std::env::var_os(ENTRY).is_none() {
        return;
    }
    handle_alarms();
    // SAFETY: standard input is a socket that was made for this process, and nothing else uses it.
    let commands = BufReader::new(unsafe { UnixStream::from_raw_fd(0) });
    Executor { commands, files: BTreeMap::new(), child: None }.run();
}

struct Executor {
    commands: BufReader<UnixStream>,
    files: BTreeMap<u32, File>,
    child: Option<BufReader<UnixStream>>,
}

impl Executor {
    /// Execute commands until the socket is closed.
    fn run(&mut self) -> ! {
        loop {
            let mut command = String::new();
            if !self.commands.read_line(&mut command).is_ok_and(|bytes| bytes > 0) {
                exit();
            }
            let command = command.trim_end();
            match command.strip_prefix("child ") {
                Some(command) => self.pass_on(command),
                None => {
                    let answer = self.execute(&command.split(' ').collect::<Vec<_>>());
                    self.say(&line(answer));
                }
            }
        }
    }

    fn say(&mut self, line: &str) {
        if writeln!(self.commands.get_mut(), "{line}").is_err() {
            exit();
        }
    }

    fn pass_on(&mut self, command: &str) {
        let child = self.child.as_mut().expect("a child");
        writeln!(child.get_mut(), "{command}").expect("an command for the child");
        let mut answer = String::new();
        child.read_line(&mut answer).expect("the child's answer");
        self.say(if answer.is_empty() { "ok ended" } else { answer.trim_end() });
    }

    fn execute(&mut self, command: &[&str]) -> Answer {
        match command {
            ["open", slot, path] => {
                let opened = OpenOptions::new().read(true).write(true).open(path);
                self.files.insert(number(slot), opened.map_err(errno)?);
            }
            ["dup", from, to] => {
                let copy = self.file(from).try_clone().map_err(errno)?;
                self.files.insert(number(to), copy);
            }
            ["close", slot] => drop(self.files.remove(&number(slot)).expect("an open slot")),
            ["getlk", family, slot, mode, start, length] => {
                return self.getlk(family, slot, range(mode, start, length));
            }
            ["fork"] => return self.fork(),
            ["count", slot] => return self.count(slot),
            ["twice", command @ ..] => return Ok(self.twice(command)),
            ["exit"] => exit(),
            command => self.lock(command)?,
        }
        Ok(String::new())
    }

    fn file(&self, slot: &str) -> &File {
        &self.files[&number(slot)]
    }

    fn lock(&self, command: &[&str]) -> Result<(), Errno> {
        let outcome = match *command {
            ["flock", slot, mode, how] => {
                let how = if how == "wait" { 0 } else { libc::LOCK_NB };
                // SAFETY: a system call on an open descriptor.
                unsafe { libc::flock(self.file(slot).as_raw_fd(), flock_mode(mode) | how) }
            }
            [family, slot, mode, start, length, how] => {
                let command = match (family, how) {
                    ("posix", "wait") => libc::F_SETLKW,
                    ("posix", "try") => libc::F_SETLK,
                    ("ofd", "wait") => libc::F_OFD_SETLKW,
                    ("ofd", "try") => libc::F_OFD_SETLK,
                    _ => panic!("unknown lock: {family}, {how}"),
                };
                fcntl(self.file(slot), command, &mut range(mode, start, length))
            }
            _ => panic!("unknown command: {command:?}"),
        };
        match outcome {
            0 => Ok(()),
            _ => Err(last_error()),
        }
    }

    /// Execute the same command in two threads of this process at once.
    fn twice(&self, command: &[&str]) -> String {
        std::thread::scope(|scope| {
            let other = scope.spawn(|| line(self.lock(command).map(|()| String::new())));
            let own = line(self.lock(command).map(|()| String::new()));
            format!("{own} and {}", other.join().expect("the other thread"))
        })
    }

    fn getlk(&self, family: &str, slot: &str, mut asked: libc::flock) -> Answer {
        let command = if family == "posix" { libc::F_GETLK } else { libc::F_OFD_GETLK };
        if fcntl(self.file(slot), command, &mut asked) != 0 {
            return Err(last_error());
        }
        let mode = match c_int::from(asked.l_type) {
            libc::F_UNLCK => return Ok("free".to_owned()),
            libc::F_RDLCK => "shared",
            _ => "exclusive",
        };
        Ok(format!("{mode} {} {} {}", asked.l_start, asked.l_len, asked.l_pid))
    }

    /// Start a child that shares the open files and executes commands that begin with `child`. Returns its process id.
    fn fork(&mut self) -> Answer {
        let (ours, theirs) = UnixStream::pair().expect("a pair of sockets");
        // SAFETY: the other thread of this process only waits for this one.
        match unsafe { libc::fork() } {
            -1 => Err(last_error()),
            0 => {
                // Close the parent's sockets here, so that their end is noticed.
                drop((ours, self.child.take(), std::mem::replace(&mut self.commands, BufReader::new(theirs))));
                self.run()
            }
            pid => {
                self.child = Some(BufReader::new(ours));
                Ok(pid.to_string())
            }
        }
    }

    /// Add one to the number in the file under a flock. Responds with `have`, `done` with fencing token and number, and
    /// `ok`.
    fn count(&mut self, slot: &str) -> Answer {
        self.lock(&["flock", slot, "exclusive", "wait"])?;
        self.say("have");
        let file = self.file(slot);
        let mut digits = [0; DIGITS];
        file.read_exact_at(&mut digits, 0).map_err(errno)?;
        let number: u64 = std::str::from_utf8(&digits).expect("digits").parse().expect("a number");
        let mut token = [0; 32];
        let length = rustix::fs::fgetxattr(file, "user.keelfs.lock-gen", &mut token[..])?;
        let token = String::from_utf8_lossy(&token[..length]).into_owned();
        let next = number + 1;
        file.write_all_at(format!("{next:0DIGITS$}").as_bytes(), 0).map_err(errno)?;
        self.say(&format!("done {token} {next}"));
        self.lock(&["flock", slot, "unlock", "wait"])?;
        Ok(String::new())
    }
}

/// The length of the number in the counter's file.
pub const DIGITS: usize = 8;

fn line(answer: Answer) -> String {
    match answer {
        Ok(words) => format!("ok {words}").trim_end().to_owned(),
        Err(error) => format!("error {}", error.raw_os_error()),
    }
}

fn number(word: &str) -> u32 {
    word.parse().expect("a number")
}

fn flock_mode(mode: &str) -> c_int {
    match mode {
        "shared" => libc::LOCK_SH,
        "exclusive" => libc::LOCK_EX,
        _ => libc::LOCK_UN,
    }
}

fn range(mode: &str, start: &str, length: &str) -> libc::flock {
    let kind = match mode {
        "shared" => libc::F_RDLCK,
        "exclusive" => libc::F_WRLCK,
        _ => libc::F_UNLCK,
    };
    libc::flock {
        l_type: kind as c_short,
        l_whence: libc::SEEK_SET as c_short,
        l_start: start.parse().expect("a start"),
        l_len: length.parse().expect("a length"),
        // Required for open file description locks.
        l_pid: 0,
    }
}

fn fcntl(file: &File, command: c_int, range: &mut libc::flock) -> c_int {
    // SAFETY: a system call on an open descriptor, with the argument that these commands take.
    unsafe { libc::fcntl(file.as_raw_fd(), command, std::ptr::from_mut(range)) }
}

fn last_error() -> Errno {
    errno(std::io::Error::last_os_error())
}

/// End the process at once, without running destructors or exit handlers.
fn exit() -> ! {
    // SAFETY: ends the process.
    unsafe { libc::_exit(0) }
}

extern "C" fn ignore(_: c_int) {}

fn handle_alarms() {
    // SAFETY: the handler does nothing; the structures are plain numbers and set before use.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = ignore as *const () as usize;
        libc::sigaction(libc::SIGALRM, &action, std::ptr::null_mut());
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &alarm_only(), std::ptr::null_mut());
    }
}

/// A signal set with only SIGALRM.
pub fn alarm_only() -> libc::sigset_t {
    // SAFETY: plain numbers, set before use.
    unsafe {
        let mut set: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&mut set);
        libc::sigaddset(&mut set, libc::SIGALRM);
        set
    }
}
