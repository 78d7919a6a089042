//! keelfs: a directory with the same content on all machines of a small cluster.
//!
//! Every change of the tree is a *command* in a Raft log. The *nodes* of the cluster agree on the order of the commands, and each
//! node applies them to the same deterministic state machine. The log also stores the data: the content of a file is a list of
//! references to log entries.
//!
//! # The rooms
//!
//! A *room* is a top-level module.
//!
//! | room | what it contains | may import |
//! |---|---|---|
//! | [`fs`] | the file system as a pure, deterministic state machine | nothing of ours |
//! | [`codec`] | encoding and decoding of values | `fs` |
//! | [`log`] | storage: the segmented log and the snapshots | `codec` |
//! | [`net`] | connections between nodes and from clients: frames, handshake, encryption, timeouts | `codec` |
//! | [`raft`] | replication: one node's replica; the only user of openraft | `fs codec log net` |
//! | [`volume`] | the interface of all front ends: submit commands, run queries, read data | `fs codec net raft` |
//! | [`fuse`] | mounts: kernel requests become commands and queries; the only user of fuser | `fs volume` |
//! | [`gateway`] | the front end for the cs733 text protocol | `fs volume` |
//! | [`monitor`] | metrics for Prometheus, the state of all nodes, and the status page | `fs fuse net raft volume` |
//! | [`node`] | the server process: start, background tasks, shutdown | all but `cli` |
//! | [`cli`] | the command line | all |
//!
//! `tests/rooms.rs` checks the imports against this table. All rooms may import [`limits`], which defines all limits, [`seeded`],
//! the deliberate bugs that verify the tests, [`repeated`], which logs repeated warnings only once per interval, [`pauses`] of
//! background work, and [`timings`], which counts operations and their times.
//!
//! # Glossary
//!
//! | term | meaning |
//! |---|---|
//! | node | a data directory and the server process that uses it |
//! | node id | the number of a node; never reused |
//! | process | one run of a program |
//! | member | a node that belongs to the cluster, as voter or learner |
//! | voter, learner | a member with a vote; a member that receives the log but has no vote |
//! | leader, follower, term, election | as in Raft |
//! | quorum, majority | more than half of the voters |
//! | admission | the check of a starting node by the other members, before it may vote |
//! | expulsion | the result of a failed admission: this data directory may never take part again |
//! | instance | a random number that identifies a data directory |
//! | incarnation, run | the number of starts of a data directory; a random number that identifies one start |
//! | authority | the certificate authority that signs the keys of all nodes and clients of a cluster |
//! | entry | an element of the Raft log: a command with its stamp and body, a membership, or a blank |
//! | index | the position of an entry in the log |
//! | stamp | the index and the times of an entry |
//! | commit | an entry is committed once it is durable on a majority |
//! | apply | execute a committed entry on the state of one replica |
//! | state | the whole file system at one index, without the data of files |
//! | snapshot | the state at one index, as a file |
//! | segment | one file of the log |
//! | request, response | messages between a client and a node, or between two nodes |
//! | command, reply | a change, which goes through the log; its result |
//! | query, answer | a read of the state of one replica, linearizable by default; its result |
//! | refusal | an error returned by the state machine; the same on all replicas |
//! | session | the registration of a client with the cluster; makes its commands exactly-once, and owns its locks and open files |
//! | cluster time | monotonic nanoseconds, set by leaders in entries; stands still while there is no leader |
//! | body | the data bytes of an entry; the state machine does not read them |
//! | inode | a file, directory or other object in the tree; its number is never reused |
//! | dentry | a directory entry: a name that refers to an inode |
//! | extent | a range of a file that refers to a range of an entry's body |
//! | version | the index of the entry that last changed the content of a file, or put the file in place of another |
//! | orphan | an inode without a name that a session may still have open |

mod backup;
pub mod bugs;
pub mod cli;
pub mod client;
pub mod codec;
pub mod fs;
pub mod fuse;
pub mod gateway;
pub mod limits;
pub mod log;
pub mod monitor;
pub mod net;
pub mod node;
pub mod raft;
pub mod telemetry;
mod text;
pub mod volume;

#[doc(hidden)]
pub use {
    bugs as seeded,
    raft::pauses,
    telemetry::{repeated, timings},
};
