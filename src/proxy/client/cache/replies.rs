//! Caches what the reply to an own change says, so that a program's next call needs no request.
//!
//! A reply has no dependencies, and may be outdated when it arrives. So it only updates answers that were current when
//! the command was sent, and that nothing but this command has touched since. Their dependencies still apply, because
//! these commands change no names. `tests/models/replies.rs` shows that each condition is needed.

use super::answers::CacheFill;
use super::parts::{Cache, Lease};
use super::values::{Cached, Key, Value};
use bytes::Bytes;
use keelfs_fs::{Answer, Attributes, Command, Object, Query};
use keelfs_protocol::Head;
use std::sync::Arc;

/// The current answers about an inode, from just before a command that changes nothing but this inode.
pub(super) struct Earlier {
    /// When the command began, by the cache's logical clock.
    since: u64,
    answers: Vec<(Query, Arc<Cached>)>,
    /// The whole content that the command gives the file.
    content: Option<Bytes>,
}

impl Cache {
    /// The answers that the reply to this command can update. Call this before the command touches them.
    pub(super) fn earlier_answers(&self, lease: &Lease, command: &Command, body: &Bytes) -> Option<Earlier> {
        let (ino, content) = match *command {
            Command::Replace { ino, .. } => (ino, Some(body.clone())),
            Command::Write { ino, .. } | Command::SetAttributes { ino, .. } => (ino, None),
            _ => return None,
        };
        let current = |query: Query| Some((query.clone(), self.current_entry(lease, &Key::Answer(query))?));
        let attributes = current(Query::Attributes { ino })?;
        let lookups = attributes.1.dependencies.iter().filter_map(|object| match object {
            Object::Name(parent, name) => Some(Query::Lookup { parent: *parent, name: name.clone() }),
            Object::Inode(_) => None,
        });
        let mut answers: Vec<_> = lookups.chain([Query::ListXattrs { ino }]).filter_map(current).collect();
        answers.push(attributes);
        Some(Earlier { since: lease.changes.now, answers, content })
    }

    /// Store the `earlier` answers as they are after the command. `fill` is the time of the command's end.
    pub(super) fn store_reply(&self, fill: CacheFill, earlier: Earlier, changed: Attributes) {
        for (query, cached) in earlier.answers {
            let answer = match &cached.value {
                Value::Answer(Ok(Answer::Attributes(old))) if old.ino == changed.ino => Answer::Attributes(changed),
                // These commands may remove an extended attribute, but add none.
                Value::Answer(Ok(Answer::Bytes(names))) if names.is_empty() => Answer::Bytes(Bytes::new()),
                _ => continue,
            };
            if let (Query::Attributes { ino }, Some(content)) = (&query, &earlier.content) {
                let head = Head { version: changed.version, size: changed.size };
                self.store_whole_file(fill, *ino, head, content, &cached.dependencies);
            }
            let dependencies = cached.dependencies.clone();
            let updated = Cached { requested_at: fill.requested_at, dependencies, value: Value::Answer(Ok(answer)) };
            self.entries.insert(Key::Answer(query), Arc::new(updated));
        }
    }
}

impl Earlier {
    /// Drop the answers that another change has touched. Call this while the command still counts as in flight. Another
    /// own change that is in flight outdates the answers by itself.
    pub(super) fn keep_undisturbed(&mut self, lease: &Lease) {
        self.answers.retain(|(_, cached)| lease.changes.are_untouched_but_in_flight(&cached.dependencies, self.since));
    }
}
