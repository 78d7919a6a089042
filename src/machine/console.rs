//! The standard streams of this process. Standard error takes errors, warnings and, on a terminal, progress.

use crate::error::{Context, ExitError, ExitResult};
use keelfs_base::telemetry::lines::Lines;
use keelfs_base::text::{plain, printable, size, unicode};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, Mode, fchmod, fstat};
use std::io::{ErrorKind, IsTerminal, Write, stderr, stdout};
use std::time::{Duration, Instant};

/// The priority of warnings in the journal.
const WARNING_PRIORITY: u8 = 4;
/// Moves a terminal's cursor to the start of the line, and erases the line.
const ERASE_LINE: &str = "\r\x1b[K";
/// The shortest time between two updates by [`Progress::count`].
const COUNT_INTERVAL: Duration = Duration::from_millis(200);

/// Print a warning. The subcommand continues.
pub fn warn(text: &str) {
    write_message(WARNING_PRIORITY, text);
}

/// Print a message on standard error. If that goes to the journal, the message begins with `priority`, as
/// `sd-daemon(3)` describes.
pub fn write_message(priority: u8, text: &str) {
    let mark = if is_journal() { format!("<{priority}>") } else { String::new() };
    // On a terminal, `for_stderr` escapes control characters, which can come from names that users chose. It would
    // escape the message's own line breaks too, so it gets one line at a time.
    let lines: Vec<String> = text.split('\n').map(|line| for_stderr(line.as_bytes())).collect();
    // `Lines` is the writer of this process's log messages, which go to standard error.
    let _ = Lines.write_all(format!("{mark}keelfs: {}\n", lines.join("\n")).as_bytes());
}

/// Whether standard error goes to journald. systemd then sets `JOURNAL_STREAM`. But a program may have inherited that
/// variable, and have redirected standard error. So the variable is compared with the actual stream.
pub fn is_journal() -> bool {
    // systemd sets the variable to `DEVICE:INODE` of its stream.
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    let Some((device, inode)) = stream.split_once(':') else { return false };
    let Ok(device) = device.parse() else { return false };
    let Ok(inode) = inode.parse() else { return false };
    rustix::fs::fstat(std::io::stderr()).is_ok_and(|stat| (stat.st_dev, stat.st_ino) == (device, inode))
}

/// Converts bytes, such as a file name, to text for standard error. On a terminal, control characters are escaped.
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

/// Write bytes unchanged to standard output. Returns `false` if the reader has closed the pipe.
pub fn raw(bytes: &[u8]) -> ExitResult<bool> {
    let mut out = stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(why) if why.kind() == ErrorKind::BrokenPipe => Ok(false),
        result => result.map(|()| true).context(|| "cannot write to standard output".into()),
    }
}

/// Whether standard output or standard error has lost its reader. That is the only sign of a Ctrl-C on `ssh HOST
/// COMMAND`: without a terminal, sshd sends the command no signal.
pub fn has_lost_reader() -> bool {
    let (out, err) = (stdout(), stderr());
    // poll(2) reports an error or a hangup without being asked.
    let mut streams = [PollFd::new(&out, PollFlags::empty()), PollFd::new(&err, PollFlags::empty())];
    poll(&mut streams, Some(&Timespec::default())).is_ok_and(|lost| lost > 0)
}

/// A progress line on standard error, overwritten by each update. Nothing is printed unless standard error is a
/// terminal.
pub struct Progress {
    /// Whether a line was printed, and so must be erased at the end.
    has_printed: bool,
    /// When [`Progress::count`] last showed a line.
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

    /// Show how far a backup or a restore is, a few times a second. `doing` names the activity, and `names` is the
    /// number of files, directories and links so far.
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
