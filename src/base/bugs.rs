//! Deliberate bugs that verify the tests: each is an error that systems like this one have had, and some test must
//! detect it.
//!
//! Only the cargo feature `bugs` compiles the bugs in, and only `tests/run/sim --bugs` enables that feature. The
//! environment variable `KEELFS_BUG` then selects one bug. The selection never changes within a process, so the state
//! machine stays deterministic.

/// The comment of each variant describes the wrong behaviour that the bug causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A retried request is executed again.
    NoDedup,
    /// A linearizable read is answered from the local state, without confirmation by the leader.
    LocalRead,
    /// The log reports a batch of entries as durable without syncing it.
    AcknowledgeBeforeSync,
    /// The log reports a vote as durable without syncing it.
    VoteNotSynced,
    /// The cluster time is the wall clock of the leader.
    WallClockExpiry,
    /// An expiry that the leader proposed removes the file even if its deadline was renewed in the meantime.
    ExpiryWithoutRecheck,
    /// Directory entries are not listed in the order of their cookies.
    UnorderedReaddir,
    /// The expected version is checked when a change is proposed, not when it is applied.
    CasNotAtomic,
    /// A name is removed even if it refers to another inode than the proposer saw.
    UnlinkWithoutCheck,
    /// At its start, a node mistakes damaged records that it had acknowledged for a torn write, and truncates them.
    TruncatedDamage,
    /// A leader is trusted although no majority has responded to it recently.
    TrustWithoutMajority,
    /// A restarted voter votes at once, although it may have promised a leader not to.
    VoteAfterRestart,
    /// A leader transfers its leadership before the leases that it has granted have ended.
    TransferAtOnce,
    /// A committed entry becomes visible before the leaseholders have heard it.
    AnnouncedUnheard,
    /// A new leaseholder answers before it has applied the entries that were visible before the lease.
    LeaseWithoutFirst,
    /// A node reports entries as heard before its clients have dropped the cached answers that the entries touch.
    HeardBeforeClients,
    /// A node with a lease answers from its state although it has not applied an entry that it has heard, and that
    /// touches the answer.
    HeardNotAwaited,
    /// A client caches an answer that an entry has outdated while the answer was in flight.
    KeptOvertaken,
    /// While its own change is in flight, a client caches answers that the change touches.
    WriterNotInvalidated,
    /// A client that has lost its node keeps its cached answers under the next lease.
    KeptFromEarlierLease,
    /// Leases continue after the machine has slept.
    LeaseOutlastsSleep,
    /// A node that is the only voter elects itself at once, although a leader may still be trusted.
    SoleVoterAtOnce,
    /// The holder of a lock has chosen a short lifetime for its session, but assumes the default lifetime.
    LockOutlastsSession,
    /// A node that has installed a Raft snapshot does not tell watchers that it lacks the events before that snapshot.
    HistoryWithGap,
    /// A transaction keeps its first step when the second one fails.
    TornTransaction,
    /// A node answers a query about an inode that is delegated to another client.
    ReadWithoutRecall,
    /// When a directory is delegated, other clients keep their cached answers that a name does not exist there.
    GrantWithoutMarker,
    /// `fsync` on a mount with write-behind does not wait until the cluster has the queued changes.
    SyncWithoutWait,
    /// A client that has lost queued changes continues in a new session.
    LossIgnored,
    /// The log frees data that only a snapshot of the tree has.
    SnapshotDataFreed,
    /// Defragmentation puts its copy of the old data in place although a client has overwritten that data meanwhile.
    RewriteOvertakesWrite,
    /// With write-behind, a read waits for an overlapping queued write only if the write covers the read's first byte.
    ReadPassesWrite,
    /// A client's own write invalidates only the first of the cached blocks that it changes.
    WrittenBlockKept,
    /// The horizon is computed from the entries that data nodes have acknowledged, instead of from their Raft
    /// snapshots.
    HorizonAtMatchedIndex,
    /// The horizon advances without regard to a data node that is silent.
    HorizonSkipsSilentNode,
    /// When a peer asks a witness for a body that the witness has freed, the witness claims that no file needs the
    /// body.
    FreedBodyCalledDead,
    /// A witness installs a Raft snapshot without the bodies above the horizon, which it is meant to keep.
    InstallWithoutBodies,
    /// The files in a directory still expire after the directory was moved out of a folder for temporary files.
    ExpiryFollowsDirectory,
    /// A file in a folder for temporary files expires while it is locked.
    LockedFileExpires,
    /// A node that is too full to catch up keeps the data of files that were deleted in the meantime.
    FullNodeKeepsDeadBodies,
    /// In a folder for temporary files whose `default-ttl` has the word `unchanged`, a change of a file does not renew
    /// the file's deadline.
    ChangedFileExpires,
    /// A node is offered a Raft snapshot whose entries it has already applied, and acknowledges that snapshot before
    /// these entries are durable on its own disk.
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
