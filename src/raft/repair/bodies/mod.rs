//! Copies the bodies of entries from one node to another.
//!
//! A node needs this when it receives a Raft snapshot, which refers to bodies but does not contain them, and when one
//! of its own bodies is damaged. A body is identified by the index of its entry, so any node that has the body can send
//! it. The sender verifies the body's checksums when it reads the body.
//!
//! A peer does not send a body that is dead in its own state, and the receiver goes on without that body. A
//! linearizable read first waits until all completed changes are applied, including the one that has made the body
//! dead.
//!
//! A witness frees even live bodies. It reports such a body as unreadable, and never as dead, so that the receiver asks
//! another node.

mod damaged;
mod fetcher;
mod search;
mod sender;

pub use damaged::{fetch_body, repair_body};
pub use fetcher::{FetchReason, Fetcher};
pub use search::{ALL_COMMITTED, all_missing, missing};
pub use sender::serve;
