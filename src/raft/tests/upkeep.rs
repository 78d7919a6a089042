//! Background work that must fit a large or old cluster.

use super::*;
use crate::repair::scrub_progress::ScrubProgress;

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_continues_after_a_restart_and_remembers_its_end() {
    let mut cluster = Cluster::start(1).await;
    for number in 0..40 {
        cluster.put(&number.to_string(), body(number, 10_000)).await;
    }
    ScrubProgress { next: Some(0), ..ScrubProgress::default() }.save(&cluster.replica(1).parts.log).await;
    let mut restart = async |scrub_bytes_per_second| {
        cluster.stop(1).await;
        cluster.tuning = Tuning { scrub_bytes_per_second, ..TUNING };
        cluster.boot(1).await;
        cluster.replica(1)
    };
    let slow = restart(10_000).await;
    until("a part of the pass", || slow.status().scrub.bytes > 130_000).await;
    assert_eq!(slow.scrub_ended_seconds(), None);
    drop(slow);

    let fast = restart(1 << 30).await;
    until("its end", || fast.status().scrub.passes == 1).await;
    let (bytes, ended) = (fast.status().scrub.bytes, fast.scrub_ended_seconds().unwrap());
    assert!((100_000..380_000).contains(&bytes), "{bytes} bytes after the restart");
    drop(fast);

    let idle = restart(0).await;
    until("the time of that end", || idle.scrub_ended_seconds() == Some(ended)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_state_is_written_less_often() {
    let mut cluster = Cluster::start(1).await;
    for number in 0..16 {
        let ino = cluster.put(&number.to_string(), Bytes::new()).await.ino;
        let (name, value, mode) = ("user.large".into(), body(number, 60_000), keelfs_fs::XattrMode::Any);
        cluster.propose(Command::SetXattr { ino, name, value, mode }, Bytes::new()).await.unwrap();
    }
    let mut snapshots = std::collections::BTreeSet::new();
    for number in 0..40 {
        cluster.put("data", body(number, 500_000)).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        snapshots.insert(cluster.replica(1).status().snapshot);
    }
    assert!((2..=5).contains(&snapshots.len()), "snapshots of 1 MB for 20 MB of data: {snapshots:?}");
}
