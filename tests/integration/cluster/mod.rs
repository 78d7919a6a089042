//! Tests of the finished binary as operators use it, with real processes, mounts and failures.
//!
//! Each test starts its own cluster. `cargo test --test integration cluster:: -- --nocapture` prints the steps. The
//! tests need `/dev/fuse`, the right to mount, and the programs that `scripts/test --slow` installs.
//!
//! A test's folder is named after what the test checks, not after its tools.
//!
//! No test asserts how fast something is. What must happen is awaited with a generous limit. The only promised lower
//! bound, that nothing expires early, is measured from before the call.

mod backup;
mod commands;
mod coordination;
mod cs733;
mod disks;
mod files;
mod library;
mod load;
mod manual;
mod membership;
mod monitoring;
mod outages;
mod package;
mod releases;
mod security;
mod shell;
mod snapshots;
mod write_behind;
