//! Programs that use the library keep compiling: these names have been released. Never remove one from here.

#![allow(unused_imports)]

use keelfs::fs::{Command, LogIndex, NodeStart, SessionId, State, Unfit};
use keelfs::net::{Caller, Expulsion, Handler, Judge, Message, NodeId, Purpose, Start};
use keelfs::volume::{Volume, sessionless};
use std::future::{Future, ready};

/// Every public name of the releases, by module.
#[rustfmt::skip]
mod released {
    mod cli {
        use keelfs::cli::{main};
    }
    mod codec {
        use keelfs::codec::{CodecError, decode, encode};
    }
    mod fs {
        use keelfs::fs::{AclKind, AllocateMode, Answer, AttributeChanges, Attributes, BadName, Broken, CAPABILITIES,
            ClusterTime, Command, Content, Credentials, Dependent, Details, DirectoryEntry, Expected, ExpiryChange,
            FORMAT, FileKind, Importer, Ino, Item, LockEntry, LockHolder, LockMode, LockOwner, LockRange, LockStanding,
            LockedFile, LogIndex, Name, NewNode, NodeCommand, NodeHolds, NodeStart, Object, Orphans, Outcome, Piece,
            Place, Query, Quota, QuotaUse, Refusal, RenameMode, Reply, Request, Room, Sequence, SessionEntry, SessionId,
            Space, Stamp, State, Subtree, TimeChange, Timestamp, Unfit, Usage, XattrMode, only_reads};
    }
    mod fs_words {
        use keelfs::fs::words::{Virtual, parse_duration_ns, parse_expires, parse_size, parse_ttl, quota_text,
            remove_attribute, seconds_rounded_up, set_attribute, virtual_name};
    }
    mod fuse {
        use keelfs::fuse::{Activity, BadOption, Mount, MountError, MountOptions, Namespace, Retry, Unserved, flags_of,
            log_of_killed_caller, mount, remount, split};
    }
    mod fuse_kernel {
        use keelfs::fuse::kernel::{warnings};
    }
    mod fuse_table {
        use keelfs::fuse::table::{FILE_SYSTEM_TYPE, MountEntry, is_automounted, mounted_at, mounts};
    }
    mod gateway {
        use keelfs::gateway::{fuzz_requests, serve};
    }
    mod limits {
        use keelfs::limits::{ACL_BYTES_MAX, APPEND_BYTES_MAX, BODY_BYTES_MAX, BODY_CHECKSUM_BYTES, CLIENTS_MAX,
            COMMAND_BYTES_MAX, COPY_EXTENTS_MAX, CS733_CONNECTIONS_MAX, CS733_IDLE_CROWDED_SECONDS,
            CS733_IDLE_SECONDS_MAX, CS733_LARGE_BYTES_MAX, CS733_LINE_BYTES_MAX, CS733_OPERATION_SECONDS_MAX,
            CS733_SMALL_BYTES, CS733_TRANSFER_SECONDS_MAX, DIRECTORY_ANSWER_ENTRIES_MAX, EPHEMERAL_NAMES_AT_ONCE_MAX,
            EXCHANGED_BYTES_MAX, EXCHANGED_NAME_BYTES, FILE_BYTES_MAX, FRAME_BODY_BYTES_MAX, FRAME_HEADER_BYTES_MAX,
            FUSE_LOCK_WAITS_MAX, FUSE_REQUESTS_MAX, FUSE_REQUEST_DATA_BYTES, KEY_PATH_BYTES_MAX, LINKS_MAX,
            LINKS_WITH_QUOTAS_MAX, LOCKS_PER_INODE_MAX, LOCK_ANSWER_ENTRIES_MAX, LOCK_ANSWER_PATH_BYTES_MAX,
            LOCK_ANSWER_STEPS_MAX, MEMBER_NAME_BYTES_MAX, MONITOR_CONNECTIONS_MAX, MONITOR_HEADER_BYTES_MAX,
            NAME_BYTES_MAX, PAGE_ENTRIES_MAX, PATH_BYTES_MAX, PUT_BYTES_MAX, QUOTAS_ANSWER_MAX, SCRUB_BYTES_PER_SECOND,
            SEGMENT_BYTES, SESSIONS_MAX, SESSION_ANSWER_ENTRIES_MAX, SESSION_FILES_COUNTED_MAX, SESSION_LABEL_BYTES_MAX,
            SESSION_OUTSTANDING_MAX, SESSION_TTL_NS, SNAPSHOT_AFTER_BYTES, SYMLINK_BYTES_MAX, VIEWS_MAX,
            VIEW_IDLE_SECONDS, XATTRS_BYTES_MAX, XATTR_LIST_BYTES_MAX, XATTR_NAME_BYTES_MAX, XATTR_VALUE_BYTES_MAX,
            within_open_files};
    }
    mod log {
        use keelfs::log::{Body, DirectoryLock, Done, Entry, EntryId, FetchEntries, Log, LogState, Options, ReadAhead,
            Room, SnapshotId, SnapshotReader, StagedSnapshot, StorageError, Threading, VOTE_BYTES_MAX, is_full};
    }
    mod log_disk {
        use keelfs::log::disk::{Disk, DiskFile, RealDisk};
    }
    mod log_simulated {
        use keelfs::log::simulated::{Counters, Fired, SimulatedDisk, Survival};
    }
    mod log_untouched {
        use keelfs::log::untouched::{ReadOnlyDisk};
    }
    mod monitor {
        use keelfs::monitor::{Options, Server};
    }
    mod monitor_health {
        use keelfs::monitor::health::{Member, NodeReport, Overview, Problem, Rate, Rates, Severity, State, Storage,
            Watch, damage, gather, leader, problems, summary, with_lags};
    }
    mod monitor_metrics {
        use keelfs::monitor::metrics::{NodeMetrics, mount_metrics, route};
    }
    mod monitor_page {
        use keelfs::monitor::page::{routes};
    }
    mod net {
        use keelfs::net::{Caller, Dialer, Expulsion, Handler, Identity, Judge, Keys, Limit, Link, Listener, LookupError,
            Message, NetError, NodeAddress, NodeId, PROTOCOL, Purpose, Resolver, Role, Server, Start, Wire, answer_at,
            dial_through, fuzz_frame, reaches};
    }
    mod net_keys {
        use keelfs::net::keys::{CERTIFICATE_TIME, Keys, KeysError, Limit, Role, create_authority, issue, issue_limited,
            reload, reload_on_sighup, revoke, valid_for};
    }
    mod node {
        use keelfs::node::{Claim, DataDirectory, Dispatch, Exit, ExitError, InitOptions, Node, NodeOptions,
            OPEN_FILES_WANTED, VERSION};
    }
    mod node_exit {
        use keelfs::node::exit::{Exit, ExitError};
    }
    mod node_identity {
        use keelfs::node::identity::{DataDirectory, InitOptions};
    }
    mod node_members {
        use keelfs::node::members::{maintain_membership, register_start};
    }
    mod node_memory {
        use keelfs::node::memory::{Allocator, Limit, expect, machine, watch};
    }
    mod node_notify {
        use keelfs::node::notify::{is_wanted, ready, reloading, status, stopping};
    }
    mod node_signals {
        use keelfs::node::signals::{Signals};
    }
    mod node_upkeep {
        use keelfs::node::upkeep::{run};
    }
    mod pauses {
        use keelfs::pauses::{until_next};
    }
    mod raft {
        use keelfs::raft::{Awake, Becomes, CHANGE_IN_PROGRESS, Comparison, Ending, FailureTolerance, Finding, Gauges,
            Invalidation, LOG_FILTER, LeaseHolders, Local, Member, MemberChange, MemberChanged, MemberError, Recorded,
            Remains, Replica, ReplicaStatus, Roster, RosterEntry, ScrubStatus, StorageError, StoredVote, Timing,
            TryError, Tuning, decode_vote, fuzz_command, fuzz_message, lead_alone, member_name, recorded, remains,
            supply};
    }
    mod repeated {
        use keelfs::repeated::{Repeated};
    }
    mod seeded {
        use keelfs::seeded::{Bug, planted};
    }
    mod timings {
        use keelfs::timings::{Histogram, Running, Timings};
    }
    mod volume {
        use keelfs::volume::{Capacity, Client, Failure, Freshness, Head, Held, KIND_FIRST, Limited, NoAddress,
            NodeStatus, OnDrop, Server, Validity, View, Volume, fuzz_message, sessionless};
    }
}

