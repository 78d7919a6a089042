//! What is known about each node. All problems are derived from these reports, and `keelfs status` prints them as JSON.
//!
//! A node's status message cannot get new fields, because all releases must decode it. So [`NodeReport::with_metrics`]
//! takes all newer facts from the node's metrics. The module `gather` adds what needs further requests, or what only
//! the leader knows.

use super::backups::BackupsReport;
use super::catching_up;
use super::clock_offset::ClockOffset;
use super::incidents::IncidentReport;
use super::losses::LossReport;
use super::readers::ReadersReport;
use super::series::{self, reason, value};
use super::snapshots::SnapshotsReport;
use super::witnesses::WitnessReport;
use crate::names;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_proxy::NodeStatus;
use keelfs_raft::{CatchUp, Comparison, ScrubStatus};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

pub type KeysReport = keelfs_net::keys::Summary;

/// A smaller lag may last only for a moment.
const LAG_ENTRIES: u64 = 5000;
/// How long a node may be down for a reboot of its machine.
const REBOOT_SECONDS_MAX: u64 = 10 * 60;

/// Fields that the node did not report are null.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeReport {
    pub id: NodeId,
    /// 0.0.0.0:0 if the name of the machine does not resolve.
    pub address: SocketAddr,
    /// The address as the members know it: with the name of the machine, if the node has joined with one.
    pub host: String,
    pub pid: Option<u32>,
    /// `leader`, `follower`, `candidate`, `learner`, …; `down`: no response; `deposed`: has not noticed its successor.
    pub role: String,
    /// `None`: it is a data node, or a scoped certificate hides its kind from us.
    pub witness: Option<WitnessReport>,
    pub term: Option<u64>,
    pub leader: Option<NodeId>,
    pub last_log: Option<u64>,
    pub applied: Option<u64>,
    /// Number of entries in the leader's log that this node does not have.
    pub lag: Option<u64>,
    /// Whether the node responds to the leader, and is neither full nor behind. `None`: no leader has reported that.
    pub ready: Option<bool>,
    /// The node's progress, while it lacks much data.
    pub catch_up: Option<CatchUp>,
    /// Number of the node's last start.
    pub incarnation: Option<u64>,
    /// How often in a row the node has ended without being stopped; 0 after it has run for an hour.
    pub crashes: Option<u64>,
    /// The hash of the state at `applied`.
    pub state_hash: Option<String>,
    /// Index of the newest Raft snapshot.
    pub snapshot: Option<u64>,
    pub purged: Option<u64>,
    pub log_bytes: Option<u64>,
    /// The data of all files, and the number of their extents.
    pub file_bytes: Option<u64>,
    pub extents: Option<u64>,
    pub compared: Option<Comparison>,
    pub scrub: Option<ScrubStatus>,
    /// When a pass of the scrub last ended, since 1970.
    pub scrub_ended_seconds: Option<u64>,
    /// How much the node can store until only its reserve is left, in bytes.
    pub free_bytes: Option<u64>,
    /// Whether only the reserve is left.
    pub storage_full: Option<bool>,
    /// The size of the file system, which other programs may use too.
    pub disk_bytes: Option<u64>,
    pub disk_hangs: bool,
    /// The file that the node would lack at its next start.
    pub data_missing: Option<String>,
    /// Why the node could not read or create a file.
    pub disk_unusable: Option<String>,
    pub shutting_down: bool,
    pub sessions: Option<u64>,
    pub fullest_quota_permille: Option<u64>,
    /// The node has sent its status, but not its metrics, so most of its problems are unknown.
    pub lacks_metrics: bool,
    pub version: Option<String>,
    /// The mount point of `keelfs serve --mount`.
    pub mount: Option<PathBuf>,
    pub mount_failure: Option<String>,
    /// Why there is no response.
    pub error: Option<String>,
    /// If the node does not respond: for how long it is known to have been down.
    pub down_seconds: Option<u64>,
    /// For each other member, for how long large messages of this node have not reached it. 0: they do.
    pub link_down_seconds: BTreeMap<NodeId, u64>,
    pub far_readers: ReadersReport,
    /// The format of the state, and the newest one that the node supports.
    pub format: Option<u32>,
    pub format_supported: Option<u32>,
    /// `None` also if the node's release does not know holds.
    pub format_held: Option<bool>,
    /// Which certificates the node accepts.
    pub keys: Option<KeysReport>,
    pub keys_expiry_seconds: Option<u64>,
    /// The earliest expiry of a certificate that an invitation has issued and that is in use, in seconds since 1970.
    pub invited_expiry_seconds: Option<u64>,
    pub tree_snapshots: Option<SnapshotsReport>,
    pub backups: Option<BackupsReport>,
    pub clock: Option<ClockOffset>,
    /// Oldest first.
    pub losses: Vec<LossReport>,
    /// Oldest first.
    pub incidents: Vec<IncidentReport>,
}

