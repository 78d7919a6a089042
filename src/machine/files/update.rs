//! `keelfs update`, which changes a file with a filter. Each *attempt* reads the file, runs the command, and stores the
//! output by a compare-and-swap. After a conflict, the next attempt reads the new content, so no update is lost, and no
//! lock is needed.
//!
//! Only the last step of an attempt changes anything, and signals are blocked during that step. So if a signal ends
//! this process, keelfs has not changed the file.

use super::draft::{self, Draft};
use super::filter::Filtered;
use super::swap::Swap;
use super::{check_on_keelfs, directory_of, filter, is_outside_mounts, not_on_keelfs, open, version};
use crate::console::{shell_word, warn};
use crate::error::{Exit, ExitError, ExitResult};
use crate::lock::guard::mask_signals;
use crate::mounted_path::MountedPath;
use keelfs_base::limits::STAGED_CONTENT_BYTES_MAX;
use keelfs_base::text::{plain, printable};
use keelfs_base::timing::DEFAULT_TIMEOUT;
use keelfs_fs::LogIndex;
use rustix::fs::{Access, AtFlags, CWD, Mode, OFlags, StatVfsMountFlags, accessat, statvfs};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The pause grows with the number of attempts only up to this number.
const PAUSE_TRIES_MAX: u32 = 8;
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// If an attempt with a draft meets a conflict, all nodes have stored the draft in vain. To make that rarer, the limit
/// of the pause is raised by this multiple of the time that a draft takes.
const DRAFT_WEIGHT: u32 = 2;
/// Before the umask, as for a shell's `>`.
const NEW_MODE: u32 = 0o666;
const FILTER_ADVICE: &str = "The command must be a filter, which reads standard input and prints the new content, \
    such as `sed s/a/b/` or `sed d`. Many programs need `-` in place of the file's name, as in `ruff format -`";
const EDIT_ADVICE: &str =
    "If the command has edited the file itself, that edit stays; run such commands under `flock` instead";
const NO_INPUT_RESULT: &str =
    "is empty; a program such as jq prints nothing for an empty input, so give the file a first content, such as {}";

pub struct Update {
    pub path: PathBuf,
    pub command: Vec<OsString>,
    /// `None` keeps the expiry, and 0 removes it.
    pub ttl_ns: Option<u64>,
    /// A missing file counts as empty.
    pub may_create: bool,
    pub renames: bool,
    /// No attempt begins after this time.
    pub timeout: Duration,
    pub ignores_input: bool,
}

/// Only the first two variants lead to another attempt.
enum AttemptError {
    Conflict,
    /// The mount has no memory for a large content just now.
    NoMemory,
    /// The command has not acted as a filter.
    NoFilter(&'static str),
    /// keelfs has certainly not changed the file.
    Unchanged(io::Error),
    /// The update may or may not have been made.
    Unknown(io::Error),
}

impl From<io::Error> for AttemptError {
    fn from(why: io::Error) -> AttemptError {
        match why.raw_os_error() {
            // A mount reports another version of the file by `EBUSY`, and a removed or replaced file by `ESTALE`.
            Some(libc::EBUSY | libc::ESTALE) => AttemptError::Conflict,
            _ => AttemptError::Unchanged(why),
        }
    }
}

impl Update {
    /// Returns the number of attempts. If the file was or may have been changed, signals stay blocked afterwards, so
    /// that no signal ends the process before it has reported the outcome.
    pub fn run(&self) -> ExitResult<u32> {
        self.check_mount_answers()?;
        let began = Instant::now();
        let mut tries = 0_u32;
        // The longest time that any attempt has spent on a draft. The latest attempt may have met its conflict early.
        let mut draft_time = Duration::ZERO;
        loop {
            let attempt_began = Instant::now();
            tries = tries.saturating_add(1);
            let mut draft_began = None;
            let prepared = self.prepare(&mut draft_began);
            let (exit, why) = match prepared.and_then(|swap| self.swap_without_signals(swap)) {
                Ok(()) => return Ok(tries),
                Err(AttemptError::Conflict) => {
                    (Exit::VersionMismatch, format!("it has changed during each of {tries} tries"))
                }
                Err(AttemptError::NoMemory) => {
                    (Exit::Failed, "large updates of other programs use up the mount's memory".into())
                }
                Err(AttemptError::Unchanged(why)) => return Err(self.unchanged(&why)),
                Err(AttemptError::NoFilter(why)) => {
                    return Err(self.error(Exit::Failed, &format!("{why}. {FILTER_ADVICE}. {EDIT_ADVICE}")));
                }
                Err(AttemptError::Unknown(why)) => return Err(self.unknown(&why)),
            };

            let left = self.timeout.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Err(self.error(exit, &format!("{why}; try again, or raise --timeout")));
            }
            let attempt_time = attempt_began.elapsed();
            draft_time = draft_time.max(draft_began.as_ref().map_or(Duration::ZERO, Instant::elapsed));
            std::thread::sleep(random_pause(attempt_time, tries, draft_time).min(left));
        }
    }

