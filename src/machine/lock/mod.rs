//! Supervises the command of `keelfs lock`, so that no process of the command outlives the lock.
//!
//! For example, two machines run a database under the same lock, and the machine that has the lock is cut off. Its lock
//! expires, and the other machine starts its database. By then the first database must be dead, even if its `keelfs
//! lock` was killed or stopped. So there are three levels of processes:
//!
//! * The *holder* is `keelfs lock` itself. It renews the lock ([`supervisor`]), and controls the guard ([`job`]).
//! * The [*guard*](guard) is its child, which keeps track of all processes of the command, and kills them at the
//!   deadline.
//! * The *command* is the child of the guard, with all processes that it starts.
//!
//! The *deadline* is the time until which the lock is certain to be held. Each renewal moves it forward.

mod deadline;
pub mod guard;
pub mod job;
mod processes;
pub mod supervisor;