impl NodeReport {
    /// The name of the node's machine, if the node has joined with one.
    pub fn name(&self) -> Option<String> {
        match self.host.parse().ok()? {
            NodeAddress::At(_) => None,
            named => Some(named.short()),
        }
    }

    /// `node 3 (keel3)`
    pub fn label(&self) -> String {
        match self.name() {
            Some(name) => format!("node {} ({name})", self.id),
            None => format!("node {}", self.id),
        }
    }

    /// `follower`, or `follower (witness)`
    pub fn role_and_kind(&self) -> String {
        if self.witness.is_some() { format!("{} (witness)", self.role) } else { self.role.clone() }
    }

    /// `Err`: why the node has not responded.
    pub fn of(id: NodeId, address: SocketAddr, response: Result<NodeStatus, String>) -> NodeReport {
        let (status, error) = match response {
            Ok(status) if status.node != id => (None, Some(format!("node {} responds there", status.node))),
            Ok(status) => (Some(status), None),
            Err(why) => (None, Some(why)),
        };
        // For a client with a scoped certificate, the node zeroes many fields of its status, among them `pid`. The
        // report must have `None` for them instead of a false zero.
        let complete = status.as_ref().filter(|status| status.pid != 0);
        let complete_replica = complete.map(|status| &status.replica);
        // For the fields that every client gets, such as the role.
        let replica = status.as_ref().map(|status| &status.replica);
        NodeReport {
            id,
            address,
            host: address.to_string(),
            pid: complete.map(|status| status.pid),
            role: replica.map_or("down", |r| &r.role).to_lowercase(),
            term: replica.map(|r| r.term),
            leader: replica.and_then(|r| r.leader),
            last_log: complete_replica.map(|r| r.last_log),
            applied: complete_replica.map(|r| r.applied),
            witness: None,
            lag: None,
            ready: None,
            file_bytes: None,
            extents: None,
            catch_up: None,
            incarnation: complete.map(|status| status.incarnation),
            state_hash: complete_replica.map(|r| r.state_hash.clone()),
            snapshot: complete_replica.map(|r| r.snapshot),
            purged: complete_replica.map(|r| r.purged),
            log_bytes: complete_replica.map(|r| r.log_bytes),
            compared: complete_replica.map(|r| r.compared.clone()),
            scrub: complete_replica.map(|r| r.scrub.clone()),
            free_bytes: replica.map(|r| r.free_bytes),
            storage_full: replica.map(|r| r.storage_full),
            disk_bytes: None,
            disk_hangs: false,
            crashes: None,
            data_missing: None,
            disk_unusable: None,
            shutting_down: false,
            sessions: None,
            fullest_quota_permille: None,
            lacks_metrics: false,
            version: status.as_ref().map(|status| status.version.clone()),
            mount: status.as_ref().and_then(|status| status.mounts.first()).map(PathBuf::from),
            mount_failure: None,
            error,
            scrub_ended_seconds: None,
            down_seconds: None,
            link_down_seconds: BTreeMap::new(),
            far_readers: ReadersReport::default(),
            format: None,
            format_supported: None,
            format_held: None,
            keys: None,
            keys_expiry_seconds: None,
            invited_expiry_seconds: None,
            tree_snapshots: None,
            backups: None,
            clock: None,
            losses: Vec::new(),
            incidents: Vec::new(),
        }
    }

