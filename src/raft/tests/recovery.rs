//! A new cluster from the log of one node.

use super::*;
use crate::base::blocking::durable;

const LENGTH: usize = 100_000;

/// The node was fetching the bodies of a snapshot when the others were lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bodies_of_the_lost_cluster_never_become_contents() {
    let disk = SimulatedDisk::new();
    let mut cluster = Cluster::start_on(vec![disk.clone()], 1 << 20).await;
    let mut files = vec![cluster.put("old", body(0, LENGTH)).await];
    cluster.stop(1).await;
    let log = Log::open_on(Arc::new(disk), Options { segment_bytes: 1 << 20, ..Options::default() }).unwrap();
    let last = log_end(&log).unwrap().unwrap().last;
    log.save_committed(log.entry_id(files[0].version.0 - 1));
    for index in files[0].version.0..last.index + 20 {
        durable(|done| log.import_body(index, body(200, LENGTH), done)).await.unwrap();
    }
    lead_alone(&log, 1, &cluster.nodes[0].address.into(), last).await.unwrap();
    drop(log);

    cluster.boot(1).await;
    for number in 1..20 {
        files.push(cluster.put(&number.to_string(), body(number, LENGTH)).await);
    }
    let (leader, middle) = (cluster.leader().await, files[10].version.0);
    until("the entries are purged", || leader.status().purged >= middle).await;
    until("the foreign bodies are freed", || !leader.parts.log.has_import(last.index + 1)).await;
    drop(leader);
    cluster.stop(1).await;
    cluster.boot(1).await;
    cluster.agree().await;
    for (number, file) in (0..).zip(files) {
        assert!(read(&cluster.replica(1), file.ino).await == body(number, LENGTH), "file {number}");
    }
}
