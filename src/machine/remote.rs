//! The connection to a running cluster: which nodes this process contacts, with which certificate, and for how long.
//!
//! A subcommand builds one [`Remote`] from its flags or the machine's settings, and asks everything through it. For
//! example, `keelfs member list` needs the [*roster*](Remote::roster), which is the membership as one node knows it,
//! and `keelfs ls` needs the [tree](Remote::tree).
//!
//! The time limit counts from the creation of the `Remote`, so the requests of a subcommand share it.
//!
//! A `Remote` must not mix the nodes of two clusters. Two steps narrow down which nodes it accepts:
//!
//! 1. Its creator may know the id of the cluster, as from a data directory. That is the *expected* cluster. If the user
//!    has named only addresses, no cluster is expected, and the addresses may lead to nodes of several clusters.
//! 2. Before its first request, the `Remote` asks the nodes for their cluster, and *chooses* one. Later requests go
//!    only to nodes of the chosen cluster.

use crate::client::{self, Chosen, NODES_VARIABLE, TreePath, choose_cluster, look_up, no_response};
use crate::fs::{LogIndex, Query, Refusal, SessionEntry, SessionId};
use crate::machine::console::warn;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::machine::settings::local::Local;
use crate::monitor::health::{NodeReport, Overview, Readiness, Watch, gather_members};
use crate::net::{Keys, NodeAddress, NodeId};
use crate::proxy::{Client as ClusterClient, Failure, NodeStatus, Proxy, ask};
use crate::raft::{MemberChange, MemberChanged, MemberError, Roster};
use crate::text::plain;
use crate::timing::MAJORITY_TIMEOUT;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The cluster directory that is used if the arguments name no cluster.
pub const DEFAULT_DIR: &str = "./cluster";

/// How long the leader may take to respond when another node has responded already.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node may take to test whether it can reach an address.
const REACH_TIMEOUT: Duration = Duration::from_secs(5);
const SESSIONS_PER_REQUEST: u32 = 1000;

/// A running cluster: the nodes to contact, the certificate, and the time limit of the subcommand.
pub struct Remote {
    /// A client that accepts any node of the expected `cluster`. [`Remote::client`] returns it until a cluster is
    /// chosen.
    initial_client: ClusterClient,
    keys: Option<Keys>,
    /// The id of the expected cluster. Nil: any cluster that responds.
    cluster: Uuid,
    /// The cluster that [`Remote::check_access`] has chosen.
    chosen: OnceLock<ChosenCluster>,
    nodes: Vec<SocketAddr>,
    pub timeout: Duration,
    started: Instant,
}

/// The id of a cluster, and a client of only that cluster.
struct ChosenCluster {
    id: Uuid,
    client: ClusterClient,
}

impl Remote {
    /// The cluster of this machine's settings. `keys` names a certificate directory other than the machine's own.
    pub fn of_machine(local: &Local, keys: Option<&Path>, timeout: Duration) -> ExitResult<Remote> {
        let (cluster, nodes) = local.cluster()?.ok_or_else(|| {
            if local.needs_root() {
                return ExitError::usage(
                    "only root can read the keys of this machine: use sudo, or give --node and your own keys with --tls",
                );
            }
            ExitError::usage(format!(
                "which cluster? There is none in {DEFAULT_DIR}: name nodes with --node HOST:PORT (or {NODES_VARIABLE}), or a \
                 cluster's directory with --dir. After `keelfs setup`, root needs neither"
            ))
        })?;
        let addresses = look_up(&nodes)?;
        let keys = client::load_keys(local.keys(keys).as_deref())?;
        Remote::to(addresses, cluster, keys, timeout)
    }

    /// The cluster at these addresses. With a nil `cluster`, any cluster is accepted.
    pub fn to(nodes: Vec<SocketAddr>, cluster: Uuid, keys: Option<Keys>, timeout: Duration) -> ExitResult<Remote> {
        let client = ClusterClient::with_keys(nodes.clone(), cluster, keys.clone());
        let initial_client = client.context(|| "cannot reach a cluster".into())?;
        Ok(Remote { initial_client, keys, cluster, chosen: OnceLock::new(), nodes, timeout, started: Instant::now() })
    }

