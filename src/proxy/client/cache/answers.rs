//! Stores the answers to queries, and finds them again.
//!
//! One answer often implies others. For example, a listing also answers the lookup of each of its names, and the query
//! for the attributes of each of its inodes.

use super::parts::{Cache, Lease};
use super::values::{Cached, Key, Value};
use bytes::Bytes;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::syntax::{self, Virtual};
use keelfs_fs::{Answer, Attributes, DirectoryEntry, Ino, Object, Query, Refusal};
use keelfs_protocol::LeasedAnswer;
use std::net::SocketAddr;
use std::sync::Arc;

/// The start of a *fill*, a request whose answer may be cached.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheFill {
    /// The node of the lease, to which the request must go.
    pub(crate) node: SocketAddr,
    /// By the logical clock.
    pub(crate) requested_at: u64,
}

impl Cache {
    /// `None`: there is no lease. Then one is requested in the background.
    pub(crate) fn begin_fill(&self) -> Option<CacheFill> {
        let lease = self.lease.read();
        match lease.node {
            Some(node) if lease.is_valid(&self.awake) => Some(CacheFill { node, requested_at: lease.changes.now }),
            _ => {
                self.lease_wanted.notify_one();
                None
            }
        }
    }

    pub(crate) fn answer(&self, query: &Query) -> Option<Result<Answer, Refusal>> {
        let lease = self.valid_lease()?;
        if let Some(answer) = self.current_answer(&lease, query) {
            return Some(answer);
        }
        match query {
            // With an empty list of extended attributes, the requested one does not exist. Virtual attributes are not
            // in the list.
            Query::Xattr { ino, name } if syntax::virtual_name(name).is_none() => {
                let names = self.current_answer(&lease, &Query::ListXattrs { ino: *ino })?;
                (names == Ok(Answer::Bytes(Bytes::new()))).then_some(Err(Refusal::NoSuchXattr))
            }
            Query::Xattr { ino, name }
                if syntax::virtual_name(name).and_then(Virtual::named) == Some(Virtual::Version) =>
            {
                let Ok(Answer::Attributes(found)) = self.current_answer(&lease, &Query::Attributes { ino: *ino })?
                else {
                    return None;
                };
                Some(Ok(Answer::Bytes(found.version.0.to_string().into())))
            }
            _ => None,
        }
    }

    fn current_answer(&self, lease: &Lease, query: &Query) -> Option<Result<Answer, Refusal>> {
        match &self.current_entry(lease, &Key::Answer(query.clone()))?.value {
            Value::Answer(answer) => Some(answer.clone()),
            _ => None,
        }
    }

    pub(super) fn current_entry(&self, lease: &Lease, key: &Key) -> Option<Arc<Cached>> {
        self.entries.get(key).filter(|cached| lease.is_current(cached))
    }

    /// Cache an answer, and the answers to other queries that follow from it.
    pub(crate) fn store_answer(&self, mut fill: CacheFill, query: &Query, leased: &LeasedAnswer) {
        let Some(dependencies) = &leased.dependencies else { return };
        if bugs::is_enabled(Bug::KeptOvertaken) {
            fill.requested_at = self.lease.read().changes.now;
        }
        let dependencies = Arc::<[Object]>::from(&dependencies[..]);
        match (&leased.answer, query) {
            (Ok(Answer::Attributes(attributes)), Query::Lookup { .. } | Query::Attributes { .. }) => {
                return self.store_attributes(fill, query.clone(), *attributes, &dependencies, &leased.without_xattrs);
            }
            (Ok(Answer::Directory { entries, .. }), Query::ReadDirectory { ino, .. }) => {
                for entry in entries {
                    self.store_lookup(fill, *ino, entry, &leased.without_xattrs);
                }
            }
            _ => {}
        }
        let cached =
            Cached { requested_at: fill.requested_at, dependencies, value: Value::Answer(leased.answer.clone()) };
        self.entries.insert(Key::Answer(query.clone()), Arc::new(cached));
    }

    fn store_lookup(&self, fill: CacheFill, parent: Ino, entry: &DirectoryEntry, without_xattrs: &[Ino]) {
        // The attributes depend on the inode and on all its names, because removing a name changes the link count. The
        // listing shows only one name, so a file with several names is not cached.
        let Some(dependencies) = entry.attributes.dependencies_at(parent, &entry.name) else { return };
        let lookup = Query::Lookup { parent, name: entry.name.clone() };
        self.store_attributes(fill, lookup, entry.attributes, &Arc::from(dependencies), without_xattrs);
    }

    /// Cache attributes as the answer to this query, and to a query for the inode's attributes.
    fn store_attributes(
        &self,
        CacheFill { requested_at, .. }: CacheFill,
        query: Query,
        attributes: Attributes,
        dependencies: &Arc<[Object]>,
        without_xattrs: &[Ino],
    ) {
        let cached = |answer| {
            Arc::new(Cached { requested_at, dependencies: dependencies.clone(), value: Value::Answer(Ok(answer)) })
        };
        let ino = attributes.ino;
        let found = cached(Answer::Attributes(attributes));
        self.entries.insert(Key::Answer(Query::Attributes { ino }), found.clone());
        self.entries.insert(Key::Answer(query), found);
        // The list is not sorted, but it is short unless the answer is a listing.
        if without_xattrs.contains(&ino) {
            self.entries.insert(Key::Answer(Query::ListXattrs { ino }), cached(Answer::Bytes(Bytes::new())));
        }
    }
}
