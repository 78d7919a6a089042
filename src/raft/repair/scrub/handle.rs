//! What other tasks see of the scrub: they request passes, and read the status.

use super::findings::{is_list_full, is_needed};
use crate::parts::Parts;
use crate::repair::scrub_progress::ScrubProgress;
use keelfs_fs::LogIndex;
use keelfs_protocol::{Finding, ScrubStatus};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The most unrepaired entries that a pass remembers, so that it can drop their findings when their files are deleted.
/// Damage in further entries is reported until the next pass.
pub(super) const UNREPAIRED_MAX: usize = 10_000;

/// The requests are numbered from 1.
pub(super) struct PassRequest {
    pub(super) number: u64,
    pub(super) repair: bool,
}

pub(super) struct UnrepairedEntry {
    pub(super) index: u64,
    /// The text of its finding.
    pub(super) what: String,
}

#[derive(Clone, Default)]
pub(super) struct LostBodies {
    pub(super) count: u64,
    /// The findings of at most [`FINDINGS_MAX`](super::findings::FINDINGS_MAX) of these bodies.
    pub(super) findings: Vec<Finding>,
}

#[derive(Clone)]
pub struct ScrubHandle {
    /// The counts and findings of the current or last pass.
    pub(super) status: Arc<Mutex<ScrubStatus>>,
    /// The [known damage](super::known_damage), of at most [`FINDINGS_MAX`](super::findings::FINDINGS_MAX) bodies.
    pub(super) known: Arc<Mutex<BTreeMap<LogIndex, Finding>>>,
    /// The bodies that were known to be damaged before this start, and that the node has not verified again yet.
    pub(super) unverified: Arc<tokio::sync::Mutex<BTreeSet<LogIndex>>>,
    /// The entries that the current or last pass has left damaged, at most [`UNREPAIRED_MAX`]. Each of them counts once
    /// in `status.damaged`.
    pub(super) unrepaired: Arc<Mutex<Vec<UnrepairedEntry>>>,
    pub(super) lost: Arc<Mutex<LostBodies>>,
    pub(super) progress: Arc<Mutex<ScrubProgress>>,
    pub(super) last_request: Arc<Mutex<u64>>,
    pub(super) requests: mpsc::Sender<PassRequest>,
}

impl ScrubHandle {
    /// The status of the current or last pass, together with the lost bodies and the known damage.
    pub fn status(&self, parts: &Parts) -> ScrubStatus {
        self.forget_unneeded(parts);
        let mut status = self.status.lock().clone();
        let lost = self.lost.lock().clone();
        let mut known = self.known.lock();
        known.retain(|index, _| parts.needs_body(*index));

        for finding in lost.findings.iter().chain(known.values()) {
            let is_listed = status.findings.iter().any(|listed| listed.what == finding.what);
            if !is_listed && !is_list_full(&status) {
                status.findings.push(finding.clone());
            }
        }

        // `damaged` counts only the parts that the pass has reached. One body can be lost, known to be damaged, and
        // among the findings, so take the largest of these three counts, and not their sum.
        let unrepaired_findings = status.findings.iter().filter(|finding| !finding.mended).count();
        let unrepaired_at_least = lost.count.max(unrepaired_findings as u64).max(known.len() as u64);
        status.damaged = status.damaged.max(status.mended + unrepaired_at_least);
        status
    }

    /// A warning must end when the damaged files are deleted, and not only with the next pass.
    fn forget_unneeded(&self, parts: &Parts) {
        let mut status = self.status.lock();
        for unneeded in self.unrepaired.lock().extract_if(.., |entry| !is_needed(parts, entry.index)) {
            // The pass has counted this entry in `damaged` before it added the entry to `unrepaired`.
            status.damaged -= 1;
            status.findings.retain(|finding| finding.what != unneeded.what);
        }
    }

    /// When a pass last ended, in seconds since 1970. `None`: none has ended yet.
    pub fn ended_seconds(&self) -> Option<u64> {
        self.progress.lock().ended_seconds
    }

    /// Request a pass. Returns its number, which [`ScrubStatus::demand_done`] reaches when the pass is done. `None`:
    /// too many are waiting.
    pub fn request_pass(&self, repair: bool) -> Option<u64> {
        let mut last_request = self.last_request.lock();
        let number = *last_request + 1;
        self.requests.try_send(PassRequest { number, repair }).ok()?;
        *last_request = number;
        Some(number)
    }
}
