//! The durations on which safety or failover depends.
//!
//! These durations depend on each other. For example, a lease for reads must end before another leader can be elected,
//! or its holder could give stale answers. After each group, assertions check such relations at compile time.
//!
//! Deliberately absent: pauses, poll intervals and timeouts on which nothing else depends, which stand beside their
//! code, and the lifetimes that users choose, which are [limits](crate::limits).
//!
//! During an upgrade, nodes and clients of two releases work together. So a new value must also fit the old values of
//! the other durations. Durations that are compared with the times of log entries are in nanoseconds (`_NS`).

use crate::limits::{DELEGATION_LIFETIMES_NS, SESSION_LIFETIMES_NS, SESSION_TTL_NS};
use std::time::Duration;

/// A constant expression cannot compare two `Duration`s.
const fn ns(duration: Duration) -> u64 {
    duration.as_nanos() as u64
}

// Clocks

/// The part of each lease that its holder does not use, because two clocks may run at different rates.
pub const CLOCK_RATE_MARGIN: f64 = 0.1;
/// Changes keep the order of their times while the clocks of leaders differ by at most so much. If the clock steps back
/// by less, the times of files stand still until it has caught up, and programs that compare whole seconds miss
/// changes.
pub const CLOCK_SKEW_NS_MAX: u64 = 10_000_000_000;
/// A change that a mount with write-behind has queued may move the wall time so far ahead of the leader's clock.
pub const CLOCK_AHEAD_NS_MAX: u64 = 2_000_000_000;

const _: () = assert!(CLOCK_AHEAD_NS_MAX < CLOCK_SKEW_NS_MAX);

/// The part of a lease on which its holder relies.
const fn usable_ns(lease_ns: u64) -> u64 {
    (lease_ns as f64 * (1.0 - CLOCK_RATE_MARGIN)) as u64
}

// Elections

/// The time between two heartbeats of a leader.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// A voter that has heard its leader elects nobody else during its *voter lease*. After that lease, a follower waits
/// for a random time before it campaigns. This is the shortest such time.
pub const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The longest such time. It is also the length of the voter lease.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(900);
/// So long after the last heartbeat, every follower has begun an election.
const ELECTION_NS: u64 = 2 * ns(ELECTION_TIMEOUT_MAX);
/// A node that has heard no leader for so long tells its clients, which then try another node.
pub const LEADERLESS_TIME: Duration = Duration::from_millis(2500);
/// How long a node waits for a read index from the leader.
pub const READ_INDEX_TIME: Duration = Duration::from_secs(5);
/// A new leader that has seen a stamp so recently assumes a failover, and does not ask how long the cluster was down.
pub const DOWNTIME_MIN: Duration = Duration::from_secs(3);

const _: () = assert!(2 * ns(HEARTBEAT_INTERVAL) < ns(ELECTION_TIMEOUT_MIN));
const _: () = assert!(ns(ELECTION_TIMEOUT_MIN) < ns(ELECTION_TIMEOUT_MAX));
const _: () = assert!(ELECTION_NS < ns(LEADERLESS_TIME));
const _: () = assert!(ELECTION_NS < ns(READ_INDEX_TIME));
const _: () = assert!(ns(TICK_INTERVAL) + ELECTION_NS < ns(DOWNTIME_MIN));

// Connections

/// How long sent data may stay unacknowledged, or the receive window closed, before the connection is closed
/// (`TCP_USER_TIMEOUT`). A network or a disk that stalls for ten seconds breaks no connection.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(20);
/// Replaces [`UNACKNOWLEDGED_MAX`] for the connections that a node opens for votes and heartbeats. These messages are
/// small, so a live peer accepts them at once. A leader that can send but not receive must stop sending soon, so that
/// another node can be elected.
pub const CONTROL_UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(8);

const _: () = assert!(ns(CONTROL_UNACKNOWLEDGED_MAX) + ELECTION_NS < ns(DEFAULT_TIMEOUT));

// The failover of clients

/// How long a mount or the library waits for the cluster, unless the user chooses another time.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one node may work on a request before the client tries the next node.
pub const TRY_TIME: Duration = Duration::from_secs(8);
/// How often a client asks its node for the members.
pub const ROSTER_INTERVAL: Duration = Duration::from_secs(1);
/// If the list of members takes longer than this, the client probes all nodes.
pub const ROSTER_LATE_TIME: Duration = Duration::from_millis(150);
/// How long a node may take to answer a probe.
pub const PROBE_TIME: Duration = Duration::from_millis(600);
/// A mount counts the majority as lost if the majority does not answer in this time.
pub const OUTAGE_TIME: Duration = Duration::from_secs(4);
/// A subcommand counts the majority as lost if the majority does not answer in this time.
pub const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Replaces [`MAJORITY_TIMEOUT`] for a subcommand that sets up, remounts or shuts down a machine.
pub const MAJORITY_TIMEOUT_LONG: Duration = Duration::from_secs(10);

/// A client leaves a silent node within this time.
const LEAVE_NS: u64 = ns(ROSTER_INTERVAL) + ns(ROSTER_LATE_TIME) + ns(PROBE_TIME);

