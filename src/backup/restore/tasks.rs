//! The tasks of a restore that are in flight. Their number and their data are bounded.

use crate::client::{Error, ErrorKind};
use crate::proxy::Failure;
use crate::text::printable;
use std::collections::VecDeque;
use tokio_util::task::AbortOnDropHandle;

const TASKS_MAX: usize = 1024;
const BYTES_MAX: usize = 32 << 20;

/// Why a member cannot be restored.
pub struct Failed {
    /// In the archive.
    pub path: Vec<u8>,
    pub why: Error,
}

/// Tasks have numbers in the order of their start. A task may wait for earlier ones only. So the oldest one always
/// ends, and its failure is seen before the tasks that wait for it in vain. Dropping this cancels all of them.
#[derive(Default)]
pub struct Tasks {
    running: VecDeque<(AbortOnDropHandle<Result<(), Failed>>, usize)>,
    /// The number of the oldest one.
    first: u64,
    bytes: usize,
}

/// The end of a path, for a message. Whole paths would take memory with the square of a tree's depth.
pub fn shortened(path: &[u8]) -> Vec<u8> {
    const SHOWN_BYTES_MAX: usize = 300;
    match path.len().checked_sub(SHOWN_BYTES_MAX) {
        Some(start @ 1..) => [b"...", &path[start..]].concat(),
        _ => path.into(),
    }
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
    /// Start a task for the member at this path as soon as there is space for its bytes. Returns its number.
    pub async fn start(
        &mut self,
        path: Vec<u8>,
        bytes: usize,
        task: impl Future<Output = Result<(), Failure>> + Send + 'static,
    ) -> Result<u64, Failed> {
        let is_full = |tasks: &Tasks| tasks.running.len() >= TASKS_MAX || tasks.bytes + bytes > BYTES_MAX;
        while self.running.front().is_some_and(|(oldest, _)| oldest.is_finished() || is_full(self)) {
            self.wait_for(self.first).await?;
        }
        let path = shortened(&path);
        let task = async move { task.await.map_err(|failure| Failed { path, why: failure.into() }) };
        self.running.push_back((AbortOnDropHandle::new(tokio::spawn(task)), bytes));
        self.bytes += bytes;
        Ok(self.first + self.running.len() as u64 - 1)
    }

    /// Wait until this task and all earlier ones have ended.
    pub async fn wait_for(&mut self, number: u64) -> Result<(), Failed> {
        while self.first <= number
            && let Some((oldest, bytes)) = self.running.pop_front()
        {
            (self.first, self.bytes) = (self.first + 1, self.bytes - bytes);
            oldest.await.unwrap_or_else(|why| Err(Failed::because(b"", why.to_string())))?;
        }
        Ok(())
    }

    pub async fn wait_for_all(&mut self) -> Result<(), Failed> {
        self.wait_for(u64::MAX).await
    }
}
