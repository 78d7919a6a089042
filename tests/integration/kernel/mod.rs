//! Every change against every way to observe it, on real mounts: what the kernel shows must be current. Holds [V1],
//! [V7], [V10], [V12], [V13], [V14], [N7].
//!
//! | part | method |
//! |---|---|
//! | [`sequences`] | a local directory gets the same [changes](change) and [observations](observe), and is the oracle |
//! | [`races`] | programs run at the same time, and a witness that cannot go back says what each must see at least |
//! | [`moves`] | directories move between parents on two mounts, while a third program keeps the kernel's locks busy |
//! | [`paths`] | a name changes while the kernel caches it, and the processors are overloaded |
//! | `src/fuse/kernel_cache/inode/tests` | a search through a model of the kernel and of the mount's rules, without any mount |
//!
//! The observing mount is a default one, one with `pages`, one with `notify`, one of a subdirectory, or one with a scoped certificate.
//! `tests/run/kernels` runs this test on older kernels, and on ARM with large pages. It needs root, to be another user.
//!
//! | variable | meaning |
//! |---|---|
//! | `KEELFS_SEED` | the first seed (1) |
//! | `KEELFS_KERNEL_MINUTES` | continue with further seeds for so long (0) |
//! | `KEELFS_KERNEL_SIZE` | the sequences for each kind of mount; the length of the races is in proportion (48) |
//! | `KEELFS_PROGRAM` | the program to test |
//! | `KEELFS_MOUNT_OPTIONS` | further options of the mounts, such as `write-behind` |

mod change;
mod findings;
mod mounts;
mod moves;
mod observe;
mod paths;
mod pauses;
mod races;
mod sequences;
mod tracepoint;

use crate::common::{lacks, machine, rounds, skip};
use findings::Findings;
use mounts::Mounts;
use std::time::{Duration, Instant};
use tracepoint::Tracepoint;

#[test]
fn the_kernel_shows_every_completed_change() {
    if lacks("setfacl") {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        return skip("only root can become another user");
    }
    machine::alone(run_seeds);
}

fn run_seeds() {
    let end = Instant::now() + Duration::from_secs(60 * rounds("KEELFS_KERNEL_MINUTES", 0) as u64);
    let (findings, size) = (Findings::default(), rounds("KEELFS_KERNEL_SIZE", 48) as u64);
    let tracepoint = Tracepoint::enable();
    for seed in rounds("KEELFS_SEED", 1) as u64.. {
        let mounts = Mounts::start();
        sequences::run(&mounts, seed, size, &findings);
        println!("seed {seed}, after the sequences: {findings}");
        moves::run(&mounts, seed, size, &findings);
        paths::run(&mounts, seed, size, &findings);
        println!("seed {seed}, after the paths: {findings}");
        races::run(&mounts, seed, size, &findings, &tracepoint);
        mounts.cluster.expect_agreement();
        println!("seed {seed}: {findings}");
        if Instant::now() >= end {
            break;
        }
    }
    assert!(findings.is_acceptable(), "{findings}");
}
