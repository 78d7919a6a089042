//! The durations on which safety or failover depends.
//!
//! These durations depend on each other. After each group, assertions check the relations at compile time.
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

/// The part of each lease that the leaseholder does not use, because two clocks may run at different rates.
pub const CLOCK_RATE_MARGIN: f64 = 0.1;
/// The largest difference between the wall clocks of two machines that counts as skew, and not as a wrong clock.
///
/// If a new leader's wall clock is 5 s behind, the times of files stand still for 5 s, because later changes must not
/// get earlier times. A program that detects changes by comparing whole seconds misses the changes during that period.
pub const CLOCK_SKEW_NS_MAX: u64 = 10_000_000_000;
/// A mount with write-behind gives its queued changes their times itself. Such a time may be at most so far ahead of
/// the leader's wall clock.
pub const CLOCK_AHEAD_NS_MAX: u64 = 2_000_000_000;

// Such a time still counts as skew.
const _: () = assert!(CLOCK_AHEAD_NS_MAX < CLOCK_SKEW_NS_MAX);

const fn usable_ns(lease_ns: u64) -> u64 {
    (lease_ns as f64 * (1.0 - CLOCK_RATE_MARGIN)) as u64
}

// Elections

pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// After each message from its leader, a voter votes for no other node for a fixed time, its *voter lease*. When that
/// lease has ended, the voter waits for a random time, and then starts an election. This is the shortest random time.
pub const ELECTION_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// The longest random time. It is also the length of the voter lease.
pub const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(900);
/// So long after the last heartbeat, every follower has begun an election: a voter lease, and the longest random time.
const ELECTION_NS: u64 = 2 * ns(ELECTION_TIMEOUT_MAX);
/// A node that has had no message from a leader for so long reports that to its clients, which then try another node.
pub const LEADERLESS_TIME: Duration = Duration::from_millis(2500);
/// How long a node waits for a read index from the leader.
pub const READ_INDEX_TIME: Duration = Duration::from_secs(5);
/// A new leader that has seen a new log entry less than this time ago assumes an ordinary failover, and does not ask
/// the other nodes for the downtime.
pub const DOWNTIME_MIN: Duration = Duration::from_secs(3);

const _: () = assert!(2 * ns(HEARTBEAT_INTERVAL) < ns(ELECTION_TIMEOUT_MIN));
const _: () = assert!(ns(ELECTION_TIMEOUT_MIN) < ns(ELECTION_TIMEOUT_MAX));
// An ordinary election neither sends clients to other nodes, nor outlasts the wait for a read index.
const _: () = assert!(ELECTION_NS < ns(LEADERLESS_TIME));
const _: () = assert!(ELECTION_NS < ns(READ_INDEX_TIME));
// A failover is not mistaken for downtime, even if the last entry is already a `TICK_INTERVAL` old when the old leader
// fails.
const _: () = assert!(ns(TICK_INTERVAL) + ELECTION_NS < ns(DOWNTIME_MIN));

// Connections

/// How long sent data may stay unacknowledged, or the receive window closed, before the connection is closed
/// (`TCP_USER_TIMEOUT`). A network or a disk that stalls for ten seconds breaks no connection.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(20);
/// Replaces [`UNACKNOWLEDGED_MAX`] for votes and heartbeats, which are small, so a live peer accepts them at once. The
/// time is shorter because of a leader that can send but not receive: its heartbeats prevent an election until its
/// connections are closed.
pub const CONTROL_UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(8);

// A leader that cannot receive is replaced before the calls of clients time out.
const _: () = assert!(ns(CONTROL_UNACKNOWLEDGED_MAX) + ELECTION_NS < ns(DEFAULT_TIMEOUT));

// The failover of clients

/// How long a mount or the library waits for the cluster, unless the user chooses another time.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one node may work on a request before the client tries the next node.
pub const TRY_TIME: Duration = Duration::from_secs(8);
/// How often a client asks its node for the list of members. The response also shows that the node is alive.
pub const ROSTER_INTERVAL: Duration = Duration::from_secs(1);
/// If that response takes longer than this, the client probes all nodes.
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
// A node reports that it has no leader before the client's try at that node times out.
const _: () = assert!(ns(LEADERLESS_TIME) < ns(TRY_TIME));
// After two tries have timed out, a call still has time for a third.
const _: () = assert!(2 * ns(TRY_TIME) < ns(DEFAULT_TIMEOUT));
// Neither a mount nor a subcommand mistakes an ordinary failover for the loss of the majority.
const _: () = assert!(ELECTION_NS + LEAVE_NS < ns(OUTAGE_TIME));
const _: () = assert!(ELECTION_NS < ns(MAJORITY_TIMEOUT));
const _: () = assert!(ELECTION_NS < ns(MAJORITY_TIMEOUT_LONG));

