//! The metrics of a node.

use super::storage::StorageFault;
use super::text::{Writer, text};
use super::{backups, network, own_mount, process, snapshots, upkeep};
use crate::intent::Intent;
use crate::{label, names};
use keelfs_base::telemetry::timings::Timings;
use keelfs_base::timing::LEADERLESS_TIME;
use keelfs_fs::{Answer, FORMAT, Query, State, Usage};
use keelfs_net::Keys;
use keelfs_net::keys::Summary;
use keelfs_proxy::NodeStatus;
use keelfs_raft::{Gauges, Replica, ReplicaStatus, compute, is_format_held};
use keelfs_server::Traffic;
use std::collections::BTreeSet;
use std::fmt::Result;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;

type StorageCheck = dyn Fn() -> std::result::Result<(), StorageFault> + Send + Sync;

/// The sources of a node's metrics. Clones share these sources.
#[derive(Clone)]
pub struct NodeMetrics {
    status: Arc<dyn Fn() -> NodeStatus + Send + Sync>,
    replica: Replica,
    requests: Arc<Timings>,
    leader_changes: Arc<AtomicU64>,
    traffic: Arc<Traffic>,
    keys: Option<Keys>,
    data_directory: PathBuf,
    check_storage: Arc<StorageCheck>,
    crashes: Arc<dyn Fn() -> u64 + Send + Sync>,
    snapshot_sizes: Arc<snapshots::Sizes>,
}

impl NodeMetrics {
    pub fn new(
        status: Arc<dyn Fn() -> NodeStatus + Send + Sync>,
        replica: Replica,
        requests: Arc<Timings>,
    ) -> NodeMetrics {
        NodeMetrics {
            status,
            replica,
            requests,
            leader_changes: Arc::default(),
            traffic: Arc::default(),
            keys: None,
            data_directory: PathBuf::new(),
            check_storage: Arc::new(|| Ok(())),
            crashes: Arc::new(|| 0),
            snapshot_sizes: Arc::default(),
        }
    }

    pub fn with(self, traffic: Arc<Traffic>, keys: Option<Keys>) -> NodeMetrics {
        NodeMetrics { traffic, keys, ..self }
    }

    /// `check` may wait for the disk.
    pub fn with_disk(
        self,
        data_directory: PathBuf,
        check: impl Fn() -> std::result::Result<(), StorageFault> + Send + Sync + 'static,
    ) -> NodeMetrics {
        NodeMetrics { data_directory, check_storage: Arc::new(check), ..self }
    }

    pub fn with_crashes(self, crashes: impl Fn() -> u64 + Send + Sync + 'static) -> NodeMetrics {
        NodeMetrics { crashes: Arc::new(crashes), ..self }
    }

    /// A time without a leader is no change if the same leader returns.
    pub async fn count_leaders(self, stop: CancellationToken) {
        let mut changes = self.replica.leader();
        let mut last_leader = None;
        while let Some(Ok(())) = stop.run_until_cancelled(changes.changed()).await {
            let leader = *changes.borrow_and_update();
            if leader.is_some() && leader != last_leader {
                self.leader_changes.fetch_add(1, Relaxed);
                last_leader = leader;
            }
        }
    }

    pub fn text(&self) -> String {
        let node = self.clone();
        text(move |writer| node.write(writer))
    }

    fn write(&self, writer: &mut Writer) -> Result {
        let status = (self.status)();
        let gauges = self.replica.gauges();
        let state = self.replica.state();

        process::write(writer)?;
        identity(writer, &status)?;
        let help = "How often in a row this node has ended without being stopped; 0 after an hour of running";
        writer.gauge(names::CRASHES, help, (self.crashes)())?;
        let log_end_at_start = self.replica.node_start().log_end;
        // Heartbeats must continue if this takes long.
        compute(|| own_mount::write(writer, &state, log_end_at_start))?;
        raft(writer, &status, self)?;
        members(writer, &self.replica, &gauges)?;
        network::write(writer, &self.replica)?;
        formats(writer, &state)?;
        keys(writer, self.keys.as_ref().map(Keys::summary))?;
        key_expiry(writer, self.keys.as_ref())?;
        quotas(writer, &state)?;
        backups::write(writer, &state)?;
        snapshots::write(writer, &self.replica, &self.snapshot_sizes)?;
        traffic(writer, &self.traffic)?;
        storage(writer, &status.replica, &gauges)?;
        disk(writer, self)?;
        scrub(writer, &status.replica)?;
        upkeep::write(writer, &self.replica)?;
        write_behind(writer, &state)?;
        programs(writer, &state)?;
        clients(writer, &state, &gauges)?;
        files(writer, &state)?;
        writer.histograms(
            names::REQUEST_DURATION_SECONDS,
            "Time to answer a request of a client or another node, by its type",
            label::TYPE,
            self.requests.histograms().map(|(name, histogram)| (snake_case(name), histogram)),
        )
    }
}

