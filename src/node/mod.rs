//! One running node: it starts the data directory, the log, Raft, the listener and the front ends, and stops them.
//!
//! Each part needs the parts before it, so a start has a fixed order:
//!
//! 1. [`Claim::new`] reads the node's identity, locks the data directory, and binds the ports. So a second node with
//!    the same directory or port fails before it changes the log.
//! 2. [`Claim::start`] increments the incarnation. It opens the ledger, and then the log.
//! 3. Raft and the listener start.
//! 4. In a new cluster, the node with the lowest id *founds* the cluster: it writes the first membership to the log.
//! 5. The background tasks start. So do the front ends in the node's own process: the status page, and the gateway for
//!    cs733.
//!
//! A stop has the opposite order. The front ends stop first, because the end of their sessions is a log entry. Raft
//! stops next. The listener stops last, because Raft needs it until then.
//!
//! Deliberately absent: mounts. Programs must not notice that a node ends, so each mount is a separate process and a
//! client of the cluster.
//!
//! Deliberately absent: a supervisor. A node that cannot continue ends with an exit code that gives the reason
//! ([`exit::Exit`]). The program that started it decides about a restart.

mod crashes;
mod dead_session;
mod diverged;
pub mod exit;
pub mod expiry;
mod fatal;
mod identity;
mod ledger;
mod losses;
pub mod members;
pub mod memory;
mod moved;
pub mod notify;
mod options;
mod ports;
mod reserve;
pub mod signals;
pub mod snapshots;
mod storage;
mod superseded;
pub mod witness;

pub use exit::{Exit, ExitError};
pub use identity::{DataDirectory, InitOptions};
pub use options::NodeOptions;

use crashes::Crashes;
use fatal::Fatal;
use futures_util::future::join_all;
use keelfs_fs::SessionId;
use keelfs_log::{DirectoryLock, Log};
use keelfs_monitor::VERSION;
use keelfs_monitor::metrics::{self, NodeMetrics};
use keelfs_monitor::page;
use keelfs_net::{Identity, Keys, Port, Role, Start};
use keelfs_proxy::{ClusterClient, NodeStatus, Proxy};
use keelfs_raft::{Replica, Rewriting};
use keelfs_server::{Dispatch, Server};
use members::ask_peers;
use rustix::process::{Resource, getrlimit, setrlimit};
use signals::Signals;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use storage::StorageWatch;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

/// The limit of open files below which a node warns. It suffices for 5,000 clients, half of the most that a node
/// accepts.
pub const OPEN_FILES_WANTED: u64 = 20_000;
const CS733_WARNING: &str = "the cs733 protocol checks neither certificates nor permissions: with --insecure-no-tls, \
                             whoever reaches its port can read and change all files in the top directory";
/// The time limit of each step of a shutdown.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);

/// The locked data directory and the bound ports of a node that has not started yet. Nothing has been changed so far,
/// except the address of a node that was moved.
pub struct Claim {
    directory: DataDirectory,
    options: NodeOptions,
    lock: Arc<DirectoryLock>,
    address: SocketAddr,
    listener: TcpListener,
    cs733: Option<TcpListener>,
    metrics: Option<keelfs_monitor::Server>,
    rewriting: Rewriting,
    stop_front_ends: CancellationToken,
}

pub struct Node {
    status: Arc<dyn Fn() -> NodeStatus + Send + Sync>,
    own: Identity,
    server: Server,
    replica: Replica,
    /// The clients inside this process. Their sessions end when the node stops.
    proxies: Vec<Proxy>,
    fatal: Fatal,
    /// Stops the front ends, and the background tasks that propose entries.
    stop_front_ends: CancellationToken,
    /// Stops the listener, and the tasks that must run for as long as Raft does.
    stop_listener: CancellationToken,
    tasks: TaskTracker,
    data: PathBuf,
    _lock: Arc<DirectoryLock>,
}

