//! The rules of the mount, by their names in docs/kernel.md, and the settings in which they must hold.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The kernel drops the attributes that it may cache before they change.
    Notify,
    /// The kernel is not notified of other attributes.
    NotifyOnlyIfGranted,
    /// The kernel is not notified after the lease has ended.
    NotifyOnlyWithinLease,
    /// The kernel may cache only attributes that it has had for some time.
    GrantOnlyIfSettled,
    /// That time counts from a reply that nothing can have overtaken.
    SettleOnlyUndisturbed,
    /// Attributes are steady only while mode, owner, links and size stay the same, unless this mount changes them.
    SteadyOnlyIfSame,
    /// They are not steady if the inode has an ACL.
    SteadyOnlyWithoutAcl,
    /// Nor if the kernel may have cached an earlier ACL.
    SteadyOnlyIfNoAclWasRead,
    /// The kernel drops the attributes before a change of this mount too.
    NotifyBeforeOwnChange,
    /// A notification raises the size.
    Extend,
    /// During a resize of this mount, each `stat` raises the size, also that of a closed file.
    ExtendDuringResize,
    /// The pages are dropped before the size rises.
    DropPagesFirst,
    /// Threads that have found a page look at the size before it rises.
    AwaitReaders,
    /// A larger size waits until the reply to a change of attributes is processed.
    AwaitUnconditional,
    /// The refresher brings a smaller size before the reply.
    Refresh,
    /// The refresher asks again if the copy differs from its reply.
    CompareCopy,
    /// Replies to writes give way to replies with new permissions.
    GiveWay,
    /// The mount checks the permissions of an open again.
    CheckAgain,
}

/// Each rule, with a setting that needs it.
pub const RULES: [(Rule, Setting); 20] = [
    (Rule::Notify, BY_HANDLE),
    (Rule::NotifyOnlyIfGranted, BY_HANDLE),
    (Rule::NotifyOnlyWithinLease, BY_HANDLE),
    (Rule::GrantOnlyIfSettled, BY_HANDLE),
    (Rule::SettleOnlyUndisturbed, BY_HANDLE),
    (Rule::SteadyOnlyIfSame, BY_HANDLE),
    (Rule::SteadyOnlyWithoutAcl, BY_ACL),
    (Rule::SteadyOnlyIfNoAclWasRead, BY_ACL),
    (Rule::NotifyBeforeOwnChange, OVERWRITTEN_HERE),
    (Rule::Extend, GROWING),
    (Rule::ExtendDuringResize, TRUNCATED_BY_PATH),
    (Rule::ExtendDuringResize, TRUNCATED_HERE),
    (Rule::ExtendDuringResize, ALLOCATED_HERE),
    (Rule::DropPagesFirst, GROWING),
    (Rule::AwaitReaders, GROWING),
    (Rule::AwaitUnconditional, GROWING),
    (Rule::Refresh, SHRINKING),
    (Rule::CompareCopy, SHRINKING),
    (Rule::GiveWay, BY_PATH_WITH_WRITER),
    (Rule::CheckAgain, OPEN_WITH_WRITER),
];

/// A case in which the real type assumes that the kernel has taken a reply, although the kernel has discarded it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gap {
    /// New permissions count as accepted although an older reply overtakes them, so writes no longer give way.
    OvertakenPermissions,
    /// A truncation begins after the reply to a `stat` was sent, and before that reply is processed.
    TruncationAfterReply,
}

/// A call of this mount that extends the file, and whose reply may come long after the cluster has applied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resize {
    Truncate,
    Fallocate,
}

/// What the threads do with the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// `SEEK_END` in a file that grows.
    SeekEnd,
    /// `SEEK_END` in a file that shrinks.
    SeekBack,
    Open,
    /// A check of permissions after one request, as of a working directory.
    AccessByHandle,
    /// A check of permissions after two requests: the lookup, and the attributes.
    AccessByPath,
    /// A check of permissions by the ACL. Changes set and remove the ACL in turn.
    AccessByAcl,
    /// `fstat` of a file that is overwritten, so that only its times change.
    Stat,
    /// `stat` of a file that grows.
    StatSize,
}

#[derive(Clone, Copy, Debug)]
pub struct Setting {
    pub call: Call,
    /// A third thread on this mount writes to the file.
    pub has_writer: bool,
    /// A write or a `chown` on this mount can change the value too.
    pub has_own_changes: bool,
    /// So can this call.
    pub resize: Option<Resize>,
    /// A program on this mount has the file open.
    pub is_open: bool,
    /// A thread processes its reply in time, and before the next change completes.
    pub is_prompt: bool,
    /// The model corrects the real type in this case.
    pub closes: Option<Gap>,
}

const GROWING: Setting = Setting {
    call: Call::SeekEnd,
    has_writer: false,
    has_own_changes: false,
    resize: None,
    is_open: true,
    is_prompt: false,
    closes: None,
};
const GROWING_WITH_WRITER: Setting = Setting { has_writer: true, ..GROWING };
const GROWING_HERE: Setting = Setting { has_own_changes: true, ..GROWING };
const OVERWRITTEN_HERE: Setting = Setting { call: Call::Stat, ..GROWING_HERE };
const ALLOCATED_HERE: Setting = Setting { call: Call::StatSize, resize: Some(Resize::Fallocate), ..GROWING };
const TRUNCATED_HERE: Setting =
    Setting { resize: Some(Resize::Truncate), closes: Some(Gap::TruncationAfterReply), ..ALLOCATED_HERE };
const TRUNCATED_BY_PATH: Setting = Setting { is_open: false, ..TRUNCATED_HERE };
const SHRINKING: Setting = Setting { call: Call::SeekBack, ..GROWING };
const OPEN_WITH_WRITER: Setting = Setting { call: Call::Open, ..GROWING_WITH_WRITER };
const BY_ACL: Setting = Setting { call: Call::AccessByAcl, ..GROWING };
const BY_HANDLE: Setting = Setting { call: Call::AccessByHandle, ..BY_PATH };
const OWNED_HERE: Setting = Setting { has_own_changes: true, ..BY_HANDLE };
const BY_PATH: Setting = Setting { call: Call::AccessByPath, is_prompt: true, ..GROWING };
const BY_PATH_WITH_WRITER: Setting = Setting { has_writer: true, closes: Some(Gap::OvertakenPermissions), ..BY_PATH };

/// What is promised. V13 names the rest: the checks of the kernel alone, if a thread is late or a writer is busy.
pub const SETTINGS: [Setting; 14] = [
    GROWING,
    GROWING_WITH_WRITER,
    GROWING_HERE,
    OVERWRITTEN_HERE,
    ALLOCATED_HERE,
    TRUNCATED_HERE,
    TRUNCATED_BY_PATH,
    SHRINKING,
    OPEN_WITH_WRITER,
    BY_ACL,
    BY_HANDLE,
    OWNED_HERE,
    BY_PATH,
    BY_PATH_WITH_WRITER,
];