fn identity(writer: &mut Writer, status: &NodeStatus) -> Result {
    let cluster = status.cluster.to_string();
    let node = status.node.to_string();
    writer.info("keelfs_node", "The node and its cluster", &[("cluster", &cluster), ("node", &node)])
}

fn formats(writer: &mut Writer, state: &State) -> Result {
    let help = "The format of the state, which decides the features";
    writer.gauge(names::STATE_FORMAT, help, u64::from(state.format()))?;
    writer.gauge(
        names::STATE_FORMAT_HELD,
        "1 while the format is held, and does not rise",
        u64::from(is_format_held(state)),
    )?;
    writer.gauge(names::STATE_FORMAT_SUPPORTED, "The newest format that this node supports", u64::from(FORMAT))
}

fn traffic(writer: &mut Writer, Traffic { written, read }: &Traffic) -> Result {
    let help = "Data of files that clients have sent to this node";
    writer.counter(names::WRITTEN_BYTES, help, written.load(Relaxed) as f64)?;
    let help = "Data of files that clients have got from this node";
    writer.counter(names::READ_BYTES, help, read.load(Relaxed) as f64)
}

fn raft(writer: &mut Writer, status: &NodeStatus, metrics: &NodeMetrics) -> Result {
    let replica = &status.replica;
    let leads = replica.leader == Some(status.node);
    // `replica.leader` may name a leader that is out of reach by now.
    let has_leader = metrics.replica.hears_leader(LEADERLESS_TIME);
    let help = "1 if a leader with a majority is within reach of this node, so that it can serve";
    writer.gauge("keelfs_raft_has_leader", help, u64::from(has_leader))?;
    writer.gauge(
        "keelfs_raft_leader",
        "The id of the leader that this node knows; 0: none",
        replica.leader.unwrap_or(0),
    )?;
    writer.gauge("keelfs_raft_is_leader", "1 if this node leads", u64::from(leads))?;
    writer.gauge("keelfs_raft_term", "The current term; each election begins a new one", replica.term)?;
    writer.counter(
        "keelfs_raft_leader_changes",
        "New leaders that this node has seen since it started",
        metrics.leader_changes.load(Relaxed) as f64,
    )?;
    writer.gauge("keelfs_raft_last_index", "The last entry in the log of this node", replica.last_log)?;
    writer.gauge("keelfs_raft_applied_index", "The last entry that this node has applied", replica.applied)?;
    let differing = replica.compared.differ.len() as u64;
    writer.gauge("keelfs_differing_nodes", "Nodes whose state differed in the last comparison", differing)
}

