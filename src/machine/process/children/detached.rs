//! Starts a `keelfs` process that may outlive this one, and quotes the end of its log for an error message.

use crate::error::{Context, ExitResult};
use keelfs_client::KEYS_VARIABLE;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub struct Detached<'a> {
    pub argv: Vec<&'a OsStr>,
    pub variable: Option<(&'a str, &'a OsStr)>,
    /// `None`: the same output as this process.
    pub log: Option<&'a Path>,
}

impl Detached<'_> {
    /// If the arguments include `--own-session`, the child detaches itself from the terminal.
    pub fn start(&self) -> ExitResult<Child> {
        let what = || "cannot start a keelfs process".to_string();
        let mut command = Command::new(own_program().context(what)?);
        if let Some(log) = self.log {
            let file = append(log).context(|| format!("cannot write {}", log.display()))?;
            command.stdout(file.try_clone().context(what)?).stderr(file);
        }
        withhold_descriptors();
        command
            .args(&self.argv)
            .envs(self.variable)
            // The child's arguments say whether it uses a certificate, and which. The environment must not add one.
            .env_remove(KEYS_VARIABLE)
            .current_dir("/")
            .stdin(Stdio::null())
            .spawn()
            .context(what)
    }
}

/// From now on, children inherit only standard input, output and error. Call this before starting a daemon, which would
/// otherwise keep the caller's descriptors for ever: the lock of flock(1), or a pipe whose reader waits for its end.
pub fn withhold_descriptors() {
    // A sandbox may lack this call. A daemon that keeps descriptors is then better than none.
    //
    // SAFETY: this closes no descriptor, but only sets the flag close-on-exec.
    unsafe { libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
}

fn append(log: &Path) -> std::io::Result<File> {
    OpenOptions::new().create(true).append(true).open(log)
}

/// If an upgrade has replaced the file, the kernel appends ` (deleted)` to the path. Without that suffix, the path
/// leads to the new file.
fn own_program() -> std::io::Result<PathBuf> {
    let program = std::env::current_exe()?;
    match program.as_os_str().as_bytes().strip_suffix(b" (deleted)") {
        Some(path) if !program.exists() => Ok(OsString::from_vec(path.to_vec()).into()),
        _ => Ok(program),
    }
}

pub fn detach_from_terminal() -> ExitResult {
    match rustix::process::setsid() {
        // EPERM: this process already leads a process session.
        Ok(_) | Err(rustix::io::Errno::PERM) => Ok(()),
        Err(why) => Err(why).context(|| "cannot leave the terminal's session".into()),
    }
}

/// The last lines of a log after byte `from`. If the file has become shorter than `from`, the whole file counts.
pub fn last_lines(log: &Path, from: u64, lines: usize) -> String {
    let Ok(bytes) = fs::read(log) else { return String::new() };
    let fresh = bytes.get(from as usize..).unwrap_or(&bytes);
    let text = String::from_utf8_lossy(fresh);
    let all: Vec<&str> = text.lines().collect();
    all[all.len().saturating_sub(lines)..].iter().map(|line| format!("\n    {line}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_log_is_quoted() {
        let tmp = tempfile::tempdir().unwrap();
        let log = tmp.path().join("log");
        fs::write(&log, "old\none\ntwo\nthree\n").unwrap();
        assert_eq!(last_lines(&log, 4, 2), "\n    two\n    three");
        assert_eq!(last_lines(&tmp.path().join("none"), 0, 2), "");
    }
}
