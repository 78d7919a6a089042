//! Snapshots, with the programs that people use on them. Random trees go through them in [`super::backup::trees`].

use crate::cluster::write_behind::run;
use crate::common::{Cluster, PATIENCE, machine};
use keelfs::client::{Client, DifferenceKind, ErrorKind, LockOptions, RestoreOptions};

/// Holds [S2].
#[test]
fn programs_read_snapshots_with_every_mount_option_and_never_enter_them() {
    run(&Cluster::start(3, [1]), include_str!("programs.sh"));
}

/// Holds [S2].
#[test]
fn programs_still_create_an_entry_of_that_name() {
    for access in ["snapshots=root", "snapshots=owner"] {
        run(&Cluster::start_with(1, [1], &["-o", access]), include_str!("real-entry.sh"));
    }
}

/// Holds [S3], [E1].
#[test]
fn nobody_reads_through_a_snapshot_what_is_not_theirs() {
    run(&Cluster::start_with(1, [1], &["--tls", "-o", "snapshots=owner"]), include_str!("secrets.sh"));
}

#[test]
fn a_restore_undoes_what_diff_shows_and_respects_quotas_locks_and_watchers() {
    run(&Cluster::start_with(1, [1], &["-o", "notify"]), include_str!("undo.sh"));
}

/// Holds [B4].
#[test]
fn a_rollback_leaves_alone_what_has_not_changed() {
    run(&Cluster::start_with(1, [1], &["-o", "notify"]), include_str!("rollback.sh"));
}

/// Holds [B10].
#[test]
fn a_rollback_spares_the_files_that_its_snapshot_omits() {
    run(&Cluster::start_with(1, [1], &["--tls"]), include_str!("expiring.sh"));
}

/// Holds [B5].
#[test]
fn missing_names_come_back_without_harm_to_databases_and_hard_links() {
    run(&Cluster::start(1, [1]), include_str!("missing.sh"));
}

#[test]
fn a_dry_run_lists_what_a_restore_would_do() {
    run(&Cluster::start(1, [1]), include_str!("dry-run.sh"));
}

/// Holds [B6].
#[test]
fn a_restore_names_the_mounts_that_use_old_files() {
    run(&Cluster::start(1, [1]), include_str!("users.sh"));
}

/// Holds [B9].
#[test]
fn a_restore_spares_running_databases() {
    run(&Cluster::start(1, [1]), include_str!("databases.sh"));
}

#[test]
fn history_read_and_restore_follow_links_alike() {
    run(&Cluster::start(1, [1]), include_str!("links.sh"));
}

/// Holds [S3].
#[test]
fn the_past_opens_to_nobody_by_a_move_or_a_chmod() {
    run(&Cluster::start_with(1, [1], &["-o", "snapshots=owner"]), include_str!("access.sh"));
}

/// Holds [S1].
#[test]
fn a_snapshot_has_queued_changes_and_outlives_all_nodes() {
    machine::reserve(3);
    run(&Cluster::start_with(1, [1], &["-o", "write-behind"]), include_str!("durable.sh"));
}

#[test]
fn the_library_reads_compares_and_restores() {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can take snapshots");
    }
    let cluster = Cluster::start(1, []);
    let address = cluster.address(1);
    let program = async move {
        let client = Client::connect(&address).await?;
        let first = client.write("/f", "old").await?;
        client.create_snapshot("s").await?;
        let (second, snapshot) = (client.write("/f", "new").await?, client.snapshot("s").await?);
        assert_eq!(snapshot.diff(None).await?[0].kind, DifferenceKind::Modified);
        assert!(client.history("/f").await?.iter().map(|version| version.metadata.version()).eq([first, second]));
        let taken = snapshot.restore("/f", RestoreOptions::new()).await.unwrap_err();
        assert_eq!(taken.kind(), ErrorKind::AlreadyExists);
        assert!(taken.to_string().ends_with("delete it with RestoreOptions::replace"), "{taken}");
        client.write("/postmaster.pid", "1").await?;
        let running = snapshot.restore("/", RestoreOptions::new().replace(true)).await.unwrap_err();
        assert!(running.to_string().ends_with("add RestoreOptions::force"), "{running}");
        snapshot.restore("/", RestoreOptions::new().replace(true).force(true)).await?;
        let lock = client.lock("/f", LockOptions::new()).await?;
        let locked = snapshot.restore("/", RestoreOptions::new().replace(true)).await.unwrap_err();
        assert!(locked.to_string().contains("hold locks"), "{locked}");
        lock.unlock().await;
        snapshot.restore("/", RestoreOptions::new().replace(true)).await?;
        client.delete_snapshot("s").await?;
        assert_eq!(snapshot.read("/f").await.unwrap_err().kind(), ErrorKind::NotFound);
        client.read("/f").await
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    // In a task, so all these futures must be `Send`.
    let read = runtime.block_on(async { tokio::time::timeout(PATIENCE, tokio::spawn(program)).await });
    assert_eq!(read.expect("an end").expect("no panic").expect("no error").bytes, b"old");
}
