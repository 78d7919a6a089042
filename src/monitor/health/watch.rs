//! The overview of a whole cluster, once or again and again.

use super::backups::BackupsReport;
use super::clients::{self, ClientReport, PathReport};
use super::gather::gather_members;
use super::problem::{ClusterHealth, Problem};
use super::problems::{free_bytes, leaderless, may_fail, problems, summary};
use super::readiness::Readiness;
use super::report::{NodeReport, leader, newest};
use super::series::number;
use super::snapshots::SnapshotsReport;
use super::work::{Rates, Work};
use crate::names;
use keelfs_base::text::printable;
use keelfs_fs::Activity;
use keelfs_net::NodeId;
use keelfs_proxy::ClusterClient;
use keelfs_raft::Roster;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);
/// If the previous sample is older than this, the overview has no rates.
const RATES_MAX: Duration = Duration::from_secs(30);

/// The cluster at one moment.
#[derive(Clone, Debug, Serialize)]
pub struct Overview {
    /// Milliseconds since 1970, by the clock of the machine that asked.
    pub time_ms: u64,
    pub state: ClusterHealth,
    /// As in `keelfs status`.
    pub summary: String,
    pub leader: Option<NodeId>,
    pub voters: usize,
    /// How many more nodes may fail. `None`: no leader reaches a majority.
    pub may_fail: Option<usize>,
    /// The worst ones first.
    pub problems: Vec<Problem>,
    pub storage: Storage,
    pub tree_snapshots: Option<SnapshotsReport>,
    backups: Option<BackupsReport>,
    /// `None`: not known yet.
    pub rates: Option<Rates>,
    pub nodes: Vec<Member>,
    /// All mounts, and the other clients that make changes. Empty without a leader, and for a scoped certificate.
    pub clients: Vec<ClientReport>,
    /// Only [on request](Watch::with_paths), because not everybody may see all names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paths: Option<Vec<PathReport>>,
}

impl Overview {
    pub fn describe(&self, problem: &Problem) -> String {
        printable(problem.with_label(|id| self.report(id).map(NodeReport::label)).as_bytes())
    }

    pub fn report(&self, id: NodeId) -> Option<&NodeReport> {
        self.nodes.iter().map(|node| &node.report).find(|report| report.id == id)
    }

    /// Add a problem that only the caller's machine can see. That may worsen the verdict.
    pub fn add_problem(&mut self, problem: Problem) {
        self.problems.push(problem);
        self.problems.sort_by_key(|problem| problem.severity);
        let state = ClusterHealth::of(&self.problems);
        self.summary = self.summary.replacen(self.state.verdict(), state.verdict(), 1);
        self.state = state;
    }

    /// This is for a caller whose own request has reached no majority, although the reports of the nodes may look
    /// healthy.
    pub fn note_missing_majority(&mut self) {
        if self.state != ClusterHealth::Unavailable {
            self.state = ClusterHealth::Unavailable;
            self.summary = "unavailable".into();
            self.may_fail = None;
            self.problems.insert(0, leaderless());
        }
    }
}

/// Values that no responding node knows are null.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Storage {
    /// Files, directories and other objects.
    pub files: Option<u64>,
    pub file_bytes: Option<u64>,
    /// On the disk of the node that uses most.
    pub used_bytes: Option<u64>,
    /// What a majority of the nodes has space for.
    pub free_bytes: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Member {
    #[serde(flatten)]
    pub report: NodeReport,
    /// For people; may be empty.
    pub name: String,
    pub voter: bool,
    /// A voter on which the majority cannot [rely](Readiness).
    pub unready: bool,
    pub rates: Option<Rates>,
}

/// Takes samples of a cluster, and compares each with the one before.
pub struct Watch {
    client: ClusterClient,
    /// The members at the last response of any node. They are shown for as long as no node responds.
    last_members: Option<Members>,
    last_totals: Totals,
    down_since: BTreeMap<NodeId, Instant>,
    shows_paths: bool,
}

#[derive(Clone)]
struct Members {
    roster: Roster,
    addresses: BTreeMap<NodeId, SocketAddr>,
}

struct Totals {
    at: Instant,
    work: BTreeMap<NodeId, Work>,
}

impl Watch {
    pub fn new(client: ClusterClient) -> Watch {
        let last_totals = Totals { at: Instant::now(), work: BTreeMap::new() };
        Watch { client, last_members: None, last_totals, down_since: BTreeMap::new(), shows_paths: false }
    }

    pub fn with_paths(self, shows_paths: bool) -> Watch {
        Watch { shows_paths, ..self }
    }

    /// Takes at most a few seconds. `None`: no node has ever responded.
    pub async fn sample(&mut self) -> Option<Overview> {
        if let Some(members) = self.members().await {
            self.last_members = Some(members);
        }
        let Members { roster, addresses } = self.last_members.clone()?;
        let mut overview = self.sample_of(roster, addresses).await;
        self.keep_down_times(&mut overview.nodes);
        Some(overview)
    }

