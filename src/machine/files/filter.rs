//! Runs the command of `keelfs update` as a *filter*: it gets the old content of a file on standard input, and prints
//! the new content.

use keelfs_base::limits::STAGED_CONTENT_BYTES_MAX;
use keelfs_base::text::{plain, printable, size};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Signal, set_parent_process_death_signal};
use std::ffi::OsString;
use std::fs::{File, FileTimes};
use std::io::{self, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, Stdio};
use std::time::UNIX_EPOCH;

pub struct Filtered {
    pub output: Vec<u8>,
    /// Whether the command has read its standard input.
    pub has_read: bool,
}

pub fn run(words: &[OsString], input: &[u8], bytes_max: usize) -> io::Result<Filtered> {
    let (program, arguments) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let failed = |what: String| io::Error::other(format!("`{}` {what}", printable(program.as_bytes())));

    let mut input_file = in_memory(input)?;
    let mut child = start(Command::new(program).args(arguments), input_file.try_clone()?)
        .map_err(|why| failed(format!("cannot be started: {}", plain(&why))))?;

    let read = read_content(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?, bytes_max);
    if read.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    let output = read?;

    // The command shares the position of `input_file`, so its reads move that position. A command that opens
    // /dev/stdin, or maps its input, only changes the access time, which `in_memory` has set to the epoch.
    let has_read = input_file.stream_position()? > 0 || input_file.metadata()?.accessed()? != UNIX_EPOCH;
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(Filtered { output, has_read }),
        (Some(code), _) => Err(failed(format!("has failed with exit code {code}"))),
        (None, signal) => Err(failed(format!("was killed by signal {}", signal.unwrap_or_default()))),
    }
}

pub fn read_content(source: impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut content)?;
    check_size(content.len() as u64, bytes_max)?;
    Ok(content)
}

pub fn check_size(bytes: u64, bytes_max: usize) -> io::Result<()> {
    if bytes <= bytes_max as u64 {
        return Ok(());
    }
    // The advice names the next larger way to replace a file.
    let is_plain_update = bytes_max == STAGED_CONTENT_BYTES_MAX;
    let remedy = if is_plain_update { "--rename" } else { "the attribute replace-if" };
    let limit = size(bytes_max as u64);
    Err(io::Error::other(format!("its content is limited to {limit}; for a larger file, use {remedy}")))
}

/// A pipe would not do: a second thread would have to fill it, and would block if the command does not read all of its
/// input.
fn in_memory(input: &[u8]) -> io::Result<File> {
    let file = File::from(memfd_create("input", MemfdFlags::CLOEXEC)?);
    file.write_all_at(input, 0)?;
    file.set_times(FileTimes::new().set_accessed(UNIX_EPOCH))?;
    Ok(file)
}

fn start(command: &mut Command, input: File) -> io::Result<Child> {
    let end_with_parent = || Ok(set_parent_process_death_signal(Some(Signal::TERM))?);
    // SAFETY: the closure only makes a system call.
    unsafe { command.pre_exec(end_with_parent) };
    command.stdin(input).stdout(Stdio::piped()).spawn()
}
