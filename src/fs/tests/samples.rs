//! A sample of every query, for the tests of scoped certificates, caches, snapshots and write-behind.

use super::*;
use strum::VariantNames;

/// Every variant of [`Query`]. A query with two inodes appears twice, with `ino` in each place.
fn queries(ino: Ino) -> Vec<Query> {
    let (session, owner, range) = (SessionId(1), LockOwner::Posix(1), LockRange { start: 0, end: 9 });
    let lookups = ["a", "b", "c", "d"].map(|text| Query::Lookup { parent: ino, name: name(text) });
    let xattrs = ["a", "user.keelfs.ttl", "user.keelfs.version"].map(|text| Query::Xattr { ino, name: text.into() });
    let others = [
        Query::Resolve { path: "a/a".into() },
        Query::Attributes { ino },
        Query::Parent { ino },
        Query::ReadLink { ino },
        Query::ReadDirectory { ino, after: 0, limit: 9 },
        Query::ListXattrs { ino },
        Query::Content { ino, offset: 0, length: 99 },
        Query::Seek { ino, offset: 0, hole: false },
        Query::TestLock { ino, session, owner, range, mode: LockMode::Exclusive },
        Query::LockStanding { ino, session, owner, range },
        Query::Usage,
        Query::Sessions { after: SessionId(0), limit: 9 },
        Query::Locks { under: ino, after: Ino(0), limit: 9 },
        Query::Space { ino },
        Query::Quotas { below: ino, after: Ino(0), limit: 9 },
        Query::Details { ino },
        Query::Path { ino },
        Query::Delegations,
        Query::Snapshots { ino, within: Ino::ROOT },
        Query::Snapshots { ino: Ino::ROOT, within: ino },
        Query::SnapshotSizes,
        Query::SnapshotSettings,
        Query::Differences { old: ino, new: Ino::ROOT, from: (Ino(0), 0) },
        Query::Differences { old: Ino::ROOT, new: ino, from: (Ino(0), 0) },
        Query::Losses,
        Query::EmptyBlock { ino, offset: 0 },
        Query::HiddenSnapshots,
        Query::Incidents,
        Query::OmitsExpiring { ino },
    ];
    lookups.into_iter().chain(xattrs).chain(others).collect()
}

/// The samples that name `ino`. They are found without [`Query::inode`], so that tests notice a wrong arm there.
pub fn queries_about(ino: Ino) -> Vec<Query> {
    let about_another = queries(Ino(ino.0 + 1));
    queries(ino).into_iter().filter(|query| !about_another.contains(query)).collect()
}

#[test]
fn every_query_has_a_sample() {
    let sampled: Vec<&str> = queries(Ino::ROOT).iter().map(Into::into).collect();
    let missing: Vec<_> = Query::VARIANTS.iter().filter(|variant| !sampled.contains(variant)).collect();
    assert!(missing.is_empty(), "add a sample of {missing:?} to `queries`");
}