    /// Take a sample of the members in `roster`, which may come from any node.
    pub async fn sample_of(&mut self, mut roster: Roster, addresses: BTreeMap<NodeId, SocketAddr>) -> Overview {
        let (reports, metrics) = gather_members(&self.client, &roster, addresses.clone()).await;
        // Only the leader's roster says which nodes the leader reaches, so it replaces the given one.
        let leader_and_address = leader(&reports).and_then(|leader| Some((leader, *addresses.get(&leader)?)));
        let mut activity = Activity::default();
        if let Some((leader, address)) = leader_and_address {
            let deadline = Instant::now() + MEMBERS_TIMEOUT;
            roster = self.client.roster_of(leader, address, deadline).await.unwrap_or(roster);
            activity = self.client.activity_of(leader, address, deadline).await.unwrap_or_default();
        }
        let rates = self.advance_rates(&metrics);
        let paths = self.shows_paths.then(|| clients::paths(&activity));
        Overview { paths, ..overview(reports, &roster, &metrics, &rates, clients::clients(&activity)) }
    }

    async fn members(&self) -> Option<Members> {
        let deadline = Instant::now() + MEMBERS_TIMEOUT;
        let roster = self.client.roster(deadline).await.ok()?;
        let addresses = self.client.addresses(&roster, Instant::now() + MEMBERS_TIMEOUT).await;
        Some(Members { roster, addresses })
    }

    /// Usually the leader reports for how long a node has been down. But there may be no leader, or a new one to which
    /// the node has never responded. Then the count continues from the previous sample.
    fn keep_down_times(&mut self, nodes: &mut [Member]) {
        let now = Instant::now();
        let before = std::mem::take(&mut self.down_since);
        for report in nodes.iter_mut().map(|node| &mut node.report).filter(|report| !report.responds()) {
            let by_leader = report.down_seconds.and_then(|seconds| now.checked_sub(Duration::from_secs(seconds)));
            let since = by_leader.or(before.get(&report.id).copied()).unwrap_or(now);
            report.down_seconds = Some((now - since).as_secs());
            self.down_since.insert(report.id, since);
        }
    }

    /// The rates of each node since the previous sample. The totals in `metrics` are kept for the next call.
    fn advance_rates(&mut self, metrics: &BTreeMap<NodeId, String>) -> BTreeMap<NodeId, Rates> {
        let work = metrics.iter().map(|(node, metrics)| (*node, Work::parse(metrics))).collect();
        let previous = std::mem::replace(&mut self.last_totals, Totals { at: Instant::now(), work });
        let current = &self.last_totals;
        let elapsed = current.at - previous.at;
        if elapsed > RATES_MAX {
            return BTreeMap::new();
        }
        let rates = current.work.iter().filter_map(|(node, work)| {
            let earlier = previous.work.get(node)?;
            Some((*node, work.since(earlier, elapsed)?))
        });
        rates.collect()
    }
}

fn overview(
    reports: Vec<NodeReport>,
    roster: &Roster,
    metrics: &BTreeMap<NodeId, String>,
    rates: &BTreeMap<NodeId, Rates>,
    clients: Vec<ClientReport>,
) -> Overview {
    let mut problems = problems(&reports, roster);
    problems.extend(clients::old_mounts(&clients, &reports));
    let state = ClusterHealth::of(&problems);
    let readiness = Readiness::of(&reports, roster);
    let leader = leader(&reports);
    // Followers may be behind.
    let best_metrics = leader.and_then(|leader| metrics.get(&leader)).or_else(|| metrics.values().next());
    let of_tree = |series| number(best_metrics?, series);
    let storage = Storage {
        files: of_tree(names::FILES),
        file_bytes: of_tree(names::FILE_BYTES),
        used_bytes: reports.iter().filter_map(|report| report.log_bytes).max(),
        free_bytes: free_bytes(&reports, roster),
    };
    let total_rates = rates.values().copied().reduce(|mut total, rates| {
        total += rates;
        total
    });
    Overview {
        time_ms: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64,
        summary: summary(&reports, roster),
        leader,
        voters: roster.nodes.values().filter(|entry| entry.voter).count(),
        // A leader that responds, but reaches no majority, gives `Some(0)`. That would read as if the cluster worked.
        may_fail: may_fail(&reports, roster).filter(|_| state != ClusterHealth::Unavailable),
        problems,
        storage,
        tree_snapshots: newest(&reports, |report| &report.tree_snapshots).cloned(),
        backups: newest(&reports, |report| &report.backups).cloned(),
        rates: total_rates,
        nodes: reports.into_iter().map(|report| member(report, roster, &readiness, rates)).collect(),
        state,
        clients,
        paths: None,
    }
}

fn member(report: NodeReport, roster: &Roster, readiness: &Readiness, rates: &BTreeMap<NodeId, Rates>) -> Member {
    let entry = roster.nodes.get(&report.id);
    Member {
        name: entry.map(|entry| entry.member.name.clone()).unwrap_or_default(),
        voter: entry.is_some_and(|entry| entry.voter),
        unready: readiness.unready.contains_key(&report.id),
        rates: rates.get(&report.id).copied(),
        report,
    }
}