    /// The client of the chosen cluster, or the initial client if none is chosen yet.
    pub fn client(&self) -> &ClusterClient {
        self.chosen.get().map_or(&self.initial_client, |chosen| &chosen.client)
    }

    pub fn keys(&self) -> Option<&Keys> {
        self.keys.as_ref()
    }

    /// Whether this client has a certificate. Then the nodes have certificates, too.
    pub fn has_keys(&self) -> bool {
        self.keys.is_some()
    }

    /// Converts a path of this client to a path from the root of the whole tree, as a backup records it. The two differ
    /// with a scoped certificate, whose client sees the certificate's directory as `/`.
    pub fn whole_path(&self, path: &TreePath) -> String {
        let scope = self.keys.as_ref().and_then(Keys::limit);
        let directory = scope.as_ref().map(|scope| &scope.path[..]).filter(|directory| *directory != b"/");
        let whole = match directory {
            None => path.as_bytes().to_vec(),
            Some(directory) if path.is_root() => directory.to_vec(),
            Some(directory) => [directory, path.as_bytes()].concat(),
        };
        whole.escape_ascii().to_string()
    }

    /// The time limit of the subcommand.
    pub fn deadline(&self) -> Instant {
        self.started + self.timeout
    }

    /// A proxy whose session has this purpose as its label.
    pub fn proxy(&self, purpose: &str) -> Proxy {
        client::Client::with_session(self.client(), purpose, self.timeout).proxy
    }

    /// A client for access by path. It opens a session when it first needs one, and the caller must then close the
    /// client, as [`Remote::with_tree`] does. A subcommand that only reads metadata needs no session.
    pub async fn tree(&self) -> ExitResult<client::Client> {
        self.check_access().await?;
        let mut tree = client::Client::with_session(self.client(), &purpose(), self.timeout);
        tree.umask = crate::machine::process::umask();
        Ok(tree)
    }

    /// Use the tree, and end the session afterwards. If the work fails on full disks, the error also says how much
    /// space snapshots take.
    pub async fn with_tree<T>(&self, work: impl AsyncFnOnce(&client::Client) -> ExitResult<T>) -> ExitResult<T> {
        let tree = self.tree().await?;
        let mut result = work(&tree).await;
        if let Err(ExitError { message, .. }) = &mut result
            && tree.proxy.has_met_full_disks()
            && let Some(advice) = tree.space_in_snapshots().await
        {
            *message += &format!("; {advice}");
        }
        tree.close().await;
        result
    }

    /// Like [`Remote::with_tree`], for a subcommand that runs for long. The user may have named only one node, which
    /// may fail at any moment, so the client first learns the addresses of all members.
    pub async fn with_all_nodes<T>(&self, work: impl AsyncFnOnce(&client::Client) -> ExitResult<T>) -> ExitResult<T> {
        self.check_access().await?;
        self.client().learn_members(self.deadline().min(Instant::now() + LEADER_TIMEOUT)).await;
        self.with_tree(work).await
    }

    /// Fails if no node runs, or if the nodes refuse this client. This is [`Remote::choose_cluster`], with the error
    /// type of a subcommand.
    pub async fn check_access(&self) -> ExitResult {
        Ok(self.choose_cluster().await?)
    }

    /// Asks the nodes for their cluster, and uses only that cluster from then on. If the nodes are slow to answer, this
    /// succeeds without choosing, and the next call asks again.
    pub async fn choose_cluster(&self) -> client::Result {
        if self.chosen.get().is_some() {
            return Ok(());
        }
        let chosen = choose_cluster(&self.initial_client, &self.nodes, self.keys.as_ref(), self.deadline()).await?;
        if let Some(Chosen { cluster, client, warning }) = chosen {
            // Of several tasks that choose at the same time, only one warns.
            self.chosen.get_or_init(|| {
                if let Some(warning) = &warning {
                    warn(warning);
                }
                ChosenCluster { id: cluster, client }
            });
        }
        Ok(())
    }

