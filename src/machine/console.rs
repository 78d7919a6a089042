//! The standard streams of this process. Standard error takes errors, warnings and, on a terminal, progress.

use crate::error::{Context, ExitError, ExitResult};
use keelfs_base::telemetry::lines::Lines;
use keelfs_base::text::{plain, printable, size, unicode};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Mode, fchmod, fstat};
use std::io::{ErrorKind, IsTerminal, Write, stderr, stdout};
use std::time::{Duration, Instant};

const WARNING_PRIORITY: u8 = 4;
const ERASE_LINE: &str = "\r\x1b[K";
const COUNT_INTERVAL: Duration = Duration::from_millis(200);

pub fn warn(text: &str) {
    write_message(WARNING_PRIORITY, text);
}

/// In the journal, the message begins with `priority`, as `sd-daemon(3)` describes.
pub fn write_message(priority: u8, text: &str) {
    let mark = if is_journal() { format!("<{priority}>") } else { String::new() };
    // `for_stderr` would escape the message's own line breaks too.
    let lines: Vec<String> = text.split('\n').map(|line| for_stderr(line.as_bytes())).collect();
    let _ = Lines.write_all(format!("{mark}keelfs: {}\n", lines.join("\n")).as_bytes());
}

/// systemd sets `JOURNAL_STREAM` to `DEVICE:INODE` of its stream. But a program may have inherited that variable, and
/// have redirected standard error. So the variable is compared with the actual stream.
pub fn is_journal() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    let Some((device, inode)) = stream.split_once(':') else { return false };
    let Ok(device) = device.parse() else { return false };
    let Ok(inode) = inode.parse() else { return false };
    rustix::fs::fstat(std::io::stderr()).is_ok_and(|stat| (stat.st_dev, stat.st_ino) == (device, inode))
}

/// On a terminal, escapes control characters, which can come from names that users chose.
pub fn for_stderr(text: &[u8]) -> String {
    if stderr().is_terminal() { printable(text) } else { unicode(text) }
}

/// Quotes a path, if necessary, for a command that the user will copy into a shell.
pub fn shell_word(path: &std::path::Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|sign| sign.is_alphanumeric() || "/.-_".contains(sign)) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns `false` if the reader has closed the pipe.
pub fn raw(bytes: &[u8]) -> ExitResult<bool> {
    let mut out = stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(why) if why.kind() == ErrorKind::BrokenPipe => Ok(false),
        result => result.map(|()| true).context(|| "cannot write to standard output".into()),
    }
}

/// A lost reader is the only sign of a Ctrl-C on `ssh HOST COMMAND`: without a terminal, sshd sends the command no
/// signal.
pub fn has_lost_reader() -> bool {
    let (out, err) = (stdout(), stderr());
    // poll(2) reports an error or a hangup without being asked.
    let mut streams = [PollFd::new(&out, PollFlags::empty()), PollFd::new(&err, PollFlags::empty())];
    poll(&mut streams, Some(&Timespec::default())).is_ok_and(|lost| lost > 0)
}

/// A line on standard error that each update overwrites. It is printed only on a terminal.
pub struct Progress {
    has_printed: bool,
    last_count_at: Instant,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress::new()
    }
}

impl Progress {
    pub fn new() -> Progress {
        Progress { has_printed: false, last_count_at: Instant::now() }
    }

    /// Shows how far a backup or a restore is. `names` counts files, directories and links.
    pub fn count(&mut self, doing: &str, names: u64, bytes: u64) {
        if self.last_count_at.elapsed() >= COUNT_INTERVAL {
            self.last_count_at = Instant::now();
            self.show(&format!("{doing}: {names} names, {}", size(bytes)));
        }
    }

    pub fn show(&mut self, line: &str) {
        if stderr().is_terminal() {
            self.has_printed = true;
            let _ = write!(stderr(), "{ERASE_LINE}{line}").and_then(|()| stderr().flush());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.has_printed {
            let _ = write!(stderr(), "{ERASE_LINE}").and_then(|()| stderr().flush());
        }
    }
}

/// If standard output is a file, closes that file to other users. Call this before a secret is printed: the shell has
/// created the file of `keelfs invite >FILE` with the umask, which usually lets everybody read.
pub fn make_private() -> ExitResult {
    let file = fstat(stdout()).context(|| "cannot use standard output".into())?;
    let mode = Mode::from_raw_mode(file.st_mode);
    let is_regular = FileType::from_raw_mode(file.st_mode) == FileType::RegularFile;
    if !is_regular || !mode.intersects(Mode::RWXG | Mode::RWXO) {
        return Ok(());
    }
    fchmod(stdout(), mode & Mode::RWXU).map_err(|why| {
        ExitError::failed(format!(
            "cannot close the file of standard output to other users: {}; the output is secret, so use a file with \
             mode 600, or a pipe",
            plain(&why)
        ))
    })
}
