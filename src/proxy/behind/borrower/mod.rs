//! What a client knows of its delegation, and which entries it sends next. This is plain data under one lock: nothing
//! here waits or sends.
//!
//! With write-behind, a command completes in the client's memory, and is sent later. That is safe only for inodes that
//! no other client can see or change meanwhile. A *delegation* reserves such inodes for one client, its *holder*.
//!
//! A client has at most one delegation. A *grant* is a log entry that delegates inodes to the client, which has then
//! *borrowed* them. The client executes commands on the *shadow*, a state with copies of these inodes, and queues the
//! changes. The *return* gives all inodes back. Another client that needs one of the inodes *recalls* the delegation,
//! which asks for the return.
//!
//! A task, the *sender*, sends grants, changes and the return through the same queue. The cluster *confirms* each
//! request with a *status* (`DelegationStatus`), which describes the delegation after the request. For example:
//!
//! 1. A command needs the inode 5. Its caller adds 5 to [`Borrower::next_grant`], and waits.
//! 2. The sender calls [`Borrower::next_request`], which queues a grant for 5, and for inodes that will probably be
//!    needed.
//! 3. [`Borrower::confirm`] gets the status. That begins the delegation, and copies the granted inodes into its
//!    shadow. The waiting command now runs on the shadow. Later grants add inodes to the same delegation.
//! 4. The delegation is recalled, or the client becomes idle. `next_request` queues the return.
//! 5. The status of the return names no delegation, so `confirm` drops the shadow.
//!
//! Invariants:
//!
//! * At most one grant is queued or in flight.
//! * No change is queued after the return, because the cluster would refuse it.
//! * The shadow is used only for `SHADOW_VALID_TIME` after the last confirmed request was first sent. The cluster waits
//!   longer than that for a silent holder, so no other client can have changed the inodes meanwhile.
//!
//! `state` defines the [`Borrower`], and `delegation` the delegation. `requests` chooses what is sent next, and
//! `responses` applies each status. `times` chooses the file times of queued changes.

mod delegation;
mod requests;
mod responses;
mod state;
mod times;

pub use responses::SendTime;
pub use state::Borrower;
