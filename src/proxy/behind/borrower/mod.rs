//! What a client knows of its delegation, and which entries it sends next. This is plain data under one lock: nothing
//! here waits or sends.
//!
//! A client has at most one delegation. Grants, changes and the return go through the same queue. The cluster confirms
//! each request with a *status* (`DelegationStatus`), which describes the delegation after the request. For example:
//!
//! 1. A command needs the inode 5. Its caller adds 5 to [`Borrower::next_grant`], and waits.
//! 2. The sender calls [`Borrower::next_request`], which queues a grant for 5, and for inodes that will probably be
//!    needed.
//! 3. [`Borrower::confirm`] gets the status. That begins the delegation, and copies the granted inodes into its shadow.
//!    The waiting command now runs on the shadow. Later grants add inodes to the same delegation.
//! 4. The delegation is recalled, or the client becomes idle. `next_request` queues the return.
//! 5. The status of the return names no delegation, so `confirm` drops the shadow.
//!
//! Invariants:
//!
//! * At most one grant is queued or in flight.
//! * No change is queued after the return, because the cluster would refuse it.
//! * The shadow is used only for `SHADOW_VALID_TIME` after the last confirmed request was first sent. The cluster waits
//!   longer than that for a silent borrower, so no other client can have changed the inodes meanwhile.

mod delegation;
mod requests;
mod responses;
mod state;
mod times;

pub use responses::SendTime;
pub use state::Borrower;