// Leases for reads

/// How long the lease of a node or a mount lasts. If a leaseholder dies, changes wait for up to this time.
pub const LEASE_TIME: Duration = Duration::from_millis(450);
/// When a lease is this old, the leaseholder asks to extend it.
pub const LEASE_RENEW_AFTER: Duration = Duration::from_millis(150);
/// How long a node may take to answer a client that has a lease.
pub const LEASED_REQUEST_TIME: Duration = Duration::from_millis(600);
/// The longest time for which the kernel caches attributes.
pub const ATTRIBUTE_CACHE_TIME: Duration = Duration::from_millis(100);
/// The kernel counts the cache time of attributes only from when the program's thread runs again. To allow for that
/// delay, the mount grants a time that ends this much before the mount's lease.
pub const ATTRIBUTE_SCHEDULING_TIME: Duration = Duration::from_millis(100);
/// How long a mount remembers that the kernel may have cached an inode's attributes, so that a change invalidates them.
/// This is far longer than the granted time, because the program's thread may run again very late.
pub const ATTRIBUTE_RECORD_TIME: Duration = Duration::from_secs(2);
/// The longest time for which a mount delays another client's change of a name. Meanwhile the mount does not renew its
/// own lease either.
///
/// A mount cannot safely make the kernel drop a cached name, so the change waits until the name has expired. But the
/// kernel counts the cache time only from when the thread that has looked the name up runs again. Without this limit,
/// one stalled thread would stall the change.
pub const STALLED_THREAD_TIME: Duration = Duration::from_millis(50);

/// The usable part of a mount's lease. That lease lies within the lease of the mount's node, so the margin for the
/// rates of clocks is subtracted twice.
const MOUNT_LEASE_NS: u64 = usable_ns(usable_ns(ns(LEASE_TIME)));

// All leases must end within the voter lease, which each heartbeat renews. Even right before the next heartbeat, the
// rest of the voter lease is long enough for the leader to grant a whole lease.
const _: () = assert!(ns(HEARTBEAT_INTERVAL) + ns(LEASE_TIME) < usable_ns(ns(ELECTION_TIMEOUT_MAX)));
// A mount renews its lease in time, even if its node's lease was already due for renewal when the node granted the
// mount's lease, and a stalled thread delays the mount.
const _: () = assert!(2 * ns(LEASE_RENEW_AFTER) + ns(STALLED_THREAD_TIME) < MOUNT_LEASE_NS);
// A request has enough time to outlast the lease of a dead leaseholder.
const _: () = assert!(ns(LEASE_TIME) < ns(LEASED_REQUEST_TIME));
// A fresh lease is long enough for a mount to grant the kernel the longest time for attributes.
const _: () = assert!(ns(ATTRIBUTE_CACHE_TIME) + ns(ATTRIBUTE_SCHEDULING_TIME) < MOUNT_LEASE_NS);
const _: () = assert!(4 * ns(LEASE_TIME) < ns(ATTRIBUTE_RECORD_TIME));

// Distance

/// Round trips that differ by at most this much count as equally near, as all round trips within one site do.
pub const NEAR_TIME: Duration = Duration::from_millis(10);
/// The longest round trip between two machines for which keelfs is made.
pub const ROUND_TRIP_MAX: Duration = Duration::from_millis(150);
/// Each change waits for all leaseholders. A far leaseholder gives up its lease when it has delayed changes by so much
/// in total, and has not used the lease meanwhile.
pub const UNUSED_LEASE_COST_MAX: Duration = Duration::from_millis(150);

// A follower's lease counts from the sending of its request, and the next request waits for the response. So the lease
// has no gap only if it outlasts two round trips.
const _: () = assert!(2 * ns(ROUND_TRIP_MAX) < usable_ns(ns(LEASE_TIME)));
// The response to a heartbeat arrives within its time limit of two intervals.
const _: () = assert!(ns(ROUND_TRIP_MAX) < 2 * ns(HEARTBEAT_INTERVAL));

