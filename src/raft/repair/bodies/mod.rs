//! Copies the bodies of entries from one node to another.
//!
//! A node needs this when it receives a Raft snapshot, which refers to bodies but does not contain them, and when one
//! of its own bodies is damaged. A body is identified by the index of its entry, which is the same on all nodes, so any
//! node that has the body can send it. The sender verifies the body's checksums when it reads the body.
//!
//! A body is *live* while a file refers to it, and *dead* afterwards. A peer does not send a dead body. For example:
//!
//! 1. A node receives a Raft snapshot of index 80, in which a file refers to body 42. Its [`Fetcher`] asks a peer for
//!    that body.
//! 2. The peer has applied entry 90, which deleted the file. It responds that body 42 is dead at index 90.
//! 3. The node goes on without body 42. A linearizable read first waits until all completed changes are applied,
//!    including entry 90, so no such read needs the body.
//!
//! A witness frees even live bodies, up to its *horizon*: the index up to which enough data nodes have them. It reports
//! such a body as unreadable, and never as dead, so that the receiver asks another node.
//!
//! [`search`] finds the bodies that a log lacks, [`fetcher`] asks the peers for them, and [`sender`] responds on the
//! peer. [`damaged`] uses a fetcher to replace a single damaged body.

mod damaged;
mod fetcher;
mod search;
mod sender;

pub use damaged::{fetch_body, repair_body};
pub use fetcher::{FetchReason, Fetcher};
pub use search::{ALL_COMMITTED, all_missing, missing};
pub use sender::serve;
