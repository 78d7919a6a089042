//! Tests of the finished binary as operators use it, with real processes, mounts and failures.
//!
//! Each test starts its own cluster. `cargo test --test integration cluster:: -- --nocapture` prints the steps. The
//! tests need `/dev/fuse`, the right to mount, and the programs that `scripts/test` installs.
//!
//! No test asserts how fast something is. What must happen is awaited with a generous limit. The only promised lower
//! bound, that nothing expires early, is measured from before the call.

mod ageing;
mod behind;
mod client;
mod clocks;
mod commands;
mod coordinate;
mod cs733;
mod failures;
mod files;
mod guides;
mod load;
mod locks;
mod machines;
mod manual;
mod monitoring;
mod outages;
mod package;
mod page;
mod security;
mod shell;
mod snapshots;
mod trees;
mod witness;
