//! Runs the programs of this machine, such as `systemctl` and `docker`, with a time limit.

use crate::error::{Context, ExitError, ExitResult};
use rustix::fs::{MemfdFlags, memfd_create};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// For a program that only prints information. It is longer than the 25 seconds for which `systemctl` waits for
/// systemd.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// mount(8) does not give `PATH` to its helpers.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/snap/bin";
const KILL_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// Returns the program's standard output, trimmed. The program gets its own process group, so Ctrl-C reaches only the
/// caller, which decides what it means.
pub fn run(command: &mut Command, limit: Duration) -> ExitResult<String> {
    let (output, failure) = output(command, limit)?;
    failure.map_or(Ok(output), Err)
}

/// Like [`run`], but a program that exits with an error gives `Ok`, with its output and that error.
pub fn output(command: &mut Command, limit: Duration) -> ExitResult<(String, Option<ExitError>)> {
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = words.map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ");
    let what = || format!("cannot run `{line}`");

    let stdout = memory_file().context(what)?;
    let stderr = memory_file().context(what)?;
    command.stdin(Stdio::null()).process_group(0);
    // With this variable, systemctl and Podman would send their notifications in the name of this process's service.
    command.env_remove("NOTIFY_SOCKET");
    command.stdout(stdout.try_clone().context(what)?).stderr(stderr.try_clone().context(what)?);

    let mut child = command.spawn().context(what)?;
    match wait(&mut child, limit).context(what)? {
        Some(status) => {
            let complaint = text_of(stderr).context(what)?;
            let failure = (!status.success()).then(|| ExitError::failed(format!("`{line}` has failed: {complaint}")));
            Ok((text_of(stdout).context(what)?, failure))
        }
        None => {
            child.kill().context(what)?;
            // Collect the killed child, so that no zombie stays.
            wait(&mut child, KILL_TIMEOUT).context(what)?;
            Err(ExitError::failed(format!("`{line}` has not ended within {} s", limit.as_secs())))
        }
    }
}

pub fn find(program: &str) -> Option<PathBuf> {
    std::env::split_paths(&search_path()).map(|directory| directory.join(program)).find(|file| file.exists())
}

pub(crate) fn search_path() -> OsString {
    std::env::var_os("PATH").unwrap_or_else(|| DEFAULT_PATH.into())
}

/// With a pipe, the caller would wait for ever if the program left a daemon behind that keeps the pipe open.
fn memory_file() -> io::Result<File> {
    Ok(memfd_create("output", MemfdFlags::CLOEXEC)?.into())
}

fn text_of(mut file: File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).trim().into())
}

/// `None`: the child still runs after the limit.
fn wait(child: &mut Child, limit: Duration) -> io::Result<Option<ExitStatus>> {
    let deadline = Instant::now() + limit;
    let mut interval = POLL_INTERVAL_MIN;
    loop {
        let status = child.try_wait()?;
        if status.is_some() || Instant::now() >= deadline {
            return Ok(status);
        }
        std::thread::sleep(interval);
        interval = POLL_INTERVAL_MAX.min(interval * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_gives_its_output_or_its_complaint_or_is_ended() {
        let shell = |script, limit| run(Command::new("sh").args(["-c", script]), limit);
        assert_eq!(shell("echo yes", ANSWER_TIMEOUT).unwrap(), "yes");
        assert!(shell("echo no >&2; false", ANSWER_TIMEOUT).unwrap_err().message.ends_with("has failed: no"));
        assert!(shell("exec sleep 600", Duration::ZERO).unwrap_err().message.contains("has not ended"));
    }
}