// When the other nodes have a new leader, the client has left the old one.
const _: () = assert!(LEAVE_NS <= ELECTION_NS);
const _: () = assert!(ns(LEADERLESS_TIME) < ns(TRY_TIME));
const _: () = assert!(2 * ns(TRY_TIME) < ns(DEFAULT_TIMEOUT));
const _: () = assert!(ELECTION_NS + LEAVE_NS < ns(OUTAGE_TIME));
const _: () = assert!(ELECTION_NS < ns(MAJORITY_TIMEOUT));
const _: () = assert!(ELECTION_NS < ns(MAJORITY_TIMEOUT_LONG));

// Leases for reads

/// How long the lease of a node or a mount lasts. A holder that dies delays changes by as much.
pub const LEASE_TIME: Duration = Duration::from_millis(450);
/// After this time, a holder asks for a longer lease.
pub const LEASE_RENEW_AFTER: Duration = Duration::from_millis(150);
/// How long a node may take to answer a client that has a lease.
pub const LEASED_REQUEST_TIME: Duration = Duration::from_millis(600);
/// The longest time for which the kernel caches attributes.
pub const ATTRIBUTE_CACHE_TIME: Duration = Duration::from_millis(100);
/// The kernel's time for cached attributes begins only when the calling thread runs again. To allow for that delay, a
/// mount grants a time that ends this much before its lease.
pub const ATTRIBUTE_SCHEDULING_TIME: Duration = Duration::from_millis(100);
/// How long a mount remembers that the kernel may have cached attributes. The calling thread may run again late.
pub const ATTRIBUTE_RECORD_TIME: Duration = Duration::from_secs(2);
/// How long a change waits for a stalled thread that may cache a name. This delays the renewal of the lease too.
pub const STALLED_THREAD_TIME: Duration = Duration::from_millis(50);

/// The lease of a mount lies within the lease of its node, so the margin counts twice.
const MOUNT_LEASE_NS: u64 = usable_ns(usable_ns(ns(LEASE_TIME)));

// All leases end within the voter lease. Even right before a heartbeat, enough of that is left for a whole lease.
const _: () = assert!(ns(HEARTBEAT_INTERVAL) + ns(LEASE_TIME) < usable_ns(ns(ELECTION_TIMEOUT_MAX)));
// The node and the mount each renew in time.
const _: () = assert!(2 * ns(LEASE_RENEW_AFTER) + ns(STALLED_THREAD_TIME) < MOUNT_LEASE_NS);
const _: () = assert!(ns(LEASE_TIME) < ns(LEASED_REQUEST_TIME));
const _: () = assert!(ns(ATTRIBUTE_CACHE_TIME) + ns(ATTRIBUTE_SCHEDULING_TIME) < MOUNT_LEASE_NS);
const _: () = assert!(4 * ns(LEASE_TIME) < ns(ATTRIBUTE_RECORD_TIME));

// Sessions

/// The longest time between two renewals of a session.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time between two renewals of an idle mount's session, which holds nothing.
pub const IDLE_RENEWAL_INTERVAL: Duration = Duration::from_secs(120);
/// An idle mount that is silent for longer may have failed. This is also the longest time between two ticks.
pub const IDLE_SILENCE_MAX: Duration = Duration::from_secs(150);
/// How long one renewal may take.
pub const KEEP_ALIVE_TIME: Duration = Duration::from_nanos(SESSION_TTL_NS / 2);
/// The longest time without a new log entry while a session or a file can expire soon.
pub const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// If no entry was committed for so long, renewals may have been lost.
pub const COMMIT_BREAK_TIME: Duration = Duration::from_secs(5);
/// Within this time, every live client renews its session. A leader ends sessions only after it has committed entries
/// for so long without a break.
pub const ALL_RENEWED_TIME: Duration = KEEP_ALIVE_INTERVAL.saturating_add(KEEP_ALIVE_TIME);
/// How long a mount may be silent if nobody needs what the mount holds. The term is from Linux's NFS server.
pub const COURTESY_NS: u64 = 600_000_000_000;

const _: () = assert!(4 * ns(KEEP_ALIVE_INTERVAL) < SESSION_TTL_NS);
const _: () = assert!(ns(TRY_TIME) < ns(KEEP_ALIVE_TIME));
const _: () = assert!(ns(TICK_INTERVAL) + ELECTION_NS < ns(COMMIT_BREAK_TIME));
const _: () = assert!(ns(ALL_RENEWED_TIME) < SESSION_TTL_NS);
const _: () = assert!(ns(IDLE_RENEWAL_INTERVAL) + ns(KEEP_ALIVE_TIME) < ns(IDLE_SILENCE_MAX));
const _: () = assert!(2 * ns(IDLE_SILENCE_MAX) + SESSION_TTL_NS < COURTESY_NS);

// Fencing

