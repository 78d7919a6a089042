//! Connections over a link that fails, or is slow. Machines are simulated by network namespaces, which need root and
//! `ip`.

use crate::cluster::shell::script;
use crate::common::process::run;
use crate::common::{Cluster, PATIENCE, lacks};
use keelfs_net::{Caller, Handler, Identity, Link, Message, NetError, Purpose, Server, Start};
use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const FAR: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 99, 0, 2)), 7000);
/// How long a link may be silent.
const STALL: Duration = Duration::from_secs(10);
/// Longer than a connection to a vanished peer may last.
const VANISHED_TIME: Duration = Duration::from_secs(90);

const AT_ONCE: u8 = 1;
const DURING_THE_STALL: u8 = 2;
const NEVER: u8 = 3;

struct Echo;

impl Handler for Echo {
    #[expect(clippy::manual_async_fn, reason = "an async fn would borrow the handler")]
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        async move {
            match message.kind {
                DURING_THE_STALL => sleep(STALL / 2).await,
                NEVER => std::future::pending().await,
                _ => {}
            }
            message
        }
    }
}

/// Controls whether packets reach the far machine.
type Cable = UnboundedSender<bool>;

fn command(words: &str) {
    let words: Vec<&str> = words.split(' ').collect();
    run(Command::new(words[0]).args(&words[1..]), None, PATIENCE).expect_success();
}

/// Run this on a thread with its own network namespace.
fn machine<T: Send + 'static>(work: impl AsyncFnOnce() -> T + Send + 'static) -> std::thread::JoinHandle<T> {
    std::thread::spawn(|| {
        // SAFETY: only the network is unshared, not memory or descriptors.
        unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWNET) }
            .expect("a network namespace: this test needs root");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(work())
    })
}

fn identity(node: Option<u64>) -> Identity {
    Identity { cluster: uuid::Uuid::from_u128(7), node, start: Start::default(), keys: None }
}

/// Serve until the sender is dropped.
async fn serve(mut cable: UnboundedReceiver<bool>) {
    command("ip address add 10.99.0.2/24 dev far");
    command("ip link set far up");
    let (listener, stop) = (tokio::net::TcpListener::bind(FAR).await.expect("a port"), CancellationToken::new());
    let serving = tokio::spawn(Server::run(listener, identity(Some(1)), Arc::new(Echo), stop.clone()));
    while let Some(passes) = cable.recv().await {
        // Packets for a missing address are dropped silently.
        command(&format!("ip address {} 10.99.0.2/24 dev far", if passes { "add" } else { "delete" }));
    }
    stop.cancel();
    serving.await.expect("an orderly end");
}

/// Run this on a machine that is connected to another one with a server.
fn between_two_machines(work: impl AsyncFnOnce(Cable) + Send + 'static) {
    let (cable, passes) = unbounded_channel();
    let (send_id, id) = std::sync::mpsc::channel();
    let (join, joined) = std::sync::mpsc::channel::<()>();
    let far = machine(async move || {
        send_id.send(rustix::thread::gettid()).expect("another machine");
        joined.recv().expect("a cable");
        serve(passes).await;
    });
    let near = machine(async move || {
        let far = id.recv().expect("the other machine").as_raw_nonzero();
        command(&format!("ip link add near type veth peer name far netns {far}"));
        command("ip address add 10.99.0.1/24 dev near");
        command("ip link set near up");
        join.send(()).expect("the other machine");
        work(cable).await;
    });
    near.join().expect("the near machine's thread");
    far.join().expect("the far machine's thread");
}

async fn call(link: &Link, kind: u8, bytes: usize) -> Result<usize, NetError> {
    let message = Message { kind, header: Default::default(), body: vec![7; bytes].into() };
    link.call(message, Instant::now() + VANISHED_TIME).await.map(|answer| answer.body.len())
}

async fn connected(purpose: Purpose) -> Link {
    // Requests of nodes are completed even if their connection breaks; those of clients are not.
    let own = identity((purpose != Purpose::Client).then_some(2));
    let link = Link::new(own, FAR, Some(1), purpose);
    let deadline = Instant::now() + VANISHED_TIME;
    while call(&link, AT_ONCE, 0).await.is_err() {
        assert!(Instant::now() < deadline, "no connection");
        sleep(Duration::from_millis(50)).await;
    }
    link
}

#[test]
fn a_link_that_stalls_for_ten_seconds_breaks_no_connection() {
    if lacks("namespaces") {
        return;
    }
    between_two_machines(async |cable| {
        let link = connected(Purpose::Append).await;
        let stall = async {
            sleep(Duration::from_millis(200)).await;
            cable.send(false).expect("the far machine");
            sleep(STALL).await;
            cable.send(true).expect("the far machine");
        };
        let late = async {
            sleep(STALL / 4).await;
            call(&link, AT_ONCE, 1 << 20).await
        };
        let (answered, sent, ()) = tokio::join!(call(&link, DURING_THE_STALL, 1 << 20), late, stall);
        assert_eq!(answered.expect("an answer that was sent during the stall"), 1 << 20);
        assert_eq!(sent.expect("a request that was sent during the stall"), 1 << 20);
    });
}

#[test]
fn a_peer_that_vanishes_is_noticed_by_who_sends_and_by_who_only_waits() {
    if lacks("namespaces") {
        return;
    }
    between_two_machines(async |cable| {
        let (waits, sends) = (connected(Purpose::Client).await, connected(Purpose::Append).await);
        let vanish = async {
            sleep(Duration::from_millis(200)).await;
            cable.send(false).expect("the far machine");
            sleep(Duration::from_millis(200)).await;
            call(&sends, AT_ONCE, 1).await
        };
        for ended in <[_; 2]>::from(tokio::join!(call(&waits, NEVER, 1), vanish)) {
            assert!(matches!(ended, Err(NetError::Broken { .. })), "{ended:?}");
        }
    });
}

#[test]
fn a_log_that_nobody_reads_stops_no_node() {
    crate::cluster::shell::script(&crate::common::Cluster::start(1, []), include_str!("stalls/unread-log.sh"));
}

/// The cluster searches its logs for stalls when it ends.
#[test]
fn a_read_of_many_extents_does_not_hold_the_thread() {
    crate::cluster::shell::script(&crate::common::Cluster::start(1, [1]), include_str!("stalls/many-extents.sh"));
}

/// Holds [Q1].
#[test]
fn each_address_of_a_name_is_tried() {
    script(&Cluster::start(1, []), include_str!("stalls/two-addresses.sh"));
}

/// Holds [Q1].
#[test]
fn a_node_is_found_although_the_first_address_of_its_name_leads_to_another() {
    script(&Cluster::start(1, []), include_str!("stalls/shared-address.sh"));
}

/// Holds [Q1].
#[test]
fn a_slow_link_makes_no_request_fail_or_repeat() {
    script(&Cluster::start(1, []), include_str!("stalls/slow-link.sh"));
}

#[test]
fn a_far_client_keeps_its_cache_while_other_files_change() {
    script(&Cluster::start(1, []), include_str!("stalls/far-client.sh"));
}
