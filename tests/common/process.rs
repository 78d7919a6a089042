//! Commands with a time limit, after which the whole process group is killed.

use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::File;
use std::io::{Read, Seek, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Once;
use std::time::{Duration, Instant};

pub struct Finished {
    pub what: String,
    /// `None` if it did not end in time and was killed.
    pub status: Option<ExitStatus>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    pub fn succeeded(&self) -> bool {
        self.status.is_some_and(|status| status.success())
    }

    pub fn expect_success(self) -> Finished {
        let ended = match self.status {
            Some(status) if status.success() => return self,
            Some(status) => status.to_string(),
            None => "did not end in time and was killed".to_owned(),
        };
        panic!("{}\n{ended}\nstdout: {}\nstderr: {}", self.what, self.stdout, self.stderr);
    }
}

/// Run a command until it ends or the limit is over. Its output goes to files, so that surviving children do not block
/// us.
pub fn run(command: &mut Command, input: Option<&str>, limit: Duration) -> Finished {
    stop_passing_on_ignored_signals();
    let what = format!("{command:?}");
    let (mut stdout, mut stderr) = (file(), file());
    command.stdin(input.map_or_else(Stdio::null, |text| with(text).into()));
    command.stdout(handle(&stdout)).stderr(handle(&stderr));
    let mut child = in_new_session(command).spawn().unwrap_or_else(|e| panic!("cannot run {what}: {e}"));
    let status = wait(&mut child, limit);
    if status.is_none() {
        kill_group(&mut child);
    }
    Finished { what, status, stdout: text(&mut stdout), stderr: text(&mut stderr) }
}

/// Linux shares the processors equally between sessions (autogroups, in sched(7)), and each node has its own session.
/// In the session of this process, the programs of all tests together would get as much time as one node.
fn in_new_session(command: &mut Command) -> &mut Command {
    let start_session = || {
        // A command that runs twice has this hook twice, and the second call fails.
        let _ = rustix::process::setsid();
        // Ctrl-C does not reach another session.
        Ok(rustix::process::set_parent_process_death_signal(Some(Signal::TERM))?)
    };
    // SAFETY: the hook only makes system calls.
    unsafe { command.pre_exec(start_session) }
}

/// Copy a program that the test will run. If this process wrote the file, a child of another test could inherit the
/// descriptor for a moment, and the program would fail with ETXTBSY.
pub fn install_program(source: &Path, target: &Path) {
    run(Command::new("install").arg(source).arg(target), None, super::PATIENCE).expect_success();
}

/// Let all later children of this process begin with the default action for SIGHUP, SIGINT and SIGQUIT. Each cluster is
/// started by [`run`], so this also covers the programs that a test spawns by itself afterwards.
///
/// `nohup` ignores SIGHUP, and `&` in a script ignores the other two. Children inherit that, so the signal of a test
/// would have no effect. An empty handler still protects this process, and `exec` resets it to the default action.
fn stop_passing_on_ignored_signals() {
    extern "C" fn do_nothing(_signal: libc::c_int) {}

    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT] {
            // SAFETY: all zeros are a valid `sigaction`, and an empty handler may run at any time.
            unsafe {
                let mut action: libc::sigaction = std::mem::zeroed();
                libc::sigaction(signal, std::ptr::null(), &mut action);
                if action.sa_sigaction == libc::SIG_IGN {
                    libc::signal(signal, do_nothing as *const () as libc::sighandler_t);
                }
            }
        }
    });
}

/// Run a shell script that stops at the first command that fails. Standard error shows each command.
pub fn shell(script: &str, variables: &[(&str, &Path)], limit: Duration) -> Finished {
    let mut command = Command::new("sh");
    command.args(["-eux", "-c", script]);
    for (name, value) in variables {
        command.env(name, value);
    }
    run(&mut command, None, limit)
}

/// The exit status, or `None` if the process still runs at the limit.
pub fn wait(child: &mut Child, limit: Duration) -> Option<ExitStatus> {
    let begun = Instant::now();
    while begun.elapsed() < limit {
        if let Some(status) = child.try_wait().expect("the child's status") {
            return Some(status);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    None
}

/// Kill a child that leads a process group, and the whole group.
pub fn kill_group(child: &mut Child) {
    let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    let _ = wait(child, Duration::from_secs(10));
}

fn file() -> File {
    tempfile::tempfile().expect("a temporary file")
}

fn handle(file: &File) -> Stdio {
    file.try_clone().expect("a second handle").into()
}

fn with(text: &str) -> File {
    let mut input = file();
    input.write_all(text.as_bytes()).expect("the input");
    input.rewind().expect("the start of the input");
    input
}

fn text(file: &mut File) -> String {
    let mut bytes = Vec::new();
    file.rewind().and_then(|()| file.read_to_end(&mut bytes).map(drop)).expect("the output");
    String::from_utf8_lossy(&bytes).into_owned()
}
