//! Models, and the state machine against one. These tests only compute: they need no cluster and no mount.

mod leases;
mod replies;
mod search;
mod state_machine;
mod turns;
