//! How three things are encoded on disk: an entry's `command` bytes, this node's vote, and a Raft snapshot's metadata.
//!
//! ```text
//! command:        format (1 byte) · bincode of Recorded
//! vote:           format (1 byte) · bincode of StoredVote
//! snapshot meta:  format (1 byte) · bincode of StoredMeta
//! ```
//!
//! The body of an entry is separate: raw bytes in the log and on the wire. openraft's own serialization is not used, so
//! that a new version of openraft changes no format. `tests/fixtures` contains one value of each format.

use crate::base::types::*;
use bytes::Bytes;
use keelfs_base::codec::{self, CodecError};
use keelfs_fs::{ClusterTime, Request, Timestamp};
use keelfs_log::{self as log, Body, EntryId};
use keelfs_protocol::Member;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The format version of everything in this module.
const FORMAT: u8 = 2;

/// The content of an entry as it is stored, without the body. `keelfs log` shows it.
///
/// The parameter lets [`stamp`] encode the two times without the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Recorded<C = Stamped> {
    /// A leader's first entry.
    Blank,
    Membership(StoredMembers),
    Command(C),
}

/// Decode the `command` bytes of an entry.
pub fn recorded(command: &[u8]) -> Result<Recorded, CodecError> {
    decode_formatted("command", command)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembers {
    /// One set of voters, or the old and the new set during joint consensus.
    configs: Vec<BTreeSet<u64>>,
    /// All members, including learners.
    nodes: BTreeMap<u64, Member>,
}

impl StoredMembers {
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }
}

/// Votes are ordered by their fields, from top to bottom, and a greater vote may replace a smaller one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredVote {
    pub term: u64,
    pub node: u64,
    /// A majority has granted the vote, so `node` leads.
    pub committed: bool,
}

/// A membership, with the log entry that has set it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersAt {
    /// `None`: this is the empty membership before the first entry.
    entry: Option<EntryId>,
    members: StoredMembers,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMeta {
    pub last: EntryId,
    pub membership: MembersAt,
}

/// `what` names the value in errors.
pub fn encode_formatted<T: Serialize>(what: &'static str, value: &T) -> Result<Bytes, CodecError> {
    let mut bytes = codec::encode(what, value)?;
    bytes.insert(0, FORMAT);
    Ok(bytes.into())
}

pub fn decode_formatted<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => codec::decode(what, rest),
        Some((found, _)) => {
            Err(CodecError::Undecodable { what, why: format!("format {found}, this build reads {FORMAT}") })
        }
        None => Err(CodecError::Undecodable { what, why: "no bytes".into() }),
    }
}

/// Decode the bytes of [`keelfs_log::Log::vote`].
pub fn decode_vote(bytes: &[u8]) -> Result<StoredVote, CodecError> {
    decode_formatted("vote", bytes)
}

/// Encode a request without its times. The leader takes the times only afterwards, and [`stamp`] adds them.
pub fn encode_request(request: &Request) -> Result<Vec<u8>, CodecError> {
    codec::encode("request", request)
}

/// The `command` bytes of an entry, from the times and the result of [`encode_request`].
///
/// bincode encodes a struct or a tuple as its fields in a row, and the request is the last field of [`Stamped`]. So the
/// encoded times, followed by the encoded request, are exactly the encoding of a `Recorded::Command(Stamped)`.
pub fn stamp(cluster: ClusterTime, wall: Timestamp, request: &[u8]) -> Result<Bytes, CodecError> {
    let times = encode_formatted("command", &Recorded::Command((cluster, wall)))?;
    Ok([&times, request].concat().into())
}

#[cfg(test)]
pub fn encode_command(stamped: &Stamped) -> Result<Bytes, CodecError> {
    stamp(stamped.cluster, stamped.wall, &encode_request(&stamped.request)?)
}

