//! Queries and commands with typed results.
//!
//! [`Answer`] and [`Reply`] are enums, but a caller knows which variant it will get. So each function here builds a
//! [`Query`], and names the type of its answer. Only [`typed`] has to handle a result of the wrong variant.

use bytes::Bytes;
use keelfs_fs::*;
use keelfs_protocol::Failure;
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// The `limit` of a page of a listing. All parts of a mount must use this one value, because the cache finds a page
/// only by the exact query.
pub const PAGE_ENTRIES: u32 = 256;

/// A query whose answer is a `T`.
pub struct Ask<T> {
    pub query: Query,
    answer: PhantomData<fn() -> T>,
}

/// A type that one variant of `R` contains, where `R` is [`Answer`] or [`Reply`].
pub trait Within<R>: Sized {
    /// `None`: the result is another variant.
    fn take(result: R) -> Option<Self>;
}

pub struct Page {
    pub entries: Vec<DirectoryEntry>,
    /// The end of the whole listing, not of this page: all current entries of the directory have cookies below `end`.
    pub end: u64,
}

pub struct LockedFiles {
    pub files: Vec<LockedFile>,
    /// The list may continue after this inode. `None`: it is complete.
    pub next: Option<Ino>,
}

/// The number of bytes that [`Command::CopyRange`] has copied.
pub struct Copied(pub u64);

/// Take the value out of an answer or a reply. Fails only because of a defect of keelfs.
pub fn typed<R, T: Within<R>>(result: R) -> Result<T, Failure> {
    T::take(result).ok_or_else(|| unexpected(std::any::type_name::<T>()))
}

fn unexpected(wanted: &str) -> Failure {
    let why = format!("the cluster's response is no {wanted}");
    tracing::error!("{why}");
    Failure::Stopped(why)
}

/// Each line has the pattern of a variant, the value to take from it, and the type of that value.
macro_rules! within {
    ($result:ty: $($kind:pat => $value:expr, $contained:ty;)*) => {$(
        impl Within<$result> for $contained {
            fn take(result: $result) -> Option<Self> {
                if let $kind = result { Some($value) } else { None }
            }
        }
    )*};
}

within! { Answer:
    Answer::Attributes(attributes) => attributes, Attributes;
    Answer::Bytes(bytes) => bytes, Bytes;
    Answer::Flag(flag) => flag, bool;
    Answer::Directory { entries, end } => Page { entries, end }, Page;
    Answer::Content(content) => content, Content;
    Answer::Offset(offset) => offset, Option<u64>;
    Answer::Lock(holder) => holder, Option<LockHolder>;
    Answer::LockStanding(status) => status, LockStatus;
    Answer::Usage(usage) => usage, Usage;
    Answer::Sessions(sessions) => sessions, Vec<SessionEntry>;
    Answer::Locks { files, next } => LockedFiles { files, next }, LockedFiles;
    Answer::Space(space) => space, Space;
    Answer::Quotas(quotas) => quotas, Vec<QuotaUse>;
    Answer::Details(details) => details, Details;
    Answer::Delegations(all) => all, Vec<DelegationEntry>;
    Answer::Losses(all) => all, Vec<Loss>;
    Answer::Incidents(all) => all, Vec<Incident>;
    Answer::Snapshots(all) => all, Vec<SnapshotEntry>;
    Answer::SnapshotSizes(sizes) => sizes, BTreeMap<LogIndex, SnapshotSize>;
    Answer::SnapshotSettings(settings) => settings, SnapshotSettings;
    Answer::Differences(differences) => differences, Differences;
}

within! { Reply:
    Reply::Attributes(attributes) => attributes, Attributes;
    Reply::Copied(bytes) => Copied(bytes), Copied;
    Reply::Session(id) => id, SessionId;
    Reply::Committed { index, .. } => index, LogIndex;
}

fn of<T: Within<Answer>>(query: Query) -> Ask<T> {
    Ask { query, answer: PhantomData }
}

pub fn lookup(parent: Ino, name: Name) -> Ask<Attributes> {
    of(Query::Lookup { parent, name })
}

pub fn delegations() -> Ask<Vec<DelegationEntry>> {
    of(Query::Delegations)
}

pub fn resolve(path: &[u8]) -> Ask<Attributes> {
    of(Query::Resolve { path: Bytes::copy_from_slice(path) })
}

pub fn attributes(ino: Ino) -> Ask<Attributes> {
    of(Query::Attributes { ino })
}

pub fn parent(ino: Ino) -> Ask<Attributes> {
    of(Query::Parent { ino })
}

pub fn read_link(ino: Ino) -> Ask<Bytes> {
    of(Query::ReadLink { ino })
}

pub fn read_directory(ino: Ino, after: u64, limit: u32) -> Ask<Page> {
    of(Query::ReadDirectory { ino, after, limit })
}

pub fn xattr(ino: Ino, name: Bytes) -> Ask<Bytes> {
    of(Query::Xattr { ino, name })
}

pub fn list_xattrs(ino: Ino) -> Ask<Bytes> {
    of(Query::ListXattrs { ino })
}

pub fn seek(ino: Ino, offset: u64, hole: bool) -> Ask<Option<u64>> {
    of(Query::Seek { ino, offset, hole })
}

pub fn empty_block(ino: Ino, offset: u64) -> Ask<Option<u64>> {
    of(Query::EmptyBlock { ino, offset })
}

pub fn test_lock(
    ino: Ino,
    session: SessionId,
    owner: LockOwner,
    range: LockRange,
    mode: LockMode,
) -> Ask<Option<LockHolder>> {
    of(Query::TestLock { ino, session, owner, range, mode })
}

pub fn lock_status(ino: Ino, session: SessionId, owner: LockOwner, range: LockRange) -> Ask<LockStatus> {
    of(Query::LockStanding { ino, session, owner, range })
}

pub fn usage() -> Ask<Usage> {
    of(Query::Usage)
}

pub fn sessions(after: SessionId, limit: u32) -> Ask<Vec<SessionEntry>> {
    of(Query::Sessions { after, limit })
}

pub fn locks(under: Ino, after: Ino, limit: u32) -> Ask<LockedFiles> {
    of(Query::Locks { under, after, limit })
}

pub fn space(ino: Ino) -> Ask<Space> {
    of(Query::Space { ino })
}

pub fn quotas(below: Ino, after: Ino, limit: u32) -> Ask<Vec<QuotaUse>> {
    of(Query::Quotas { below, after, limit })
}

pub fn path(ino: Ino) -> Ask<Bytes> {
    of(Query::Path { ino })
}

pub fn details(ino: Ino) -> Ask<Details> {
    of(Query::Details { ino })
}

pub fn snapshots(ino: Ino, within: Ino) -> Ask<Vec<SnapshotEntry>> {
    of(Query::Snapshots { ino, within })
}

pub fn omits_expiring(ino: Ino) -> Ask<bool> {
    of(Query::OmitsExpiring { ino })
}

pub fn hidden_snapshots() -> Ask<Bytes> {
    of(Query::HiddenSnapshots)
}

pub fn snapshot_sizes() -> Ask<BTreeMap<LogIndex, SnapshotSize>> {
    of(Query::SnapshotSizes)
}

pub fn snapshot_settings() -> Ask<SnapshotSettings> {
    of(Query::SnapshotSettings)
}

pub fn differences(old: Ino, new: Ino, from: (Ino, u32)) -> Ask<Differences> {
    of(Query::Differences { old, new, from })
}
