//! Where a mount in the background writes its log: to the journal, else to syslog, else to a file of its own with a
//! limited size.
//!
//! The process that the user has started [chooses](Log::choose) the log, and makes it the standard error of the process
//! that serves the mount. But standard error can neither reach syslog nor limit the size of a file. In these two cases,
//! the serving process also gets the argument `--log-to`, and writes through a [`LogWriter`].

use crate::console::{is_journal, warn};
use crate::error::{Context, ExitResult};
use keelfs_base::text::plain;
use rustix::fs::fstat;
use rustix::net::{Shutdown, shutdown};
use std::ffi::{CString, OsStr, OsString};
use std::fmt;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// The socket on which journald accepts a stream of lines, as systemd-cat(1) uses it.
const JOURNAL: &str = "/run/systemd/journal/stdout";
const SYSLOG: &str = "/dev/log";
const SYSLOG_ARGUMENT: &str = "syslog";
const FILE_BYTES_MAX: u64 = 1 << 20;
const NAME_BYTES_MAX: usize = 200;

pub enum Log {
    /// The standard error of this process, which already goes to the journal.
    Inherited,
    Journal(UnixStream),
    Syslog,
    /// A file that the user has chosen. Its size is not limited.
    Named(PathBuf),
    /// A file chosen by keelfs, with a limited size.
    Own(PathBuf),
}

impl Log {
    pub fn choose(named: Option<&Path>, dir: &Path) -> ExitResult<Log> {
        if let Some(path) = named {
            let path = std::path::absolute(path).context(|| format!("cannot write {}", path.display()))?;
            return Ok(Log::Named(path));
        }
        if is_journal() {
            return Ok(Log::Inherited);
        }
        if let Ok(journal) = journal() {
            return Ok(Log::Journal(journal));
        }
        if UnixDatagram::unbound().and_then(|socket| socket.connect(SYSLOG)).is_ok() {
            return Ok(Log::Syslog);
        }

        let path = directory().join(file_name(dir));
        let created = path.parent().map_or(Ok(()), make_directory).and_then(|()| open(&path));
        match created {
            Ok(_) => Ok(Log::Own(path)),
            // A mount without a log is better than no mount.
            Err(why) => {
                warn(&format!(
                    "{} has no log, because {} cannot be written: {}",
                    dir.display(),
                    path.display(),
                    plain(&why)
                ));
                Ok(Log::Named("/dev/null".into()))
            }
        }
    }

    /// The argument of `--log-to` for the serving process. `None`: its standard error is enough.
    pub fn argument(&self) -> Option<OsString> {
        match self {
            Log::Syslog => Some(SYSLOG_ARGUMENT.into()),
            Log::Own(path) => Some(path.into()),
            _ => None,
        }
    }

    pub fn attach<'c>(&self, command: &'c mut Command) -> ExitResult<&'c mut Command> {
        let what = || format!("cannot write to {self}");
        match self {
            Log::Inherited => Ok(command),
            Log::Syslog => Ok(command.stderr(Stdio::null())),
            Log::Journal(stream) => {
                // See systemd.exec(5).
                let id = fstat(stream).context(what)?;
                command.env("JOURNAL_STREAM", format!("{}:{}", id.st_dev, id.st_ino));
                Ok(command.stderr(OwnedFd::from(stream.try_clone().context(what)?)))
            }
            Log::Named(path) => {
                let file = OpenOptions::new().create(true).append(true).open(path).context(what)?;
                Ok(command.stderr(file))
            }
            // The `LogWriter` opens this file too. Standard error adds what bypasses the writer, such as a panic.
            Log::Own(path) => Ok(command.stderr(open(path).context(what)?)),
        }
    }
}

impl fmt::Display for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Log::Inherited | Log::Journal(_) => f.write_str("the journal"),
            Log::Syslog => f.write_str("syslog"),
            Log::Named(path) | Log::Own(path) => path.display().fmt(f),
        }
    }
}

fn journal() -> io::Result<UnixStream> {
    let mut stream = UnixStream::connect(JOURNAL)?;
    shutdown(&stream, Shutdown::Read)?;
    // The header has one line for each of these: the identifier, the unit (none), the default priority, whether lines
    // may have a priority (yes), and whether to forward to syslog, the kernel's log and the console (no).
    stream.write_all(b"keelfs\n\n6\n1\n0\n0\n0\n")?;
    Ok(stream)
}

fn directory() -> PathBuf {
    if rustix::process::geteuid().is_root() {
        return "/var/log/keelfs".into();
    }
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    match state {
        Some(state) => state.join("keelfs"),
        None => std::env::temp_dir().join(format!("keelfs-{}", rustix::process::geteuid())),
    }
}