pub fn to_stored(entry: &Entry) -> Result<log::Entry, CodecError> {
    let no_body = || Body::Bytes(Bytes::new());
    let (command, body) = match &entry.payload {
        EntryPayload::Blank => (encode_formatted("blank entry", &Recorded::<&Stamped>::Blank)?, no_body()),
        EntryPayload::Membership(members) => {
            (encode_formatted("membership", &Recorded::<&Stamped>::Membership(members.into()))?, no_body())
        }
        EntryPayload::Normal(proposal) => (proposal.command.clone(), proposal.body.clone()),
    };
    Ok(log::Entry { id: entry_id(entry.log_id), command, body })
}

pub fn from_stored(entry: log::Entry) -> Result<Entry, CodecError> {
    Ok(Entry { log_id: log_id(entry.id), payload: decode(&entry.command, entry.body)? })
}

pub fn decode(command: &Bytes, body: Body) -> Result<Payload, CodecError> {
    Ok(match recorded(command)? {
        Recorded::Blank => EntryPayload::Blank,
        Recorded::Membership(members) => EntryPayload::Membership(members.try_into()?),
        Recorded::Command(stamped) => {
            EntryPayload::Normal(Proposal { command: command.clone(), stamped: Arc::new(stamped), body })
        }
    })
}

impl From<&Membership> for StoredMembers {
    fn from(membership: &Membership) -> StoredMembers {
        StoredMembers {
            configs: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, node)| (*id, node.clone())).collect(),
        }
    }
}

impl TryFrom<StoredMembers> for Membership {
    type Error = CodecError;
    fn try_from(stored: StoredMembers) -> Result<Membership, CodecError> {
        Membership::new(stored.configs, stored.nodes)
            .map_err(|e| CodecError::Undecodable { what: "membership", why: e.to_string() })
    }
}

impl From<Vote> for StoredVote {
    fn from(vote: Vote) -> StoredVote {
        StoredVote { term: vote.leader_id.term, node: vote.leader_id.node_id, committed: vote.committed }
    }
}

impl From<StoredVote> for Vote {
    fn from(stored: StoredVote) -> Vote {
        let leader_id = LeaderId { term: stored.term, node_id: stored.node };
        Vote { leader_id, committed: stored.committed }
    }
}

impl From<&StoredMembership> for MembersAt {
    fn from(membership: &StoredMembership) -> MembersAt {
        MembersAt { entry: membership.log_id().map(entry_id), members: membership.membership().into() }
    }
}

impl TryFrom<MembersAt> for StoredMembership {
    type Error = CodecError;
    fn try_from(stored: MembersAt) -> Result<StoredMembership, CodecError> {
        Ok(StoredMembership::new(stored.entry.map(log_id), stored.members.try_into()?))
    }
}

impl StoredMeta {
    /// `None`: no entry is applied yet.
    pub fn new(meta: &SnapshotMeta) -> Option<StoredMeta> {
        let last = entry_id(meta.last_log_id?);
        Some(StoredMeta { last, membership: (&meta.last_membership).into() })
    }