    pub fn with_metrics(self, metrics: &str) -> NodeReport {
        let number = |name| series::number(metrics, name);
        let format = |name| number(name).map(|format| format as u32);
        NodeReport {
            mount_failure: reason(metrics, names::MOUNT_DOWN),
            crashes: number(names::CRASHES),
            data_missing: reason(metrics, names::DATA_MISSING),
            disk_unusable: reason(metrics, names::DISK_UNUSABLE),
            format: format(names::STATE_FORMAT),
            format_supported: format(names::STATE_FORMAT_SUPPORTED),
            format_held: number(names::STATE_FORMAT_HELD).map(|held| held == 1),
            link_down_seconds: series::by_member(metrics, names::LINK_DOWN_SECONDS),
            far_readers: ReadersReport::parse(metrics),
            keys: keys_report(metrics),
            witness: WitnessReport::parse(metrics),
            keys_expiry_seconds: number(names::KEYS_EXPIRY_TIMESTAMP_SECONDS),
            invited_expiry_seconds: number(names::KEYS_INVITED_EXPIRY_TIMESTAMP_SECONDS),
            file_bytes: number(names::FILE_BYTES),
            disk_bytes: number(names::DISK_SIZE_BYTES),
            disk_hangs: number(names::DISK_HANGS) == Some(1),
            sessions: number(names::SESSIONS),
            fullest_quota_permille: value(metrics, names::QUOTA_FULLEST_RATIO).map(|used| (used * 1e3).round() as u64),
            extents: number(names::EXTENTS),
            catch_up: catching_up::parse(metrics, self.id),
            // The metric is 0 if no pass has ended yet.
            scrub_ended_seconds: number(names::SCRUB_ENDED_TIMESTAMP_SECONDS).filter(|time| *time > 0),
            tree_snapshots: SnapshotsReport::parse(metrics),
            backups: BackupsReport::parse(metrics),
            ..self
        }
    }

    pub fn progress(&self) -> Option<String> {
        self.catch_up.as_ref().map(catching_up::describe)
    }

    /// This includes every node that the leader reports as not [ready](Self::ready), even if the cause is a full disk
    /// or a lost connection.
    pub fn is_behind(&self) -> bool {
        let lacks_many_entries = self.lag.is_some_and(|lag| lag >= LAG_ENTRIES);
        self.ready == Some(false) || self.catch_up.is_some() || lacks_many_entries
    }

    pub fn responds(&self) -> bool {
        self.error.is_none()
    }

    pub(super) fn may_be_rebooting(&self) -> bool {
        self.down_seconds.is_some_and(|seconds| seconds < REBOOT_SECONDS_MAX)
    }

    /// Such a node may report a full disk too, but deleting files would not help.
    pub fn has_storage_fault(&self) -> bool {
        self.data_missing.is_some() || self.disk_unusable.is_some()
    }
}

/// `None`: the node has no certificate.
fn keys_report(metrics: &str) -> Option<KeysReport> {
    let number = |name| series::number(metrics, name);
    Some(KeysReport {
        authorities: number(names::KEYS_AUTHORITIES)?,
        authorities_hash: number(names::KEYS_AUTHORITIES_HASH)?,
        revoked: number(names::KEYS_REVOKED)?,
        revoked_hash: number(names::KEYS_REVOKED_HASH)?,
        reload_failed: number(names::KEYS_RELOAD_FAILED)? > 0,
    })
}

pub fn with_lags(mut reports: Vec<NodeReport>) -> Vec<NodeReport> {
    let leader = leader(&reports);
    let end = reports.iter().find(|report| Some(report.id) == leader).and_then(|report| report.last_log);
    for report in &mut reports {
        report.lag = end.zip(report.last_log).map(|(end, own)| end.saturating_sub(own));
    }
    reports
}

pub fn leader(reports: &[NodeReport]) -> Option<NodeId> {
    let leaders = reports.iter().filter(|report| report.role == "leader");
    leaders.max_by_key(|report| report.term).map(|report| report.id)
}

/// Each node reports facts about the whole tree, and may be behind. So the field `part` is taken from the node that has
/// applied the most entries.
pub fn newest<T>(reports: &[NodeReport], part: fn(&NodeReport) -> &Option<T>) -> Option<&T> {
    let known = reports.iter().filter(|report| part(report).is_some());
    part(known.max_by_key(|report| report.applied)?).as_ref()
}
