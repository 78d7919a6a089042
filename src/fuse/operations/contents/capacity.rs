//! `statfs(2)`: the numbers that `df` shows.

use crate::abi::errno::{CallKind, of_failure};
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Ino, Space};
use keelfs_proxy::{Capacity, Failure, ask};
use std::time::{Duration, Instant};

/// How long `statfs(2)` waits for a majority. This is longer than a read takes. It is short because `df` is often used
/// to examine a cluster that has failed.
const STATFS_TIME: Duration = Duration::from_secs(2);

impl Call {
    /// The capacity of the cluster's disks, the usage by all files, and what quotas leave at this inode.
    pub async fn capacity(&self, ino: Ino) -> Result<(Capacity, Space), Errno> {
        let query_error = |failure| of_failure(&failure, CallKind::Query);
        // In `.snapshots`, report the quotas of the directory whose `.snapshots` was entered.
        let ino = self.handles().alias(ino).map_or(ino, |alias| alias.entered);
        let space = self.space(ino).await.map_err(query_error)?;
        let capacity = self.proxy().capacity(self.deadline).await.map_err(query_error)?;
        Ok((capacity, space))
    }

    /// After [`STATFS_TIME`], the connected node answers from its own state, which may be stale.
    async fn space(&self, ino: Ino) -> Result<Space, Failure> {
        let query = ask::space(ino).query;
        let soon = self.deadline.min(Instant::now() + STATFS_TIME);
        ask::typed(match self.proxy().query(query.clone(), soon).await {
            Err(Failure::NoMajority | Failure::Backlog) => self.proxy().peek(query, self.deadline).await?,
            answered => answered?,
        })
    }
}
