//! Tests of the finished binary as operators use it, with real processes, mounts and failures.
//!
//! Each test starts its own cluster. `cargo test --test integration cluster:: -- --nocapture` prints the steps. The
//! tests need `/dev/fuse`, the right to mount, and the programs that `scripts/test` installs.
//!
//! No test asserts how fast something is. What must happen is awaited with a generous limit. The only promised lower
//! bound, that nothing expires early, is measured from before the call.

mod archives;
mod attributes;
mod backup;
mod behind;
mod churn;
mod client;
mod coherence;
mod confinement;
mod contention;
mod coordinate;
mod costs;
mod crowd;
mod cs733;
mod directory;
mod faults;
mod hangup;
mod inodes;
mod keys;
mod locks;
mod machines;
mod manual;
mod membership;
mod monitoring;
mod neighbours;
mod newcomer;
mod operating;
mod package;
mod page;
mod paths;
mod quotas;
mod recovery;
mod remount;
mod resources;
mod rights;
mod rot;
mod shell;
mod slips;
mod snapshots;
mod stalls;
mod storage;
mod strangers;
mod tls;
mod tools;
mod trees;
mod uploads;