// Sessions

/// The longest time between two renewals of a session.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Replaces [`KEEP_ALIVE_INTERVAL`] for an idle mount whose session holds nothing, such as a lock or a delegation.
pub const IDLE_RENEWAL_INTERVAL: Duration = Duration::from_secs(120);
/// While all sessions belong to idle mounts, the cluster is idle too, and up to this time may pass between two ticks.
/// A mount that has not renewed its session for this time may have failed, and no longer counts as idle.
pub const IDLE_SILENCE_MAX: Duration = Duration::from_secs(150);
/// How long one renewal may take.
pub const KEEP_ALIVE_TIME: Duration = Duration::from_nanos(SESSION_TTL_NS / 2);
/// The longest time without a new log entry while a session or a file can expire soon.
pub const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// A time of this length without a committed entry is a *break*: clients may have been unable to renew their sessions.
pub const COMMIT_BREAK_TIME: Duration = Duration::from_secs(5);
/// Within this time, every live client renews its session if the cluster works. So a leader ends sessions only after it
/// has committed entries for so long without a break.
pub const ALL_RENEWED_TIME: Duration = KEEP_ALIVE_INTERVAL.saturating_add(KEEP_ALIVE_TIME);
/// How long the session of a silent mount lives on, if no other client needs what the session holds. Linux's NFS server
/// also calls this courtesy.
pub const COURTESY_NS: u64 = 600_000_000_000;

// A session survives several missed renewals.
const _: () = assert!(4 * ns(KEEP_ALIVE_INTERVAL) < SESSION_TTL_NS);
// If one node hangs, a renewal has time to try another.
const _: () = assert!(ns(TRY_TIME) < ns(KEEP_ALIVE_TIME));
// An ordinary failover is no break, even if the old leader fails just before its next tick.
const _: () = assert!(ns(TICK_INTERVAL) + ELECTION_NS < ns(COMMIT_BREAK_TIME));
// Even the slowest renewal arrives before the session expires, or before an idle mount counts as silent.
const _: () = assert!(ns(ALL_RENEWED_TIME) < SESSION_TTL_NS);
const _: () = assert!(ns(IDLE_RENEWAL_INTERVAL) + ns(KEEP_ALIVE_TIME) < ns(IDLE_SILENCE_MAX));
// A live idle mount can renew its session before the leader ends it. The courtesy has three parts for that:
//
// 1. `IDLE_SILENCE_MAX`, in which the cluster may still be idle. Its rare commits look like a break, so the leader
//    requires commits without a break only for the rest of the courtesy.
// 2. `IDLE_SILENCE_MAX` again, within which a live idle mount renews its session.
// 3. A margin of more than a session's lifetime.
const _: () = assert!(2 * ns(IDLE_SILENCE_MAX) + SESSION_TTL_NS < COURTESY_NS);

// Fencing: a program that has lost a lock, or was killed, must make no later changes

/// A command that was delayed on its way must not be executed late. So each command carries the newest cluster time
/// that its client knows, and the leader refuses the command if that time is older than this.
pub const COMMAND_AGE_NS_MAX: u64 = 10_000_000_000;
/// A client that must know whether its session is still alive sends a command to find out, unless the session has
/// executed another command less than this time ago.
pub const SESSION_CONFIRMED_TIME: Duration = Duration::from_millis(500);
/// A mount sends no command of a program that was killed. But asking the kernel about that takes time, so the mount
/// assumes that the program is alive while its request is younger than this.
pub const CALLER_ALIVE_TIME: Duration = Duration::from_millis(100);
/// If `keelfs lock` cannot renew its lock, timers of the kernel kill it and its program at a deadline. `keelfs lock`
/// itself kills the program this much before that deadline.
pub const LOCK_KILL_AHEAD: Duration = Duration::from_millis(150);

/// A sixth of the shortest lifetime of a lock. A holder that cannot renew its lock begins to stop after four sixths of
/// the lifetime, and must have stopped after five. After six, another client may get the lock.
const LOCK_SIXTH_NS_MIN: u64 = *SESSION_LIFETIMES_NS.start() / 6;