impl Claim {
    /// Lock the directory and bind the ports. Must be called within a tokio runtime.
    pub async fn new(options: NodeOptions) -> Result<Claim, ExitError> {
        let mut directory = DataDirectory::open(&options.data)?;
        directory.check_member()?;
        superseded::check(&directory.path)?;
        check_keys(options.keys.as_ref())?;
        raise_open_files_limit();
        let lock = Arc::new(DirectoryLock::acquire(&directory.path)?);
        let (address, listener) = ports::listen(&mut directory, &options).await?;
        let cs733 = match options.cs733_listen {
            Some(address) => {
                let with_ipv6 = false;
                Some(ports::bind(address, with_ipv6, "the cs733 protocol", &directory).await?)
            }
            None => None,
        };
        if cs733.is_some() && options.keys.is_some() && options.insecure_no_tls {
            tracing::warn!("{CS733_WARNING}");
        }
        let metrics = match &options.metrics {
            Some(metrics) => Some(keelfs_monitor::Server::bind(metrics).await.map_err(ExitError::setup)?),
            None => None,
        };
        let rewriting = Rewriting::default();
        let stop_front_ends = CancellationToken::new();
        Ok(Claim { directory, options, lock, address, listener, cs733, metrics, rewriting, stop_front_ends })
    }

    pub fn with_rewriting(self, rewriting: Rewriting) -> Claim {
        Claim { rewriting, ..self }
    }

    /// Keep the directory locked until the process ends. The threads that write the log and Raft snapshots outlive the
    /// [`Node`], and no other process may use the directory while they write.
    #[expect(clippy::mem_forget, reason = "the kernel releases the lock after the last thread")]
    pub fn lock_until_exit(&self) {
        std::mem::forget(self.lock.clone());
    }

    /// Cancelled when the node begins to stop.
    pub fn stopping(&self) -> CancellationToken {
        self.stop_front_ends.clone()
    }

    /// Start the node. It serves on return.
    pub async fn start(self) -> Result<Node, ExitError> {
        let Claim {
            mut directory,
            options,
            lock,
            address,
            listener,
            cs733,
            metrics: http_server,
            rewriting,
            stop_front_ends,
        } = self;
        diverged::check(&directory.path)?;
        let incarnation = directory.count_start()?;
        let crashes = Crashes::mark_start(&directory.path);
        log_start(&directory, address);
        let ledger = match &options.keys {
            Some(keys) => Some(ledger::LedgerSync::open(&directory, keys.clone(), incarnation).await?),
            None => None,
        };

        let (log, own) = open_log_of_start(&directory, options.keys.clone(), incarnation).await?;
        let fatal = Fatal::new();
        fatal.watch_log(&log);
        let is_log_empty = log.state().last.is_none() && log.state().last_purged.is_none();
        let storage = Arc::new(StorageWatch::new(directory.clone(), log.clone()));
        let checked_storage = storage.clone();

        let replica =
            Replica::start_tuned(own.clone(), log, directory.members.clone(), options.timing, options.tuning())
                .await
                .map_err(|e| with_exit_code(&e, "start raft"))?;
        fatal.watch_replica(replica.clone(), directory.path.clone());

        let status = status_of(&directory, &options, own.start, replica.clone(), address, cs733.as_ref());
        let server = Server::new(replica.clone(), own.clone(), {
            let status = status.clone();
            move || status()
        });
        let metrics = NodeMetrics::new(status.clone(), replica.clone(), server.requests())
            .with(server.traffic(), options.keys.clone())
            .with_disk(directory.path.clone(), move || checked_storage.check())
            .with_crashes(move || crashes.recent());
        server.report_metrics({
            let metrics = metrics.clone();
            move || metrics.text()
        });

        let mut node = Node {
            status,
            own,
            server,
            replica,
            proxies: Vec::new(),
            fatal,
            stop_front_ends,
            stop_listener: CancellationToken::new(),
            tasks: TaskTracker::new(),
            data: directory.path.clone(),
            _lock: lock,
        };

        node.start_listener(listener, address, ledger, &options);
        node.start_monitor(metrics, http_server, &options);
        let cs733 = cs733.map(|listener| Port { listener, users: options.users_without_certificate() });
        node.start_rewriter(rewriting);
        node.spawn_essential("the storage watch", &node.stop_front_ends, storage.run(node.stop_front_ends.clone()));
        if let Err(error) = node.bring_up(&mut directory, is_log_empty, cs733).await {
            node.stop().await;
            return Err(error);
        }
        Ok(node)
    }
}

impl Node {
    /// Start a node. It serves on return. Must be called within a tokio runtime.
    pub async fn start(options: NodeOptions) -> Result<Node, ExitError> {
        Claim::new(options).await?.start().await
    }

