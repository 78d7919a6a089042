//! Cluster time after a downtime of the whole cluster.

use super::*;
use crate::members::downtime::{age_record, recorded_time};
use keelfs_fs::ClusterTime;

const HOUR_NS: u64 = 3_600_000_000_000;

impl Cluster {
    /// Stop all nodes, change their records of the time as if they had stopped so many hours earlier, and start them
    /// again. Returns by how many hours cluster time has advanced.
    async fn stop_for(&mut self, hours: [i64; 3]) -> u64 {
        self.put("before", body(1, 10)).await;
        self.agree().await;
        let seen = self.replica(1).state().cluster_time();
        for replica in self.running() {
            let is_recorded = || recorded_time(&replica.parts.log).is_some_and(|recorded| recorded >= seen);
            until("the last stamp is recorded", is_recorded).await;
        }
        for id in 1..=3 {
            self.stop(id).await;
        }
        for (node, hours) in self.nodes.iter().zip(hours) {
            age_record(&Log::open(node.directory.path()).unwrap(), hours);
        }
        for id in 1..=3 {
            self.boot(id).await;
        }
        self.put("after", body(2, 10)).await;
        self.agree().await;
        let ClusterTime(now) = self.replica(1).state().cluster_time();
        // Up to a second is lost.
        (now - seen.0 + 2_000_000_000) / HOUR_NS
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_time_advances_by_the_downtime_that_a_majority_confirms() {
    let mut cluster = Cluster::start(3).await;
    assert_eq!(cluster.stop_for([2, 2, 2]).await, 2);
    assert_eq!(cluster.stop_for([0, 9, 0]).await, 0, "one clock is ahead");
    assert_eq!(cluster.stop_for([-1, -1, -1]).await, 0, "all clocks were set back");
}

/// Holds [L12].
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_is_late_also_if_no_entry_was_made_meanwhile() {
    let mut cluster = Cluster::start(1).await;
    let ino = cluster.put("file", Bytes::new()).await.ino;
    let leader = cluster.leader().await;
    let heard = leader.state().cluster_time();
    tokio::time::sleep(Duration::from_nanos(keelfs_base::timing::COMMAND_AGE_NS_MAX) + Duration::from_secs(1)).await;
    let request = cluster.request(Command::Append { ino, length: 4 });
    let propose = |heard| leader.propose_unless_late(request.clone(), body(1, 4), Some(heard));
    assert_eq!(propose(heard).await, Err(TryError::Late));
    propose(leader.state().cluster_time()).await.unwrap().unwrap();
}