    /// Without a majority, calls on the mount wait without a limit, and updates from cron would pile up. A short
    /// `timeout` is meant for conflicts, and must not fail an update during a failover.
    fn check_mount_answers(&self) -> ExitResult {
        match MountedPath::find(&self.path, self.timeout.max(DEFAULT_TIMEOUT)) {
            Err(why) if why.kind() == ErrorKind::TimedOut => {
                Err(self.error(Exit::Unavailable, "its mount does not answer; see `keelfs status`"))
            }
            _ => Ok(()),
        }
    }

    /// Does all of an attempt but its last step. Sets `draft_began` if the attempt begins to write a draft.
    fn prepare(&self, draft_began: &mut Option<Instant>) -> Result<Swap, AttemptError> {
        let file = match open(&self.path, File::options().read(true)) {
            Err(why) if why.kind() == ErrorKind::NotFound && self.may_create => return self.prepare_new(),
            opened => opened?,
        };
        if !file.metadata()?.is_file() {
            return Err(refused("it is not a regular file"));
        }
        check_on_keelfs(&file, &self.path)?;
        let expected = version(&file)?;
        self.check_writable()?;

        filter::check_size(file.metadata()?.len(), self.bytes_max())?;
        let old = filter::read_content(&file, self.bytes_max())?;
        // If the file has changed during the read, `old` may mix two versions, on which the command might fail.
        if version(&file)? != expected {
            return Err(AttemptError::Conflict);
        }

        let new = self.filter(&old)?;
        if self.renames {
            *draft_began = Some(Instant::now());
            return Ok(Swap::Rename(Draft::new(&self.path, &file, expected, self.ttl_ns, &new)?));
        }
        match Swap::of_existing(&file, LogIndex(expected), self.ttl_ns, &new) {
            // This `EBUSY` cannot mean a conflict, because only the last step compares the version.
            Err(why) if why.kind() == ErrorKind::ResourceBusy => Err(AttemptError::NoMemory),
            prepared => Ok(prepared?),
        }
    }

    /// Keeps the command from running in vain. Other errors are left to the swap, such as that for a file that has just
    /// been removed.
    fn check_writable(&self) -> io::Result<()> {
        match accessat(CWD, &self.path, Access::WRITE_OK, AtFlags::EACCESS).map_err(io::Error::from) {
            Err(why) if matches!(why.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied) => Err(why),
            _ => Ok(()),
        }
    }

    fn prepare_new(&self) -> Result<Swap, AttemptError> {
        if self.path.is_symlink() && !self.path.exists() {
            return Err(refused("it is a symbolic link to a missing file; name that file"));
        }
        // `file_name` ignores a trailing slash or dot.
        let text = self.path.as_os_str().as_bytes();
        let ends_in_name = self.path.file_name().is_some_and(|name| text.ends_with(name.as_bytes()));
        if !ends_in_name {
            return Err(refused("the path does not end in the name of a file"));
        }

        // The new file has no name until the last step, so that others never see it incomplete.
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let opened = rustix::fs::open(directory_of(&self.path), flags, Mode::from(NEW_MODE));
        let file = match opened.map_err(io::Error::from) {
            Err(why) if why.kind() == ErrorKind::Unsupported => return Err(not_on_keelfs(&self.path).into()),
            opened => File::from(opened?),
        };
        check_on_keelfs(&file, &self.path)?;

        let new = self.filter(b"")?;
        Ok(Swap::of_new(file, self.ttl_ns, &new)?)
    }

    fn bytes_max(&self) -> usize {
        if self.renames { draft::CONTENT_BYTES_MAX } else { STAGED_CONTENT_BYTES_MAX }
    }

    fn filter(&self, old: &[u8]) -> Result<Vec<u8>, AttemptError> {
        let Filtered { output, has_read } = filter::run(&self.command, old, self.bytes_max())?;
        if !has_read && output.is_empty() {
            return Err(AttemptError::NoFilter("the command has neither read nor printed anything"));
        }
        // `echo new` prints a content, but `ruff format FILE` only a message. Only the user can tell them apart.
        if !has_read && !self.ignores_input {
            return Err(AttemptError::NoFilter(
                "the command has not read its input; if its output is meant to be the content, add --ignore-input",
            ));
        }
        if output.is_empty() {
            let file = shell_word(&self.path);
            let result = if old.is_empty() { NO_INPUT_RESULT } else { "becomes empty" };
            warn(&format!("the command has printed nothing, so {file} {result}"));
        }
        Ok(output)
    }

    fn swap_without_signals(&self, swap: Swap) -> Result<(), AttemptError> {
        mask_signals(libc::SIG_BLOCK)?;
        let swapped = self.swap(swap);
        if !matches!(swapped, Ok(()) | Err(AttemptError::Unknown(_))) {
            mask_signals(libc::SIG_UNBLOCK)?;
        }
        swapped
    }