/// Every node knows which members shut down. Only the leader knows the rest, so on other nodes those metrics have no
/// values.
fn members(writer: &mut Writer, replica: &Replica, gauges: &Gauges) -> Result {
    let roster = replica.roster();
    let ready = replica.ready_members();
    let stopping: BTreeSet<_> =
        replica.state().session_labels().filter_map(|label| Intent::parse(label)?.node()).collect();
    let members = roster.nodes.keys().map(|node| (node, u64::from(stopping.contains(node))));
    writer.gauges(names::MEMBER_SHUTTING_DOWN, "1 while the member's machine shuts down", label::MEMBER, members)?;

    let voters: Vec<_> = roster.nodes.iter().filter(|(_, entry)| entry.voter).map(|(node, _)| node).collect();
    let majority = voters.len() / 2 + 1;
    let staying = voters.iter().filter(|node| !stopping.contains(node));
    let ready_voters = ready.as_ref().map(|ready| staying.filter(|node| ready.contains(node)).count());
    let may_fail = ready_voters.map(|count| count.saturating_sub(majority) as u64);
    let help = "Further nodes that may fail before the majority is lost; only ready voters count";
    writer.gauge_if_known("keelfs_nodes_may_fail", help, may_fail)?;

    let readiness = roster.nodes.keys().filter_map(|node| Some((node, u64::from(ready.as_ref()?.contains(node)))));
    let help = "1 if the member responds, and is neither full nor behind";
    writer.gauges(names::MEMBER_READY, help, label::MEMBER, readiness)?;
    let responds = roster.nodes.iter().filter_map(|(node, entry)| Some((node, u64::from(entry.answers?))));
    writer.gauges("keelfs_member_responds", "1 if the member has responded recently", label::MEMBER, responds)?;
    let silences = gauges.silences.iter().map(|(node, silence)| (node, silence.as_secs()));
    writer.gauges(
        names::MEMBER_SILENT_SECONDS,
        "Time since the member has responded to this leader",
        label::MEMBER,
        silences,
    )?;
    let lag = roster.nodes.iter().filter_map(|(node, entry)| Some((node, entry.lag?)));
    writer.gauges("keelfs_member_lag_entries", "Entries that the member is not known to have", label::MEMBER, lag)
}

fn keys(writer: &mut Writer, summary: Option<Summary>) -> Result {
    let mut gauge = |name, help, value: fn(Summary) -> u64| writer.gauge_if_known(name, help, summary.map(value));
    gauge(names::KEYS_AUTHORITIES, "CAs that this node trusts", |keys| keys.authorities)?;
    gauge(names::KEYS_AUTHORITIES_HASH, "A hash of them; the same on all nodes", |keys| keys.authorities_hash)?;
    gauge(names::KEYS_REVOKED, "Revoked certificates that this node knows", |keys| keys.revoked)?;
    gauge(names::KEYS_REVOKED_HASH, "A hash of them; the same on all nodes", |keys| keys.revoked_hash)?;
    gauge(names::KEYS_RELOAD_FAILED, "1 if the last reload has refused the files", |keys| keys.reload_failed.into())
}

fn key_expiry(writer: &mut Writer, keys: Option<&Keys>) -> Result {
    let seconds = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    writer.gauge_if_known(
        names::KEYS_EXPIRY_TIMESTAMP_SECONDS,
        "When the certificate of this node expires",
        keys.map(|keys| seconds(keys.expires())),
    )?;
    writer.gauge_if_known(
        names::KEYS_INVITED_EXPIRY_TIMESTAMP_SECONDS,
        "When the next issued certificate expires that was used, and is not revoked",
        keys.and_then(|keys| keys.ledger().next_expiry(SystemTime::now())).map(seconds),
    )
}

fn quotas(writer: &mut Writer, state: &State) -> Result {
    let mut count = 0_u64;
    let mut fullest_permille = 0;
    for permille in state.quota_shares() {
        count += 1;
        fullest_permille = fullest_permille.max(permille);
    }
    writer.gauge("keelfs_quotas", "Directories with a quota", count)?;
    let help = "The share that is used of the fullest quota";
    writer.gauge(names::QUOTA_FULLEST_RATIO, help, fullest_permille as f64 / 1000.0)
}

fn storage(writer: &mut Writer, status: &ReplicaStatus, gauges: &Gauges) -> Result {
    writer.gauge(
        "keelfs_log_size_bytes",
        "Disk space of the log, which contains the data of all files",
        status.log_bytes,
    )?;
    writer.gauge(
        "keelfs_log_since_snapshot_bytes",
        "Log that a restart would replay",
        gauges.log_bytes_since_snapshot,
    )?;
    let snapshot = gauges.snapshot_time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    writer.gauge(
        "keelfs_snapshot_timestamp_seconds",
        "When the newest Raft snapshot was written, since 1970; 0: there is none yet",
        snapshot.unwrap_or_default().as_secs_f64(),
    )?;
    writer.histogram("keelfs_log_sync_duration_seconds", "Time of the disk to make changes durable", &gauges.syncs)?;
    writer.gauge(
        "keelfs_disk_free_bytes",
        "Bytes that can be written before the reserve is used",
        status.free_bytes,
    )?;
    writer.gauge(
        "keelfs_disk_full",
        "1 if this node accepts only changes that need no space",
        u64::from(status.storage_full),
    )
}