/// A leader refuses a command if the newest cluster time that its client knows is older than this.
pub const COMMAND_AGE_NS_MAX: u64 = 10_000_000_000;
/// A session that has executed a command so recently counts as alive.
pub const SESSION_CONFIRMED_TIME: Duration = Duration::from_millis(500);
/// A mount assumes for so long that the caller of a request is still alive, because asking the kernel takes time.
pub const CALLER_ALIVE_TIME: Duration = Duration::from_millis(100);
/// `keelfs lock` kills its command so long before the kernel would kill both the command and `keelfs lock` itself.
pub const LOCK_KILL_AHEAD: Duration = Duration::from_millis(150);

/// The holder of a lock has a sixth of the lock's lifetime to stop. The lock passes on another sixth later.
const LOCK_SIXTH_NS_MIN: u64 = *SESSION_LIFETIMES_NS.start() / 6;

// A client hears the cluster time with each renewal. An idle mount renews less often, so its first command needs a
// second try.
const _: () = assert!(2 * ns(KEEP_ALIVE_INTERVAL) <= COMMAND_AGE_NS_MAX);
const _: () = assert!(ns(SESSION_CONFIRMED_TIME) < *SESSION_LIFETIMES_NS.start());
const _: () = assert!(3 * ns(CALLER_ALIVE_TIME) < LOCK_SIXTH_NS_MIN);
const _: () = assert!(ns(LOCK_KILL_AHEAD) < LOCK_SIXTH_NS_MIN);

// Delegations for write-behind. A *holder* is a mount that has a delegation. Its *shadow* is its own state of the
// delegated inodes. A request of another client *recalls* the delegation.

/// How long other clients wait for a silent holder by default, and at most if the holder's certificate is scoped.
pub const DELEGATION_LIFETIME_NS: u64 = 15_000_000_000;
/// A holder uses its shadow for so long after it has first sent the last entry that the cluster has confirmed.
pub const SHADOW_VALID_TIME: Duration = Duration::from_secs(2);
/// A holder returns everything after this time, so that a holder that dies blocks only what it has just used.
pub const DELEGATION_HOLD_TIME: Duration = Duration::from_secs(10);
/// If a node has not confirmed queued entries after this time, plus the time for sending their data, they go to another
/// node. The time doubles up to [`TRY_TIME`].
pub const FLUSH_TRY_TIME: Duration = Duration::from_secs(2);
/// A request that has less time left than this recalls no delegation. A listing that is only read ahead has less.
pub const RECALL_TIME_MIN: Duration = Duration::from_millis(100);
/// How long one try of a command waits for a recall. Each try renews the session of the command.
pub const RECALL_TRY_TIME: Duration = Duration::from_millis(400);
/// A node that stops does not wait for a holder that has been silent for so long.
pub const HOLDER_SILENT_NS: u64 = 7_000_000_000;
/// How long a subcommand waits for a mount to send its queue.
pub const MOUNT_SYNC_TIMEOUT: Duration = Duration::from_secs(35);
/// How long a subcommand waits for the process of a mount to send its queue and to close its session.
pub const MOUNT_END_TIMEOUT: Duration = Duration::from_secs(40);

const DELEGATION_LIFETIME_NS_MIN: u64 = *DELEGATION_LIFETIMES_NS.start();

// The calls of other clients outlast a dead holder, and then succeed.
const _: () = assert!(DELEGATION_LIFETIME_NS < ns(DEFAULT_TIMEOUT));
const _: () = assert!(DELEGATION_LIFETIME_NS_MIN <= DELEGATION_LIFETIME_NS);
const _: () = assert!(4 * ns(SHADOW_VALID_TIME) < DELEGATION_LIFETIME_NS_MIN);
// A holder keeps its delegations through a failover.
const _: () = assert!(ns(FLUSH_TRY_TIME) + ELECTION_NS < DELEGATION_LIFETIME_NS_MIN);
const _: () = assert!(ns(RECALL_TIME_MIN) < ns(RECALL_TRY_TIME));
const _: () = assert!(ns(RECALL_TRY_TIME) < *SESSION_LIFETIMES_NS.start());
// Even a holder on a slow link renews its session.
const _: () = assert!(ns(KEEP_ALIVE_INTERVAL) < HOLDER_SILENT_NS);
const _: () = assert!(ns(DEFAULT_TIMEOUT) < ns(MOUNT_SYNC_TIMEOUT));
const _: () = assert!(ns(DEFAULT_TIMEOUT) < ns(MOUNT_END_TIMEOUT));

// Full disks

/// How often a node that is short of space writes a Raft snapshot, which it may need to reclaim deleted data.
pub const FULL_RAFT_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(30);
/// The disks must be full for so long before the leader gives up snapshots of the tree.
pub const FULL_RECLAIM_TIME: Duration = Duration::from_secs(40);

const _: () = assert!(ns(FULL_RAFT_SNAPSHOT_INTERVAL) < ns(FULL_RECLAIM_TIME));

// Earlier names, kept for programs that use the library.
#[doc(hidden)]
pub use {IDLE_RENEWAL_INTERVAL as REST_RENEWAL_INTERVAL, IDLE_SILENCE_MAX as REST_TIME_MAX};