    fn swap(&self, mut swap: Swap) -> Result<(), AttemptError> {
        // The link does not touch the old file, so an error here never leaves the outcome unknown.
        if let Swap::Rename(draft) = &mut swap {
            draft.link()?;
        }
        let Err(why) = swap.make(&self.path) else {
            self.notify_watchers();
            return Ok(());
        };

        // Only the errors that are listed here prove that nothing has changed.
        Err(match why.raw_os_error() {
            // The file's path in `/proc/self/fd` or its directory is missing, so another attempt cannot help.
            Some(libc::ENOENT) if matches!(swap, Swap::Link { .. }) => AttemptError::Unchanged(why),
            Some(libc::EPERM) if matches!(swap, Swap::Rename(_)) => {
                refused("you may not replace it, or cannot see its owner or attributes; update it without --rename")
            }
            Some(libc::EBUSY | libc::ESTALE | libc::ENOENT | libc::EEXIST) => AttemptError::Conflict,
            Some(
                libc::EACCES
                | libc::EPERM
                | libc::EROFS
                | libc::ENOSPC
                | libc::EDQUOT
                | libc::EMLINK
                | libc::EOPNOTSUPP
                | libc::ETXTBSY,
            ) => AttemptError::Unchanged(why),
            _ => AttemptError::Unknown(why),
        })
    }

    /// Programs that watch a file with inotify expect `IN_CLOSE_WRITE` after a change of its content. But to the
    /// kernel, a swap only sets an attribute or a name.
    ///
    /// The exception is an executable file after a rename. Nobody could start that file while it is open for writing,
    /// and the rename has at least caused `IN_MOVED_TO`.
    fn notify_watchers(&self) {
        let is_not_executable = || self.path.metadata().is_ok_and(|file| file.mode() & 0o111 == 0);
        if !self.renames || is_not_executable() {
            _ = open(&self.path, File::options().write(true));
        }
    }

    fn unchanged(&self, why: &io::Error) -> ExitError {
        let (exit, why) = match why.raw_os_error() {
            Some(libc::ENOENT) if is_outside_mounts(&self.path) => {
                (Exit::NotFound, not_on_keelfs(&self.path).to_string())
            }
            Some(libc::ENOENT) if self.may_create => (Exit::NotFound, "its directory does not exist".into()),
            Some(libc::ENOENT) => (Exit::NotFound, "it does not exist; to create it, add --create".into()),
            Some(libc::EROFS) if self.is_read_only() => (Exit::Failed, "it is read-only".into()),
            // A mount without a majority refuses changes with `EROFS` too.
            Some(libc::EROFS | libc::ETIMEDOUT) => (
                Exit::Unavailable,
                "the mount reaches no majority, or its certificate is read-only; see `keelfs status`".into(),
            ),
            Some(libc::ETXTBSY) => (Exit::Failed, "it is a running program; add --rename".into()),
            Some(libc::EMLINK) => {
                (Exit::Failed, "it has several hard links, and an expiry would delete all of them".into())
            }
            Some(libc::EPERM) => (
                Exit::Failed,
                "it is not permitted, as with the mount option ro_attributes, or with --ttl for a file that you may not \
                 remove"
                    .into(),
            ),
            _ => (Exit::Failed, plain(why)),
        };
        // The message of `not_on_keelfs` may end in "did you mean PATH?".
        let ends_with_question = why.ends_with('?');
        self.error(exit, &if ends_with_question { why } else { format!("{why}; keelfs has changed nothing") })
    }

    fn is_read_only(&self) -> bool {
        let directory = directory_of(&self.path);
        let is_in_snapshot = |path: PathBuf| path.iter().any(|name| name == ".snapshots");
        statvfs(directory).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY))
            || self.path.canonicalize().or_else(|_| directory.canonicalize()).is_ok_and(is_in_snapshot)
    }

    fn unknown(&self, why: &io::Error) -> ExitError {
        let advice = "it is unknown whether the update was made, so read the file before you repeat it";
        self.error(Exit::Unavailable, &format!("{}; {advice}", plain(why)))
    }

    fn error(&self, exit: Exit, why: &str) -> ExitError {
        ExitError::new(exit, format!("cannot update {}: {why}", printable(self.path.as_os_str().as_bytes())))
    }
}

fn refused(why: &str) -> AttemptError {
    AttemptError::Unchanged(io::Error::other(why))
}

/// The pause is random, because competing updates that paused equally long would conflict again. It scales with the
/// duration of an attempt, which is about the same for the competitors.
fn random_pause(attempt_time: Duration, tries: u32, draft_time: Duration) -> Duration {
    let longest = (attempt_time * tries.min(PAUSE_TRIES_MAX) + draft_time * DRAFT_WEIGHT).min(PAUSE_MAX);
    let (random, ..) = uuid::Uuid::new_v4().as_fields();
    longest.mul_f64(f64::from(random) / f64::from(u32::MAX))
}