    /// The id of the cluster that responds.
    pub async fn cluster(&self) -> ExitResult<Uuid> {
        self.check_access().await?;
        let known = self.known_cluster();
        if !known.is_nil() {
            return Ok(known);
        }
        // The nodes were too slow for `check_access` to choose a cluster. Wait for the first node that responds.
        let status = self.initial_client.status(self.deadline()).await.map_err(|_| self.no_response())?;
        Ok(status.cluster)
    }

    /// The id of the chosen or else the expected cluster. Nil: none is expected, and none has responded yet.
    fn known_cluster(&self) -> Uuid {
        self.chosen.get().map_or(self.cluster, |chosen| chosen.id)
    }

    /// A new `Remote` for the same nodes, which expects the cluster that responds now. It accepts no other cluster that
    /// may later respond at these addresses. Unlike [`Remote::choose_cluster`], this fails if no node responds in time.
    pub async fn pinned(self) -> ExitResult<Remote> {
        self.check_access().await?;
        let cluster = self.client().status(self.deadline()).await.map_err(|_| self.no_response())?.cluster;
        Remote::to(self.nodes, cluster, self.keys, self.timeout)
    }

    /// Whether a majority responds within this time. Only a query that a majority confirms shows that.
    pub async fn has_majority(&self, limit: Duration) -> bool {
        let session_label = "status";
        let deadline = self.deadline().min(Instant::now() + limit);
        // The query may go to a node that is catching up, which answers only when it has caught up. So if there is no
        // answer after a fifth of the time, the same query is also sent to the leader.
        let through_leader = async {
            tokio::time::sleep(limit / 5).await;
            let roster = self.client().roster(deadline).await.ok()?;
            let leader = self.leader_in(&roster).await?;
            Some(is_confirmed_by_majority(leader.proxy(session_label), deadline).await)
        };
        tokio::select! {
            is_confirmed = is_confirmed_by_majority(self.proxy(session_label), deadline) => is_confirmed,
            Some(true) = Box::pin(through_leader) => true,
        }
    }

    /// A client that contacts only the leader that this roster names.
    async fn leader_in(&self, roster: &Roster) -> Option<ClusterClient> {
        let leader = roster.nodes.get(&roster.leader?)?;
        let address: NodeAddress = leader.member.address.parse().ok()?;
        self.only(address.looked_up().await.ok()?).ok()
    }

    /// The membership according to the leader; without one, according to the first node that responds.
    pub async fn roster(&self) -> ExitResult<Roster> {
        self.check_access().await?;
        let roster = self.client().roster(self.deadline()).await.map_err(|_| self.no_response())?;
        let Some(leader) = self.leader_in(&roster).await else { return Ok(roster) };
        let deadline = self.deadline().min(Instant::now() + LEADER_TIMEOUT);
        Ok(leader.roster(deadline).await.unwrap_or(roster))
    }