    /// Serve peers and clients, and keep up to date who may connect, and at which address.
    fn start_listener(
        &self,
        listener: TcpListener,
        address: SocketAddr,
        ledger: Option<ledger::LedgerSync>,
        options: &NodeOptions,
    ) {
        let stop = &self.stop_listener;
        let dispatch = Arc::new(Dispatch::new(self.replica.clone(), self.server.clone()));
        let port = Port { listener, users: options.users() };
        let serving = dispatch.clone().serve(port, self.own.clone(), stop.clone());
        self.spawn_essential("the listener", stop, serving);
        if let Some(ledger) = ledger {
            self.spawn_essential("the ledger task", stop, ledger.run(self.replica.clone(), stop.clone()));
        }
        // The cluster may change the node's address.
        if options.listen.is_none() {
            let new_addresses = moved::AddressWatcher {
                replica: self.replica.clone(),
                own: self.own.clone(),
                handler: dispatch,
                listening: vec![address],
                users: options.users(),
                allows_other_machines: options.keys.is_some() || options.insecure_no_tls,
            };
            self.spawn_essential("the address task", stop, new_addresses.run(stop.clone()));
        }
    }

    /// Start what needs the listener: the first membership, the background tasks, and the cs733 protocol.
    async fn bring_up(
        &mut self,
        directory: &mut DataDirectory,
        is_log_empty: bool,
        cs733: Option<Port>,
    ) -> Result<(), ExitError> {
        if !directory.bootstrapped {
            bootstrap(directory, &self.replica, &self.own, is_log_empty).await?;
        }
        let replica = &self.replica;
        let keeping =
            members::keep_identity(replica.clone(), directory.clone(), self.fatal.clone(), self.stop_listener.clone());
        self.spawn_essential("the data directory task", &self.stop_listener, keeping);

        let stop = &self.stop_front_ends;
        self.spawn_essential("snapshots", stop, snapshots::run(replica.clone(), stop.clone()));
        self.spawn_essential("expiry", stop, expiry::run(replica.clone(), stop.clone()));
        self.spawn_essential("the log of losses", stop, losses::log(replica.clone(), stop.clone()));
        self.spawn_essential("the memory watch", stop, memory::watch(replica.clone(), stop.clone()));
        let registration = members::register_start(self.server.clone(), replica.clone(), stop.clone());
        self.spawn_essential("the registration task", stop, registration);
        let maintenance = members::maintain_membership(replica.clone(), self.own.clone(), stop.clone());
        self.spawn_essential("the membership task", stop, maintenance);
        self.start_gateway(cs733);
        Ok(())
    }

    /// The metrics and the status page also answer while the node waits for its cluster. Changes of the leader are
    /// counted even without an `http_server`, because clients can ask for the metrics too.
    fn start_monitor(
        &mut self,
        metrics: NodeMetrics,
        http_server: Option<keelfs_monitor::Server>,
        options: &NodeOptions,
    ) {
        let stop = self.stop_front_ends.clone();
        self.tasks.spawn(metrics.clone().count_leaders(stop.clone()));
        if let Some(http_server) = http_server {
            let page = page::routes(ClusterClient::within(self.server.clone()), self.proxy("status page"));
            let metrics = metrics::route(move || metrics.text());
            let serving = http_server.serve_with_page(metrics, page, options.users(), stop.clone());
            self.spawn_essential("the metrics listener", &stop, serving);
        }
    }

    fn start_rewriter(&self, mode: Rewriting) {
        let replica = self.replica.clone();
        let stop = self.stop_front_ends.clone();
        let rewriter = async move {
            stop.run_until_cancelled(replica.defragment_files(mode)).await;
        };
        self.spawn_essential("the rewriter", &self.stop_front_ends, rewriter);
    }

    fn start_gateway(&mut self, cs733: Option<Port>) {
        if let Some(port) = cs733 {
            let proxy = self.proxy("cs733");
            let serving = keelfs_gateway::serve(proxy, port, self.stop_front_ends.clone());
            self.spawn_essential("the cs733 listener", &self.stop_front_ends, serving);
        }
    }

    /// The mount with this session has died. So the cluster need not give it time to reconnect after an outage.
    pub fn end_dead_session(&self, session: SessionId) {
        let ending = dead_session::end_when_needed(self.server.clone(), self.replica.clone(), session);
        self.tasks.spawn(self.stop_front_ends.clone().run_until_cancelled_owned(ending));
    }

    /// Run a task that the node needs: if it ends before `stop` is cancelled, the node ends too.
    fn spawn_essential(
        &self,
        what: &'static str,
        stop: &CancellationToken,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.tasks.spawn(self.fatal.clone().run_until_stopped(what, stop.clone(), task));
    }

