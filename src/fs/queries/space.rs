//! How much space is used, and how much quotas leave: for `statfs(2)`, for the list of all quotas, and for metrics.

use crate::state::State;
use crate::state::derived::Branch;
use crate::state::totals::Total;
use crate::{Allowance, Ino, Quota, QuotaUse, Refusal, Space, Usage};
use keelfs_base::limits::QUOTAS_ANSWER_MAX;

impl State {
    pub(crate) fn usage(&self) -> Usage {
        Usage { inodes: self.inodes.len() as u64, bytes: self.derived.allocated }
    }

    /// The number of extents in the current tree, without those that only snapshots have.
    pub fn extent_count(&self) -> u64 {
        self.extents.len() as u64
    }

    /// Of all quotas at and above the inode, the one that leaves the least counts, separately for bytes and for files.
    pub(crate) fn space(&self, ino: Ino) -> Result<Space, Refusal> {
        let _must_exist = self.inode(ino)?;
        let with_total = |directory: Ino| Some((*self.quotas.get(&directory)?, self.derived.total(directory)));
        let quotas: Vec<(Quota, Total)> = self.derived.upwards(ino).filter_map(with_total).collect();
        let bytes = quotas.iter().filter_map(|(quota, used)| Some(allowance(quota.bytes?, used.bytes)));
        let files = quotas.iter().filter_map(|(quota, used)| Some(allowance(quota.files?, used.files)));
        let available = |allowance: &Allowance| allowance.available;
        Ok(Space { usage: self.usage(), bytes: bytes.min_by_key(available), files: files.min_by_key(available) })
    }

    pub(super) fn quotas_below(&self, top: Ino, after: Ino, limit: u32) -> Result<Vec<QuotaUse>, Refusal> {
        let _must_exist = self.inode(top)?;
        let limit = QUOTAS_ANSWER_MAX.min(limit as usize);
        let later = self.quotas.range(Ino(after.0.saturating_add(1))..);
        let below_top = Branch::new(&self.derived, top);
        let found = later.filter(|(ino, _)| below_top.contains(**ino));
        Ok(found.take(limit).map(|(ino, quota)| self.quota_use(*ino, *quota)).collect())
    }

    /// For each quota, the share of it that is used: of the bytes or of the files, whichever is larger. In thousandths.
    pub fn quota_shares(&self) -> impl Iterator<Item = u64> + '_ {
        // A removed directory keeps its quota while it is an orphan.
        let existing = self.quotas.iter().filter(|(ino, _)| self.linked_directory(**ino).is_ok());
        existing.map(move |(ino, quota)| {
            let used = self.derived.total(*ino);
            let of_bytes = thousandths(used.bytes, quota.bytes).unwrap_or(0);
            let of_files = thousandths(used.files, quota.files).unwrap_or(0);
            of_bytes.max(of_files)
        })
    }

    fn quota_use(&self, ino: Ino, quota: Quota) -> QuotaUse {
        let Total { files, bytes } = self.derived.total(ino);
        QuotaUse { ino, path: self.path_of(ino).into(), quota, bytes, files }
    }
}

/// `None` if there is no limit, or the limit is 0.
fn thousandths(used: u64, limit: Option<u64>) -> Option<u64> {
    let share = u128::from(used).saturating_mul(1000).checked_div(limit?.into())?;
    Some(u64::try_from(share).unwrap_or(u64::MAX))
}

fn allowance(limit: u64, used: u64) -> Allowance {
    Allowance { limit, available: limit.saturating_sub(used) }
}