/// Whoever implements a trait depends on the names of its methods.
struct Doorkeeper;

impl Judge for Doorkeeper {
    fn admit(&self, _: NodeId, _: &Start) -> Result<(), Expulsion> {
        Ok(())
    }

    fn expelled(&self, _: Expulsion) {}
}

impl Handler for Doorkeeper {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        ready(message)
    }

    fn answer_bytes(&self, _: &Message) -> usize {
        0
    }

    fn expelled(&self, _: Expulsion) {}

    fn admit(&self, _: NodeId, _: &Start) -> Result<(), Expulsion> {
        Err(Expulsion { removed: true, why: String::new() })
    }
}

#[test]
fn a_node_is_judged_and_a_request_is_made_without_a_session() {
    let start = NodeStart { instance: 1, incarnation: 1, run: 1, log_end: LogIndex(0) };
    assert_eq!(State::default().fit(0, &start), Err(Unfit::Removed { node: 0 }));
    assert_eq!(sessionless(Command::Tick).session, SessionId(0));
    assert_eq!(Judge::admit(&Doorkeeper, 1, &Start::default()), Ok(()));
    let _ = (
        keelfs::node::Node::volume,
        keelfs::volume::Client::volume,
        Volume::keep_answers,
        Volume::hold_answers,
        keelfs::log::Log::room,
        keelfs::log::StagedSnapshot::place,
        keelfs::monitor::health::Watch::look,
    );
    assert!(Purpose::Pulse < Purpose::Append);
}
