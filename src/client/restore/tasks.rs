//! The tasks of a restore that are in flight.
//!
//! Each command waits for a round of Raft, so restoring one file after the other would be slow. Instead, each member
//! gets tasks of its own, and many tasks run at a time. Their number and the total of their data are bounded, so that a
//! large archive is not read into memory.

use crate::{Error, ErrorKind};
use keelfs_base::text::printable;
use keelfs_proxy::Failure;
use std::collections::VecDeque;
use tokio_util::task::AbortOnDropHandle;

const TASKS_MAX: usize = 1024;
const BYTES_MAX: usize = 32 << 20;

/// Why a member cannot be restored.
pub struct Failed {
    /// The path of the member in the archive.
    pub path: Vec<u8>,
    pub why: Error,
}

/// The tasks have numbers in the order of their start. Dropping this cancels all of them.
///
/// A task may wait for an earlier one, but never for a later one. So the oldest task always ends. If a task fails,
/// those that depend on it wait forever. That blocks nobody, because results are collected oldest first.
#[derive(Default)]
pub struct Tasks {
    /// Oldest first.
    running: VecDeque<Task>,
    /// The number of the oldest task in `running`. The others follow without gaps.
    first: u64,
    /// The size of the data that the running tasks hold together.
    bytes: usize,
}

struct Task {
    handle: AbortOnDropHandle<Result<(), Failed>>,
    bytes: usize,
}

/// The end of a path, for an error message. A restore keeps a path for each directory, so with whole paths its memory
/// would grow with the square of a tree's depth.
pub fn shortened(path: &[u8]) -> Vec<u8> {
    const SHOWN_BYTES_MAX: usize = 300;
    let cut_bytes = path.len().saturating_sub(SHOWN_BYTES_MAX);
    if cut_bytes == 0 { path.into() } else { [b"...", &path[cut_bytes..]].concat() }
}

impl Failed {
    pub fn because(path: &[u8], why: impl Into<String>) -> Failed {
        Failed { path: shortened(path), why: Error::other(why) }
    }

    pub fn link(path: &[u8], to: &[u8]) -> Failed {
        Failed::because(path, format!("it is a link to {}, and no such file comes before it", to.escape_ascii()))
    }

    pub fn in_archive(self, archive: &str) -> Error {
        let why = match self.why.kind() {
            ErrorKind::Unsupported => self.why.and("if some nodes run an earlier release, upgrade them first"),
            _ => self.why,
        };
        why.during("restore", &format_args!("{archive}: ./{}", printable(&self.path)))
    }
}

impl Tasks {
    /// Start a task that holds so many `bytes` of data, as soon as the limits allow it, and return its number. `path`
    /// is for errors. Fails if an earlier task has failed.
    pub async fn start(
        &mut self,
        path: Vec<u8>,
        bytes: usize,
        task: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) -> Result<u64, Failed> {
        // A task that alone exceeds `BYTES_MAX` starts when no other task is left.
        while let Some(oldest) = self.running.front() {
            let is_full = self.running.len() >= TASKS_MAX || self.bytes + bytes > BYTES_MAX;
            if !oldest.handle.is_finished() && !is_full {
                break;
            }
            self.wait_for(self.first).await?;
        }

        let path = shortened(&path);
        let task = async move { task.await.map_err(|failure| Failed { path, why: failure.into() }) };
        self.running.push_back(Task { handle: AbortOnDropHandle::new(tokio::spawn(task)), bytes });
        self.bytes += bytes;
        Ok(self.first + self.running.len() as u64 - 1)
    }

    pub async fn start_without_data(
        &mut self,
        path: Vec<u8>,
        task: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) -> Result<u64, Failed> {
        self.start(path, 0, task).await
    }

    /// Wait until the task with this number and all earlier ones have ended. Returns the first failure among them.
    pub async fn wait_for(&mut self, number: u64) -> Result<(), Failed> {
        while self.first <= number {
            let Some(oldest) = self.running.pop_front() else { break };
            self.first += 1;
            self.bytes -= oldest.bytes;
            match oldest.handle.await {
                Ok(result) => result?,
                // The task has panicked or was cancelled, and its path is lost.
                Err(why) => return Err(Failed::because(b"", why.to_string())),
            }
        }
        Ok(())
    }

    pub async fn wait_for_all(&mut self) -> Result<(), Failed> {
        self.wait_for(u64::MAX).await
    }
}

/// Run a read in a task of its own.
///
/// The callers keep their reads ahead in a buffered stream, which polls its futures only while the caller waits for the
/// next item. Without tasks, these reads would stand still while a large file is written, and would time out. They
/// would also keep their places among a connection's requests in flight, for which the reads of the large file would
/// wait.
pub async fn in_task<T: Send + 'static>(read: impl Future<Output = T> + Send + 'static) -> T {
    AbortOnDropHandle::new(tokio::spawn(read)).await.expect("a read does not panic")
}