// A client learns the cluster time from each renewal of its session. So its commands are not refused for their age,
// even if a renewal is late. An idle mount renews less often, so its first command is refused, and needs a second try.
const _: () = assert!(2 * ns(KEEP_ALIVE_INTERVAL) <= COMMAND_AGE_NS_MAX);
// A session that has executed a command so recently cannot have expired since, even with the shortest lifetime.
const _: () = assert!(ns(SESSION_CONFIRMED_TIME) < *SESSION_LIFETIMES_NS.start());
// A mount detects that a holder's program was killed well within the last sixth, before another client gets the lock.
const _: () = assert!(3 * ns(CALLER_ALIVE_TIME) < LOCK_SIXTH_NS_MIN);
// `keelfs lock` first asks its program to stop, and kills it only later. A sixth lies between the request and the
// deadline, so the kill must come less than a sixth before the deadline.
const _: () = assert!(ns(LOCK_KILL_AHEAD) < LOCK_SIXTH_NS_MIN);

// Delegations for write-behind

/// How long other clients wait for a silent borrower by default. A borrower with a scoped certificate cannot choose
/// more.
pub const DELEGATION_LIFETIME_NS: u64 = 15_000_000_000;
/// How long a borrower may use its shadow without a new confirmation from the cluster. The time counts from when the
/// borrower first sent the last confirmed request.
pub const SHADOW_VALID_TIME: Duration = Duration::from_secs(2);
/// A borrower returns all inodes after this time. So if a borrower dies, it blocks only the inodes that it has just
/// used.
pub const DELEGATION_HOLD_TIME: Duration = Duration::from_secs(10);
/// If a node has not confirmed queued changes after this time, plus the time for sending their data, the borrower sends
/// them to another node. With each such try, the time doubles, up to [`TRY_TIME`].
pub const FLUSH_TRY_TIME: Duration = Duration::from_secs(2);
/// A node recalls no delegation for a request that has less than this time left until its deadline. A prefetch makes
/// use of that: it is not worth the end of a delegation, so the mount gives it slightly less time than this.
pub const RECALL_TIME_MIN: Duration = Duration::from_millis(100);
/// How long one try of a command waits for a recalled delegation to end.
pub const RECALL_TRY_TIME: Duration = Duration::from_millis(400);
/// Before a node stops, it recalls all delegations. It does not wait for a borrower that has been silent for so long.
pub const BORROWER_SILENT_NS: u64 = 7_000_000_000;
/// How long a subcommand waits for a mount to send its queue.
pub const MOUNT_SYNC_TIMEOUT: Duration = Duration::from_secs(35);
/// How long a subcommand waits for the process of a mount to send its queue and to close its session.
pub const MOUNT_END_TIMEOUT: Duration = Duration::from_secs(40);

const DELEGATION_LIFETIME_NS_MIN: u64 = *DELEGATION_LIFETIMES_NS.start();

// The calls of other clients outlast a dead borrower, and then succeed.
const _: () = assert!(DELEGATION_LIFETIME_NS < ns(DEFAULT_TIMEOUT));
const _: () = assert!(DELEGATION_LIFETIME_NS_MIN <= DELEGATION_LIFETIME_NS);
// A silent borrower stops using its shadow long before it can lose its delegation.
const _: () = assert!(4 * ns(SHADOW_VALID_TIME) < DELEGATION_LIFETIME_NS_MIN);
// A borrower keeps its delegations through a failover.
const _: () = assert!(ns(FLUSH_TRY_TIME) + ELECTION_NS < DELEGATION_LIFETIME_NS_MIN);
// One try of a command waits long enough to start a recall.
const _: () = assert!(ns(RECALL_TIME_MIN) < ns(RECALL_TRY_TIME));
// Each try renews the waiting client's session. The next try comes before that session can expire.
const _: () = assert!(ns(RECALL_TRY_TIME) < *SESSION_LIFETIMES_NS.start());
// A live borrower renews its session even while its queue is slow to arrive, so it does not count as silent.
const _: () = assert!(ns(KEEP_ALIVE_INTERVAL) < BORROWER_SILENT_NS);
// A subcommand waits for a mount longer than the mount waits for the cluster by default.
const _: () = assert!(ns(DEFAULT_TIMEOUT) < ns(MOUNT_SYNC_TIMEOUT));
const _: () = assert!(ns(DEFAULT_TIMEOUT) < ns(MOUNT_END_TIMEOUT));

// Full disks

/// How often a node that is short of space writes a Raft snapshot, which it may need to reclaim deleted data.
pub const FULL_RAFT_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(30);
