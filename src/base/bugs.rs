//! Deliberate bugs that verify the tests: each is an error that systems like this one have had, and some test must
//! detect it.
//!
//! For example, with [`Bug::NoDedup`] a retried request is executed twice. If the simulation still passed, it would be
//! too weak to find such an error.
//!
//! Only the cargo feature `bugs` compiles the bugs in. Without the feature, [`is_enabled`] is always `false`. With it,
//! the environment variable `KEELFS_BUG` selects one bug for the lifetime of the process, so even `fs` remains a
//! function of its arguments. Only `tests/run/sim --bugs` enables the feature, and runs the simulation with each bug.

/// An error that can be enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A retried request is executed again.
    NoDedup,
    /// A linearizable read is answered from the local state, without confirmation by the leader.
    LocalRead,
    /// The log reports a batch as durable without syncing it.
    AcknowledgeBeforeSync,
    /// The log reports a vote as durable without syncing it.
    VoteNotSynced,
    /// Cluster time is the wall clock of the leader.
    WallClockExpiry,
    /// An expiry that the leader proposed removes the file even if its deadline was renewed in the meantime.
    ExpiryWithoutRecheck,
    /// Directory entries are not listed in the order of their cookies.
    UnorderedReaddir,
    /// Has no effect, and remains only because its name was released. openraft lets no leader continue its term after a
    /// restart.
    RestoredLeader,
    /// The expected version is checked when a change is proposed, not when it is applied.
    CasNotAtomic,
    /// A name is removed even if it refers to another inode than the proposer saw.
    UnlinkWithoutCheck,
    /// Damaged records that were acknowledged are taken for a torn write and truncated.
    TruncatedDamage,
    /// A leader is trusted although no majority has responded to it recently.
    TrustWithoutMajority,
    /// A restarted voter votes at once, although it may have promised a leader not to.
    VoteAfterRestart,
    /// A leader transfers its leadership while its leases last.
    TransferAtOnce,
    /// A committed entry becomes visible before the holders of leases have heard it.
    AnnouncedUnheard,
    /// The holder of a new lease answers before it has applied the entries that were visible before the lease.
    LeaseWithoutFirst,
    /// A node reports entries as heard before its clients have dropped what they touch.
    HeardBeforeClients,
    /// The holder of a lease answers although an entry that it has heard is missing.
    HeardNotAwaited,
    /// A client caches an answer although an entry has outdated the answer on its way.
    KeptOvertaken,
    /// A client drops the answers that its own change touches before it sends the change, but may cache them again at
    /// once.
    WriterNotInvalidated,
    /// A client that has lost its node keeps its answers under the next lease.
    KeptFromEarlierLease,
    /// Leases continue after the machine has slept.
    LeaseOutlastsSleep,
    /// A node that is the only voter elects itself at once, although a leader may still be trusted.
    SoleVoterAtOnce,
    /// The holder of a lock counts on the usual lifetime of a session, although it has chosen a shorter one.
    LockOutlastsSession,
    /// A node that has installed a snapshot does not tell watchers that it lacks the events before it.
    HistoryWithGap,
    /// A transaction keeps its first step when the second one fails.
    TornTransaction,
    /// A node answers a query about an inode that is delegated to another client.
    ReadWithoutRecall,
    /// When a directory is delegated, the cached answers that a name is missing there stay valid.
    GrantWithoutMarker,
    /// `fsync` does not wait for the queue of write-behind.
    SyncWithoutWait,
    /// A client that has lost queued changes continues in a new session.
    LossIgnored,
    /// The log frees data that only a snapshot of the tree has.
    SnapshotDataFreed,
    /// Defragmentation also replaces what was written after the leader had read the data.
    RewriteOvertakesWrite,
    /// A read waits for a queued write only if the write contains its first byte.
    ReadPassesWrite,
    /// A client's own write outdates only the first of its blocks in the cache.
    WrittenBlockKept,
    /// The horizon, up to which witnesses free bodies, follows the entries that data nodes have acknowledged, and not
    /// their Raft snapshots.
    HorizonAtMatchedIndex,
    /// A silent data node does not hold the horizon back.
    HorizonSkipsSilentNode,
    /// A witness tells a peer that no file refers to a body that it has freed.
    FreedBodyCalledDead,
    /// A witness installs a Raft snapshot without the bodies above the horizon.
    InstallWithoutBodies,
    /// The files in a directory still expire after it has left a folder for temporary files.
    ExpiryFollowsDirectory,
    /// A file in a folder for temporary files expires while it is locked.
    LockedFileExpires,
    /// A node that is too full to catch up keeps the data of files that were deleted in the meantime.
    FullNodeKeepsDeadBodies,
    /// In a folder for temporary files with the word `unchanged`, a change does not renew the deadline.
    ChangedFileExpires,
    /// A node that has applied the entries of an offered Raft snapshot acknowledges them before they are durable.
    InstalledBeforeSync,
}

impl Bug {
    /// All bugs that have an effect.
    pub const ALL: [Bug; 42] = [
        Bug::NoDedup,
        Bug::LocalRead,
        Bug::AcknowledgeBeforeSync,
        Bug::VoteNotSynced,
        Bug::WallClockExpiry,
        Bug::ExpiryWithoutRecheck,
        Bug::UnorderedReaddir,
        Bug::CasNotAtomic,
        Bug::UnlinkWithoutCheck,
        Bug::TruncatedDamage,
        Bug::TrustWithoutMajority,
        Bug::VoteAfterRestart,
        Bug::TransferAtOnce,
        Bug::AnnouncedUnheard,
        Bug::LeaseWithoutFirst,
        Bug::HeardBeforeClients,
        Bug::HeardNotAwaited,
        Bug::KeptOvertaken,
        Bug::WriterNotInvalidated,
        Bug::KeptFromEarlierLease,
        Bug::LeaseOutlastsSleep,
        Bug::SoleVoterAtOnce,
        Bug::LockOutlastsSession,
        Bug::HistoryWithGap,
        Bug::TornTransaction,
        Bug::ReadWithoutRecall,
        Bug::GrantWithoutMarker,
        Bug::SyncWithoutWait,
        Bug::LossIgnored,
        Bug::SnapshotDataFreed,
        Bug::RewriteOvertakesWrite,
        Bug::ReadPassesWrite,
        Bug::WrittenBlockKept,
        Bug::HorizonAtMatchedIndex,
        Bug::HorizonSkipsSilentNode,
        Bug::FreedBodyCalledDead,
        Bug::InstallWithoutBodies,
        Bug::ExpiryFollowsDirectory,
        Bug::LockedFileExpires,
        Bug::FullNodeKeepsDeadBodies,
        Bug::ChangedFileExpires,
        Bug::InstalledBeforeSync,
    ];
}

/// Whether this process has the bug.
#[cfg(feature = "bugs")]
pub fn is_enabled(bug: Bug) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();
    *CHOSEN.get_or_init(chosen_by_environment) == Some(bug)
}

#[cfg(feature = "bugs")]
fn chosen_by_environment() -> Option<Bug> {
    let name = std::env::var("KEELFS_BUG").ok()?;
    Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == name)
}

#[cfg(not(feature = "bugs"))]
#[inline(always)]
pub const fn is_enabled(_: Bug) -> bool {
    false
}

/// An earlier name, kept for programs that use the library.
#[doc(hidden)]
pub use is_enabled as planted;