    /// The tree as seen through this node. The proxy has a session of its own, which ends when the node stops.
    pub fn proxy(&mut self, purpose: &str) -> Proxy {
        let NodeStatus { node, pid, .. } = self.status();
        let proxy = ClusterClient::within(self.server.clone()).proxy(&format!("node {node}, process {pid}, {purpose}"));
        self.proxies.push(proxy.clone());
        proxy
    }

    pub fn status(&self) -> NodeStatus {
        (self.status)()
    }

    /// Serve until SIGTERM or SIGINT, or until the node cannot continue; then stop. A second signal ends the process at
    /// once.
    pub async fn run(mut self) -> Result<(), ExitError> {
        let mut signals = Signals::listen()?;
        tokio::select! {
            error = self.fatal.reason() => match error.exit {
                // The cluster has removed this node. That is no failure, so the node stops as after a signal.
                Exit::Done => tracing::warn!("{error}"),
                _ => return Err(self.fail(error)),
            },
            () = signals.next() => {}
        }
        notify::stopping();
        tracing::info!("stopping; another signal ends the process at once");

        let fatal = self.fatal.clone();
        tokio::select! {
            () = self.stop() => Ok(()),
            () = signals.next() => std::process::exit(Exit::Failed as i32),
            error = fatal.storage_failure() => Err(self.fail(error)),
        }
    }

    /// End soon, without an orderly stop: after a failure of the disk or of Raft nothing can be completed.
    fn fail(&self, error: ExitError) -> ExitError {
        tracing::error!("{error}");
        fatal::exit_soon(error.exit);
        error
    }

    /// Without a transfer, the others would wait for an election timeout.
    async fn transfer_leadership(&self) {
        if *self.replica.leader().borrow() != Some(self.replica.id()) {
            return;
        }
        let transfer = async {
            self.replica.wait_for_restarted_voters().await;
            self.replica.transfer_to_successor().await
        };
        tokio::select! {
            _ = transfer => {}
            () = self.replica.until_majority_has_stopped() => {}
        }
    }

    /// Stop the node in an orderly way. Each step has a time limit. The log stays open, and may be written, until the
    /// runtime ends.
    pub async fn stop(&mut self) {
        // The wait skips a mount that has been silent for too long, as measured by the times of log entries. In an idle
        // cluster, only the expiry task writes entries. So the wait must come before `stop_front_ends` stops that task.
        self.server.drain_delegations(std::time::Instant::now() + STEP_TIMEOUT).await;
        self.stop_front_ends.cancel();
        step("ending the sessions", join_all(self.proxies.iter().map(Proxy::close))).await;
        step("ending the leases", self.replica.leases().end_clients()).await;
        step("transferring leadership", self.transfer_leadership()).await;
        step("stopping raft", self.replica.shutdown()).await;
        self.stop_listener.cancel();
        self.tasks.close();
        step("closing connections", self.tasks.wait()).await;
        let data = self.data.clone();
        step("recording the stop", tokio::task::spawn_blocking(move || crashes::mark_stop(&data))).await;
    }
}

async fn step<T>(what: &str, work: impl Future<Output = T>) {
    if timeout(STEP_TIMEOUT, work).await.is_err() {
        tracing::warn!("{what} takes more than {STEP_TIMEOUT:?}: continuing without it");
    }
}

fn log_start(directory: &DataDirectory, address: SocketAddr) {
    let DataDirectory { cluster, node, path, .. } = directory;
    tracing::info!("keelfs {VERSION}: node {node} of cluster {cluster}, at {address}, data in {}", path.display());
}

/// Each connection needs an open file; the usual limit of 1024 is too low for a server.
fn raise_open_files_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(e) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!("cannot raise the limit of open files: {e}");
    }
    if limit.maximum.is_some_and(|files| files < OPEN_FILES_WANTED) {
        tracing::warn!(
            "the limit of open files is {:?}; a node may need {OPEN_FILES_WANTED} (ulimit -Hn)",
            limit.maximum
        );
    }
}

/// Fails if the node was given the certificate of a client, which its peers would not accept.
pub fn check_keys(keys: Option<&Keys>) -> Result<(), ExitError> {
    match keys.map(Keys::role) {
        None | Some(Role::Node) => Ok(()),
        Some(Role::Client) => Err(ExitError::setup(
            "cannot serve with a client certificate: create one for this node (see `keelfs keys node --help`), and name its \
             directory with --tls",
        )),
    }
}

