//! `statfs(2)`: the numbers that `df` shows.

use crate::abi::errno::{CallKind, of_failure};
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Answer, Ino, Refusal, Space};
use keelfs_proxy::ask::{self, Ask, Within};
use keelfs_proxy::{Capacity, Failure};
use std::time::{Duration, Instant};

/// How long `statfs(2)` waits for a majority. This is longer than a read takes. It is short because `df` is often used
/// to examine a cluster that has failed.
const STATFS_TIME: Duration = Duration::from_secs(2);

impl Call {
    /// The capacity of the cluster's disks, the usage by all files, and what quotas leave at this inode.
    pub async fn capacity(&self, ino: Ino) -> Result<(Capacity, Space), Errno> {
        let query_error = |failure| of_failure(&failure, CallKind::Query);
        // `.snapshots` and the inodes in it have made-up numbers, their *aliases*. For these, report the quotas of the
        // directory whose `.snapshots` was `entered`.
        let ino = self.handles().alias(ino).map_or(ino, |alias| alias.entered);
        let space = match self.usage(ask::space(ino)).await {
            // Nodes of earlier releases have no quotas. Ask only for the usage, and report no limit of bytes or files.
            Err(Failure::Refused(Refusal::Unsupported)) => {
                self.usage(ask::usage()).await.map(|usage| Space { usage, bytes: None, files: None })
            }
            answered => answered,
        };
        let space = space.map_err(query_error)?;
        let capacity = self.proxy().capacity(self.deadline).await.map_err(query_error)?;
        Ok((capacity, space))
    }

    /// Run either of the two queries that report the usage. If no answer that is certainly current arrives within
    /// [`STATFS_TIME`], `peek` lets the connected node answer from its own state, which may be stale. So `df` still
    /// works on a cluster that has failed.
    async fn usage<T: Within<Answer>>(&self, Ask { query, .. }: Ask<T>) -> Result<T, Failure> {
        let soon = self.deadline.min(Instant::now() + STATFS_TIME);
        ask::typed(match self.proxy().query(query.clone(), soon).await {
            Err(Failure::NoMajority | Failure::Backlog) => self.proxy().peek(query, self.deadline).await?,
            answered => answered?,
        })
    }
}
