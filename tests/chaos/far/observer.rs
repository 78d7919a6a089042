//! The proof that a run had distance: the far node responded late, and its mount returned leases and took new ones.
//!
//! A thread asks the far node for its metrics again and again. It misses short gaps between two leases, so it counts
//! too few returns.

use super::{Link, ROUND_TRIP};
use crate::cluster::Cluster;
use crate::run::Report;
use keelfs_proxy::ClusterClient;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_millis(20);
const RESPONSE_TIME: Duration = Duration::from_secs(2);
/// A run is void if the far mount has returned its lease less often.
const RETURNS_MIN: usize = 2;

pub struct Observer<'a> {
    link: &'a Link,
    /// A witness gives no leases. Its mount gets them from a near node, among that node's other clients.
    is_witness: bool,
    /// Dropping this ends the thread.
    running: mpsc::Sender<()>,
    thread: JoinHandle<Vec<Sample>>,
}

/// One response of the far node.
struct Sample {
    took: Duration,
    term: u64,
    has_leased_client: bool,
}

impl<'a> Observer<'a> {
    pub fn start(cluster: &Cluster, link: &'a Link) -> Result<Observer<'a>, String> {
        let client = cluster.client_of(link.place).ok_or("cannot create a client of the far node")?;
        let is_witness = cluster.witnesses().contains(&link.place);
        // Earlier traffic proves nothing about this run.
        link.take_traffic();
        let (running, stopped) = mpsc::channel();
        let place = link.place;
        let thread = thread::spawn(move || observe(&client, place, &stopped));
        Ok(Observer { link, is_witness, running, thread })
    }

    pub fn finish(self, report: &mut Report) {
        drop(self.running);
        let samples = self.thread.join().expect("the samples of the far node");
        report_round_trip(&samples, report);
        report_traffic(self.link, report);
        if !self.is_witness {
            report_returns(&samples, report);
        }
    }
}

fn observe(client: &ClusterClient, place: u64, stopped: &mpsc::Receiver<()>) -> Vec<Sample> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let mut samples = Vec::new();
    while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
        samples.extend(runtime.block_on(sample(client, place)));
    }
    samples
}

/// `None` if the node does not respond, as during many faults.
async fn sample(client: &ClusterClient, place: u64) -> Option<Sample> {
    let address = crate::cluster::socket_address(place);
    let asked = Instant::now();
    // The status has the id, which changes when the node is replaced.
    let status = client.status_of(address, asked + RESPONSE_TIME).await.ok()?;
    let took = asked.elapsed();
    let metrics = client.metrics_of(status.node, address, Instant::now() + RESPONSE_TIME).await?;
    let term = gauge(&metrics, "keelfs_raft_term")?;
    let clients = gauge(&metrics, r#"keelfs_leases{holder="client"}"#)?;
    Some(Sample { took, term, has_leased_client: clients > 0 })
}

fn gauge(metrics: &str, name: &str) -> Option<u64> {
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    value.parse().ok()
}

/// A busy machine only makes responses later, so it cannot fail this check.
fn report_round_trip(samples: &[Sample], report: &mut Report) {
    let Some(shortest) = samples.iter().map(|sample| sample.took).min() else {
        report.void.push("the far node never showed its metrics".into());
        return;
    };
    let what = format!("the fastest of {} responses of the far node took {} ms", samples.len(), shortest.as_millis());
    if shortest < ROUND_TRIP { report.void.push(what) } else { report.notes.push(what) }
}

fn report_traffic(link: &Link, report: &mut Report) {
    let traffic = link.take_traffic();
    report.notes.push(format!("{} packets were delayed, and {} were lost", traffic.delayed, traffic.lost));
    if link.loss_percent > 0 && traffic.lost == 0 {
        report.void.push("no packet was lost".into());
    }
}

fn report_returns(samples: &[Sample], report: &mut Report) {
    let returns = count_returns(samples);
    let what = format!("the far mount was seen to return its lease and take a new one {returns} times");
    if returns < RETURNS_MIN { report.void.push(what) } else { report.notes.push(what) }
}

/// An election ends all leases, so a lease counts only if it has ended within its term.
fn count_returns(samples: &[Sample]) -> usize {
    let last_lease = samples.iter().rposition(|sample| sample.has_leased_client).unwrap_or(0);
    let pairs = samples[..last_lease].windows(2);
    let within_term = pairs.filter(|pair| pair[0].term == pair[1].term);
    within_term.filter(|pair| pair[0].has_leased_client && !pair[1].has_leased_client).count()
}