fn disk(writer: &mut Writer, metrics: &NodeMetrics) -> Result {
    // As for the percentage of df(1), the free blocks that are reserved for root do not count.
    let disk = rustix::fs::statvfs(&metrics.data_directory).ok();
    let size = disk.map(|disk| (disk.f_blocks.saturating_sub(disk.f_bfree) + disk.f_bavail) * disk.f_frsize);
    writer.gauge_if_known(names::DISK_SIZE_BYTES, "Size of the file system with the data directory", size)?;
    let fault = compute(|| (metrics.check_storage)()).err();
    super::storage::write(writer, fault)?;
    writer.gauge(names::DISK_HANGS, "1 while the disk completes no write", u64::from(metrics.replica.disk_hangs()))
}

fn scrub(writer: &mut Writer, ReplicaStatus { scrub, .. }: &ReplicaStatus) -> Result {
    writer.counter(
        "keelfs_scrub_passes",
        "Completed passes of the scrub since this node started",
        scrub.passes as f64,
    )?;
    writer.gauge(
        "keelfs_scrub_damaged_parts",
        "Damaged or missing parts that the last pass has found",
        scrub.damaged,
    )?;
    writer.gauge("keelfs_scrub_repaired_parts", "Those of them that were repaired", scrub.mended)
}

fn write_behind(writer: &mut Writer, state: &State) -> Result {
    // This only lists the delegations, so any `Cause` will do.
    let lent = state.delegations_below(keelfs_fs::Ino::ROOT, keelfs_fs::Cause::View);
    let awaited = lent.iter().filter(|entry| state.is_recalled(entry.delegation) == Some(true)).count();
    writer.gauge("keelfs_delegations", "Mounts that hold delegations for write-behind", lent.len() as u64)?;
    writer.gauge("keelfs_delegations_awaited", "Those of them for which other clients wait", awaited as u64)?;
    let help = "When such a mount last fell silent for good; 0: not lately";
    writer.gauge("keelfs_delegation_abandoned_timestamp_seconds", help, state.last_abandoned().seconds)?;
    // An overdue borrower is counted as a loss, although it may still come back.
    let losses = state.recorded_losses().count() + state.overdue_borrowers().count();
    writer.gauge(names::LOSSES, "Recorded losses of such mounts, and those that are silent now", losses as u64)
}

fn programs(writer: &mut Writer, state: &State) -> Result {
    let (restarted, not_restarted): (Vec<_>, Vec<_>) = state.incidents().partition(|incident| incident.is_restarted);
    let (stranded, fenced): (Vec<_>, Vec<_>) = not_restarted.into_iter().partition(|incident| incident.is_stranded());
    let help = "Containers and services that do not run, or do not see their live mount";
    writer.gauge(names::STRANDED_PROGRAMS, help, stranded.len() as u64)?;
    writer.gauge(names::FENCED_PROGRAMS, "Running programs that mounts refuse after a loss", fenced.len() as u64)?;
    let help = "Recorded containers and services that mounts have ended for a restart";
    writer.gauge(names::RESTARTED_PROGRAMS, help, restarted.len() as u64)
}

fn clients(writer: &mut Writer, state: &State, Gauges { leases, .. }: &Gauges) -> Result {
    let leaseholders = [("node", leases.nodes as u64), ("client", leases.clients as u64)];
    writer.gauges(
        "keelfs_leases",
        "Nodes and clients that may answer reads under a lease of this node",
        "holder",
        leaseholders,
    )?;
    writer.gauge(
        names::SESSIONS,
        "Sessions: mounts, and other clients that make changes",
        state.session_count() as u64,
    )?;
    writer.gauge(
        "keelfs_locked_files",
        "Files with locks, counted once for each session that uses them",
        state.locked_files() as u64,
    )?;
    writer.gauge("keelfs_lock_waiters", "Processes that wait for a lock", state.lock_waiters() as u64)
}

fn files(writer: &mut Writer, state: &State) -> Result {
    let usage = match state.answer(&Query::Usage) {
        Ok(Answer::Usage(usage)) => usage,
        _ => Usage::default(),
    };
    writer.gauge(names::FILES, "Files, directories and other objects in the tree", usage.inodes)?;
    writer.gauge(names::FILE_BYTES, "Data in all files", usage.bytes)
}

/// `ReadFile` → `read_file`
fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}