/// Also returns the identity with which this start asks the other members for admission.
async fn open_log_of_start(
    directory: &DataDirectory,
    keys: Option<Keys>,
    incarnation: u64,
) -> Result<(Log, Identity), ExitError> {
    let (run, opening_run) = Uuid::new_v4().as_u64_pair();
    // If entries are damaged, opening the log fetches them from peers, before the end of the log is known. So the
    // opening uses a provisional identity, for whose `log_end` peers skip their check. They check the final identity
    // later, and can tell the two identities apart by their random `run`.
    let opening = Start { instance: directory.instance, incarnation, run: opening_run, log_end: u64::MAX };
    let own = Identity { cluster: directory.cluster, node: Some(directory.node), start: opening, keys };
    let log = open_log(directory, own.clone()).await?;

    let log_end = log.highest_index();
    memory::expect(log.snapshot_bytes());
    let start = Start { run, log_end, ..opening };
    Ok((log, Identity { start, ..own }))
}

/// Damaged entries that no Raft snapshot covers are fetched from the other nodes.
async fn open_log(directory: &DataDirectory, own: Identity) -> Result<Log, ExitError> {
    let path = directory.log();
    let members = directory.members.clone();
    let open = move || Log::open_with_peers(&path, &|range| keelfs_raft::supply(&own, &members, range));
    match tokio::task::spawn_blocking(open).await {
        Ok(opened) => Ok(opened?),
        Err(e) => Err(ExitError::failed(format!("cannot open the log: {e}"))),
    }
}

/// If a storage error caused this error, the exit code is that of the storage error.
fn with_exit_code(error: &anyhow::Error, what: &str) -> ExitError {
    match error.chain().find_map(storage_error) {
        Some(storage) => ExitError::from(storage),
        None => ExitError::failed(format!("cannot {what}: {error:#}")),
    }
}

fn storage_error<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e keelfs_log::StorageError> {
    let inner = error.downcast_ref::<std::io::Error>().and_then(|io| io.get_ref());
    error.downcast_ref().or_else(|| inner?.downcast_ref())
}

/// Found the cluster, unless the log shows that this is done, and record the founding in the data directory.
async fn bootstrap(
    directory: &mut DataDirectory,
    replica: &Replica,
    own: &Identity,
    is_log_empty: bool,
) -> Result<(), ExitError> {
    if is_log_empty {
        check_not_founded(directory, own).await?;
        tokio::select! {
            founded = replica.initialize(directory.members.clone()) => founded.map_err(|e| with_exit_code(&e, "found the cluster"))?,
            // The members have rejected this node. `members::keep_identity`, which starts next, will end it.
            _ = replica.admission().rejected() => return Ok(()),
        }
        tracing::info!("founded cluster {} with {} members", directory.cluster, directory.members.len());
    }
    // If the log had entries already, an earlier start founded the cluster, and stopped before it recorded that.
    directory.mark_bootstrapped()
}

/// Fails if a peer has log entries. No node has entries before the founding, and only this node may found the cluster.
/// So such a peer shows that this node has founded the cluster earlier, and has lost its log since.
async fn check_not_founded(directory: &DataDirectory, own: &Identity) -> Result<(), ExitError> {
    let DataDirectory { cluster, members, .. } = directory;
    let looked_up =
        members.iter().map(async |(node, node_address)| Some((*node, node_address.looked_up().await.ok()?)));
    let addresses = join_all(looked_up).await.into_iter().flatten().collect();
    match ask_peers(own, &addresses).await.into_iter().find(|peer| peer.replica.last_log > 0) {
        None => Ok(()),
        Some(peer) => Err(ExitError::new(
            Exit::Damaged,
            format!(
                "cannot found cluster {cluster}: its node {} has data, and this node has none; its disk was lost or emptied",
                peer.node
            ),
        )),
    }
}

fn status_of(
    directory: &DataDirectory,
    options: &NodeOptions,
    start: Start,
    replica: Replica,
    address: SocketAddr,
    cs733: Option<&TcpListener>,
) -> Arc<dyn Fn() -> NodeStatus + Send + Sync> {
    let mounts: Vec<String> = options.mounts.iter().map(|path| path.display().to_string()).collect();
    let cs733 = cs733.and_then(|listener| listener.local_addr().ok());
    let DataDirectory { cluster, node, .. } = *directory;
    Arc::new(move || NodeStatus {
        cluster,
        node,
        address,
        pid: std::process::id(),
        version: env!("CARGO_PKG_VERSION").into(),
        incarnation: start.incarnation,
        run: start.run,
        holds: replica.holds().0,
        mounts: mounts.clone(),
        cs733,
        replica: replica.status(),
    })
}

#[cfg(test)]
mod tests;