fn make_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// A unique file name for each mount point, such as `srv-shared.log` for `/srv/shared`.
fn file_name(dir: &Path) -> String {
    let path = dir.as_os_str().as_bytes();
    let encode = |byte: &u8| match byte {
        b'/' => "-".to_owned(),
        b'.' | b'_' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => char::from(*byte).to_string(),
        other => format!("%{other:02x}"),
    };
    let name: String = path.strip_prefix(b"/").unwrap_or(path).iter().map(encode).collect();
    if name.len() <= NAME_BYTES_MAX {
        format!("{name}.log")
    } else {
        format!("{}%{:016x}.log", &name[..NAME_BYTES_MAX], xxhash_rust::xxh3::xxh3_64(path))
    }
}

/// Links are not followed, because another user could have made them.
fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).append(true).create(true).mode(0o600).custom_flags(libc::O_NOFOLLOW).open(path)
}

/// `argument` is that of `--log-to`.
pub fn remove_if_empty(argument: &OsStr) {
    if argument != SYSLOG_ARGUMENT && std::fs::metadata(argument).is_ok_and(|file| file.is_file() && file.len() == 0) {
        let _ = std::fs::remove_file(argument);
    }
}

/// Each write must be a complete line.
pub enum LogWriter {
    Syslog,
    File(Mutex<File>),
}

impl LogWriter {
    pub fn to(argument: &OsStr) -> ExitResult<LogWriter> {
        if argument == SYSLOG_ARGUMENT {
            let options = libc::LOG_PID;
            // SAFETY: the C library keeps the pointer, which points to a constant.
            unsafe { libc::openlog(c"keelfs".as_ptr(), options, libc::LOG_DAEMON) };
            // Standard error is /dev/null, so the message of a panic would be lost there.
            std::panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
            return Ok(LogWriter::Syslog);
        }
        let path = Path::new(argument);
        Ok(LogWriter::File(Mutex::new(open(path).context(|| format!("cannot write {}", path.display()))?)))
    }

    /// For syslog, the caller must begin each line with a priority such as `<6>`, and leave out the time.
    pub(crate) fn is_syslog(&self) -> bool {
        matches!(self, LogWriter::Syslog)
    }
}

impl Write for &LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self {
            LogWriter::Syslog => to_syslog(line),
            LogWriter::File(file) => {
                let mut file = file.lock().unwrap_or_else(|broken| broken.into_inner());
                limit_size(&mut file, FILE_BYTES_MAX)?;
                file.write_all(line)?;
            }
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn to_syslog(line: &[u8]) {
    let (priority, text) = match line {
        [b'<', digit @ b'0'..=b'7', b'>', text @ ..] => (i32::from(digit - b'0'), text),
        text => (libc::LOG_INFO, text),
    };
    let text: Vec<u8> = text.trim_ascii_end().iter().copied().filter(|byte| *byte != 0).collect();
    if let Ok(text) = CString::new(text) {
        // SAFETY: the format takes one string, and `text` ends with NUL.
        unsafe { libc::syslog(priority, c"%s".as_ptr(), text.as_ptr()) };
    }
}

/// The file is rewritten in place, so that other processes that have it open for appending continue at its new end.
fn limit_size(file: &mut File, bytes_max: u64) -> io::Result<()> {
    if file.metadata()?.len() < bytes_max {
        return Ok(());
    }
    file.seek(SeekFrom::End(-((bytes_max / 2) as i64)))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    // The cut has probably split a line.
    let first_line = tail.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    file.set_len(0)?;
    file.write_all(&tail[first_line..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mount_point_has_its_own_file() {
        let name = |path: &str| file_name(Path::new(path));
        assert_eq!(name("/srv/shared"), "srv-shared.log");
        assert_eq!(name("/srv-shared"), "srv%2dshared.log");
        let long = format!("/{}", "ü/".repeat(500));
        assert!(name(&long).len() < 255 && name(&long) != name(&format!("{long}a")));
    }

    #[test]
    fn a_log_file_keeps_its_newest_lines_and_only_its_owner_can_read_it() {
        use std::os::unix::fs::PermissionsExt;
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().join("log");
        let mut file = open(&path).unwrap();
        for number in 0..1000 {
            limit_size(&mut file, 4096).unwrap();
            writeln!(file, "line {number}").unwrap();
        }
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.len() <= 4096 + 9 && text.starts_with("line ") && text.ends_with("line 999\n"), "{}", text.len());
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        std::os::unix::fs::symlink(&path, tmp.path().join("link")).unwrap();
        assert!(open(&tmp.path().join("link")).is_err());
    }
}
