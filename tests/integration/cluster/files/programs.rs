//! Ordinary programs, unchanged, on three mounts.

use crate::common::process::{Finished, shell};
use crate::common::{Cluster, TEST_LIMIT, lacks};
use std::path::Path;

/// What users try first. Each script works on one mount and checks the others; at the end the contents of all three are
/// compared.
#[test]
fn ordinary_programs_work_and_all_mounts_show_the_same() {
    if lacks("git sqlite3") {
        return;
    }
    let cluster = Cluster::start(3, [1, 2, 3]);
    run(&cluster, "files and directories", include_str!("programs/files.sh"));
    run(&cluster, "archives", include_str!("programs/archives.sh"));
    run(&cluster, "64 MiB through dd", include_str!("programs/big-file.sh"));
    run(&cluster, "a git repository", include_str!("programs/git.sh"));
    run(&cluster, "a sqlite database", include_str!("programs/sqlite.sh"));
    run(&cluster, "the same on all mounts", include_str!("programs/compare.sh"));
    run(&cluster, "remove what was made", include_str!("programs/remove.sh"));
    cluster.expect_agreement();
}

/// `$A`, `$B` and `$C` are the mounts, `$OUTSIDE` is a local directory, and `$SOURCE` has files to copy.
fn run(cluster: &Cluster, what: &str, script: &str) -> Finished {
    println!("{what}");
    let variables: [(&str, &Path); 5] = [
        ("A", cluster.at(1)),
        ("B", cluster.at(2)),
        ("C", cluster.at(3)),
        ("OUTSIDE", &cluster.outside("")),
        ("SOURCE", Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src"))),
    ];
    shell(script, &variables, TEST_LIMIT).expect_success()
}