    /// Have the leader change the membership, after any change that is in progress: several nodes may join at the same
    /// time. The inner `Err` is the leader's refusal.
    pub async fn change_members(&self, change: MemberChange) -> Result<Result<MemberChanged, String>, Failure> {
        loop {
            let changed = self.client().change_members(change.clone(), self.deadline()).await;
            let must_wait =
                matches!(&changed, Ok(Err(why)) if MemberError::from(why.clone()) == MemberError::InProgress);
            if !must_wait || Instant::now() + RETRY_INTERVAL >= self.deadline() {
                return changed;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// The members that are witnesses, according to the node that has sent this roster.
    pub async fn witnesses(&self, roster: &Roster) -> ExitResult<Vec<NodeId>> {
        // Only the leader knows which nodes respond, so only its roster has a failure tolerance.
        let is_of_leader = roster.failure_tolerance().is_some();
        if is_of_leader
            && let Some(leader) = self.leader_in(roster).await
            && let Ok(witnesses) = leader.witnesses(Instant::now() + LEADER_TIMEOUT).await
        {
            return Ok(witnesses);
        }
        // Fetching the roster may have used up the time limit, so this request gets a minimum of time.
        let deadline = self.deadline().max(Instant::now() + LEADER_TIMEOUT);
        self.client().witnesses(deadline).await.map_err(|_| self.no_response())
    }

    /// What each of these members says about itself.
    pub async fn reports(&self, roster: &Roster) -> Vec<NodeReport> {
        // Earlier steps may have used up the time limit, so this one gets a minimum of time.
        let deadline = self.deadline().max(Instant::now() + LEADER_TIMEOUT);
        let addresses = self.client().addresses(roster, deadline).await;
        let (reports, _) = Box::pin(gather_members(self.client(), roster, addresses)).await;
        reports
    }

    /// The state and the problems of the cluster with these members. A name that does not resolve within `lookup_time`
    /// counts as down.
    pub async fn overview(&self, roster: Roster, lookup_time: Duration) -> Overview {
        let addresses = self.client().addresses(&roster, Instant::now() + lookup_time).await;
        Box::pin(Watch::new(self.client().clone()).sample_of(roster, addresses)).await
    }

    /// The [overview](Remote::overview), and whether a majority has confirmed a read. A leader that has lost its
    /// majority may not have noticed, so the reports alone are not enough.
    pub async fn confirmed_overview(&self) -> ExitResult<(Overview, bool)> {
        let roster = self.roster().await?;
        // Looking up the members' names may take a third of the time limit, but gets a minimum of time.
        let lookup_time = LEADER_TIMEOUT.max(self.timeout / 3);
        let (mut overview, has_majority) =
            tokio::join!(self.overview(roster, lookup_time), self.has_majority(MAJORITY_TIMEOUT));
        // The overview says how many nodes may fail only if it has seen a leader with a majority.
        let has_seen_leader = overview.may_fail.is_some();
        if !has_majority {
            overview.note_missing_majority();
        } else if !has_seen_leader {
            // The confirmed read proves that there is a leader. So an election has ended since the nodes reported, and
            // the overview is out of date.
            overview = self.overview(self.roster().await?, lookup_time).await;
        }
        Ok((overview, has_majority))
    }

    /// Which of these members the majority can rely on.
    pub async fn readiness(&self, roster: &Roster) -> Readiness {
        Readiness::of(&self.reports(roster).await, roster)
    }

    /// The members whose names resolve, according to the first node that responds.
    pub async fn members(&self) -> ExitResult<BTreeMap<NodeId, SocketAddr>> {
        self.check_access().await?;
        let members = self.client().members(self.deadline()).await;
        members.map_err(|_| self.no_response())
    }

    /// The metrics of the first node that responds. The outer `Err` is that of [`Remote::check_access`], and the inner
    /// one is that of the request for the metrics.
    pub async fn metrics(&self) -> ExitResult<Result<String, Failure>> {
        self.check_access().await?;
        Ok(self.client().metrics(self.deadline()).await)
    }

    fn no_response(&self) -> ExitError {
        no_response(&self.nodes).into()
    }

    /// The members according to the node at this address; none if it does not respond.
    pub async fn members_at(&self, address: SocketAddr, deadline: Instant) -> BTreeMap<NodeId, SocketAddr> {
        match self.only(address) {
            Ok(client) => client.members(deadline).await.unwrap_or_default(),
            Err(_) => BTreeMap::new(),
        }
    }

    /// The status of the node at this address. The node need not belong to the chosen cluster, only to the expected
    /// one, if any.
    pub async fn status_of(&self, address: SocketAddr, deadline: Instant) -> Result<NodeStatus, String> {
        self.initial_client.status_of(address, deadline).await.map_err(|why| plain(&why))
    }

    /// The nodes that the user has named.
    pub fn nodes(&self) -> &[SocketAddr] {
        &self.nodes
    }

    /// The clock of the node at this address, as the time since 1970.
    pub async fn clock_of(&self, address: SocketAddr, deadline: Instant) -> Option<Duration> {
        self.initial_client.clock_of(address, deadline).await
    }

    /// The hash of the node's state after entry `index`, in hexadecimal. `None`: the node has not applied the entry
    /// yet, or no longer has the hash.
    pub async fn hash_at(
        &self,
        address: SocketAddr,
        index: LogIndex,
        deadline: Instant,
    ) -> Result<Option<String>, String> {
        let hash = self.only(address)?.hash_at(index, deadline).await.map_err(|why| plain(&why))?;
        Ok(hash.map(|hash| format!("{hash:032x}")))
    }

    /// The first broken invariant in the node's state, if any.
    pub async fn check_of(&self, address: SocketAddr, deadline: Instant) -> Result<Option<String>, String> {
        self.only(address)?.check(deadline).await.map_err(|why| format!("its invariants were not checked: {why}"))
    }

    /// Tests whether the member at `member` can connect to `newcomer`, the address of a node that is about to join. The
    /// caller must listen at `newcomer`, and send `token` on each connection, so that the member can tell the caller
    /// from another program. `Some(Err(_))` says why the test has failed. `None`: the member cannot make this test.
    pub async fn reaches(&self, member: SocketAddr, newcomer: &NodeAddress, token: Uuid) -> Option<Result<(), String>> {
        let deadline = self.deadline().min(Instant::now() + REACH_TIMEOUT);
        self.only(member).ok()?.reaches(newcomer, token, deadline).await
    }

    /// Start a scrub of the node, and return its number.
    pub async fn scrub(&self, address: SocketAddr, repair: bool) -> Result<u64, String> {
        // The caller may have used up the time limit, waiting for a node that is behind. So the limit begins anew.
        let started = self.only(address)?.scrub(repair, Instant::now() + self.timeout).await;
        started.map_err(|why| plain(&why))?.ok_or_else(|| "too many scrubs are waiting there".into())
    }

    /// A client that contacts only this node.
    fn only(&self, address: SocketAddr) -> Result<ClusterClient, String> {
        ClusterClient::with_keys(vec![address], self.known_cluster(), self.keys.clone()).map_err(|why| why.to_string())
    }
}

/// Whether a majority confirms a query through this proxy before the deadline.
async fn is_confirmed_by_majority(proxy: Proxy, deadline: Instant) -> bool {
    let answer = proxy.confirmed_query(Query::Usage, deadline).await;
    // The directory of a scoped certificate may be missing. The query is then refused, but a majority has confirmed
    // that.
    matches!(answer, Ok(_) | Err(Failure::Refused(Refusal::NoSuchName | Refusal::NotDirectory)))
}

/// The label of this process's session, which `keelfs sessions` shows: the subcommand, and the program that `lock`
/// runs. Other arguments may be secret.
fn purpose() -> String {
    let mut words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let subcommand = words.find(|word| !word.starts_with('-')).unwrap_or_default();
    // The program is the word after `--`.
    match words.skip_while(|word| word != "--").nth(1) {
        Some(program) if subcommand == "lock" => format!("keelfs lock -- {program}"),
        _ => format!("keelfs {subcommand}"),
    }
}

/// All sessions, the oldest first.
pub async fn all_sessions(tree: &client::Client) -> Result<Vec<SessionEntry>, Failure> {
    let mut all: Vec<SessionEntry> = Vec::new();
    loop {
        // The ids of sessions begin above 0.
        let after = all.last().map_or(SessionId(0), |last| last.session);
        let sessions = tree.ask(ask::sessions(after, SESSIONS_PER_REQUEST)).await?;
        if sessions.is_empty() {
            return Ok(all);
        }
        all.extend(sessions);
    }
}