    pub fn snapshot_meta(&self) -> Result<SnapshotMeta, CodecError> {
        let last_membership = self.membership.clone().try_into()?;
        Ok(SnapshotMeta { last_log_id: Some(log_id(self.last)), last_membership })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{Command, Credentials, Ino, Sequence, SessionId};
    use keelfs_protocol::TargetRole;

    /// Bytes of these formats are on disks, so they may never change their meaning. Each line is a name and bytes in
    /// hex.
    const FIXTURE: &str = include_str!("../../../tests/fixtures/raft-formats.txt");

    fn stamped() -> Arc<Stamped> {
        Arc::new(Stamped {
            cluster: ClusterTime(1_500_000_000),
            wall: Timestamp { seconds: 1_700_000_000, nanos: 250 },
            request: Request {
                session: SessionId(7),
                sequence: Sequence(3),
                first_outstanding: Sequence(2),
                credentials: Credentials { uid: 1000, gid: 100 },
                command: Command::Write { ino: Ino(42), offset: 4096, length: 5 },
            },
        })
    }

    fn entry(payload: Payload) -> Entry {
        Entry { log_id: log_id(EntryId { term: 4, node: 2, index: 1000 }), payload }
    }

    fn entries() -> Vec<(&'static str, Entry)> {
        let two = Member { name: "two".into(), becomes: TargetRole::Instead(9), ..Member::at("10.0.0.2:7000") };
        let nodes = BTreeMap::from([(1, Member::at("10.0.0.1:7000")), (2, two)]);
        let joint = Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes).unwrap();
        let command = encode_command(&stamped()).unwrap();
        let body = Body::Bytes(Bytes::from_static(b"hello"));
        vec![
            ("blank", entry(EntryPayload::Blank)),
            ("membership", entry(EntryPayload::Membership(joint))),
            ("empty-membership", entry(EntryPayload::Membership(Membership::default()))),
            ("command", entry(EntryPayload::Normal(Proposal { command, stamped: stamped(), body }))),
        ]
    }

    fn meta() -> StoredMeta {
        let id = |index| EntryId { term: 4, node: 2, index };
        let membership = Membership::new(vec![BTreeSet::from([1])], BTreeMap::from([(1, Member::at("h:1"))]));
        let last_membership = StoredMembership::new(Some(log_id(id(900))), membership.unwrap());
        StoredMeta::new(&SnapshotMeta { last_log_id: Some(log_id(id(1000))), last_membership }).unwrap()
    }

    const VOTE: StoredVote = StoredVote { term: 9, node: 3, committed: true };

    fn line(name: &str, bytes: &[u8]) -> String {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{name} {hex}\n")
    }

    #[test]
    fn a_stamped_request_is_the_encoding_of_both_together() {
        let whole = encode_formatted("command", &Recorded::Command(&*stamped())).unwrap();
        assert_eq!(encode_command(&stamped()).unwrap(), whole);
    }

    #[test]
    fn the_formats_do_not_change() {
        let mut found = String::new();
        for (name, entry) in entries() {
            found += &line(name, &to_stored(&entry).unwrap().command);
        }
        found += &line("vote", &encode_formatted("vote", &VOTE).unwrap());
        found += &line("snapshot-meta", &encode_formatted("snapshot meta", &meta()).unwrap());
        assert_eq!(found, FIXTURE);
    }

    #[test]
    fn stored_values_are_read_back() {
        for (name, entry) in entries() {
            assert_eq!(from_stored(to_stored(&entry).unwrap()).unwrap(), entry, "{name}");
        }
        let bytes = encode_formatted("snapshot meta", &meta()).unwrap();
        let back: StoredMeta = decode_formatted("snapshot meta", &bytes).unwrap();
        assert_eq!(back, meta());
        assert_eq!(StoredVote::from(Vote::from(VOTE)), VOTE);
    }

    #[test]
    fn unknown_formats_and_damage_are_errors() {
        let good = encode_command(&stamped()).unwrap();
        let body = || Body::Absent(5);
        let mut newer = good.to_vec();
        newer[0] = FORMAT + 1;
        let error = decode(&newer.into(), body()).unwrap_err().to_string();
        assert!(error.contains("format 3, this build reads 2"), "{error}");
        for length in 0..good.len() {
            assert!(decode(&good.slice(..length), body()).is_err(), "{length} bytes of {}", good.len());
        }
        assert!(decode(&[&good[..], b"x"].concat().into(), body()).is_err(), "a trailing byte");
        // A voter that is not among the members: openraft would refuse it later.
        let bad = StoredMembers { configs: vec![BTreeSet::from([1])], nodes: BTreeMap::new() };
        let bad = encode_formatted("membership", &Recorded::<&Stamped>::Membership(bad)).unwrap();
        assert!(decode(&bad, body()).is_err());
    }
}
