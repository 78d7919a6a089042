//! Raw connections: the byte streams below TLS and frames.
//!
//! Normally a connection is a TCP socket. A simulation runs a whole cluster on one thread, and replaces the network: it
//! gives each server its own [`Listener`], and installs a [`Dialer`] for the outgoing connections of that thread.

use super::dial::connect;
use super::message::Purpose;
use super::users::Users;
use futures_util::future::BoxFuture;
use keelfs_base::timing::{CONTROL_UNACKNOWLEDGED_MAX, UNACKNOWLEDGED_MAX};
use rustix::net::sockopt;
use std::cell::RefCell;
use std::io::{ErrorKind, Result};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);
/// The kernel reduces this to its own limit.
const BACKLOG: u32 = 4096;

/// The two directions of a connection.
pub struct Wire {
    pub read: Box<dyn AsyncRead + Send + Unpin>,
    pub write: Box<dyn AsyncWrite + Send + Unpin>,
}

pub trait Listener: Send + Sync + 'static {
    fn accept(&self) -> impl Future<Output = Result<(Wire, SocketAddr)>> + Send;

    /// Fails if the caller at this address, which was just accepted, must be refused whatever it sends.
    fn check_caller(&self, _caller: SocketAddr) -> Result<()> {
        Ok(())
    }
}

pub struct Port {
    pub listener: TcpListener,
    pub users: Users,
}

/// What becomes of the bytes that are written but not yet sent, when a connection is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unsent {
    Delivered,
    Dropped,
}

#[derive(Clone, Copy)]
pub(super) enum Target {
    /// Any address that this [main address](super::dial) stands for.
    Main(SocketAddr),
    Exactly(SocketAddr),
}

pub trait Dialer: 'static {
    fn dial(&self, address: SocketAddr, unsent: Unsent) -> BoxFuture<'static, Result<Wire>>;
}

thread_local! {
    static DIALER: RefCell<Option<Rc<dyn Dialer>>> = const { RefCell::new(None) };
}

/// Open all further connections of this thread with `dialer`.
pub fn dial_through(dialer: Rc<dyn Dialer>) {
    DIALER.set(Some(dialer));
}

/// Open a connection, through the dialer of this thread if it has one.
///
/// The kernel closes a TCP connection when sent bytes stay unacknowledged for too long. That time is shorter for votes
/// and heartbeats ([`Purpose::Control`]), to replace a leader sooner that can send packets but receives none:
///
/// 1. The leader gets no responses, and can commit nothing.
/// 2. Its heartbeats still reach the followers, so they elect no other node.
/// 3. The leader gets no TCP acknowledgements either. When the time is over, its kernel closes the connections, the
///    heartbeats end, and the followers begin an election.
///
/// Entries count as heartbeats too, and a slow link may need minutes for those that wait in the socket. So these are
/// dropped when their connection is closed.
pub(super) fn dial(target: Target, purpose: Purpose) -> BoxFuture<'static, Result<Wire>> {
    let unacknowledged_max = if purpose == Purpose::Control { CONTROL_UNACKNOWLEDGED_MAX } else { UNACKNOWLEDGED_MAX };
    let unsent = if purpose == Purpose::Append { Unsent::Dropped } else { Unsent::Delivered };
    if let Some(dialer) = DIALER.with_borrow(Clone::clone) {
        let (Target::Main(address) | Target::Exactly(address)) = target;
        return dialer.dial(address, unsent);
    }
    Box::pin(async move {
        let stream = match target {
            Target::Main(address) => connect(address).await?,
            Target::Exactly(address) => TcpStream::connect(address).await?,
        };
        if unsent == Unsent::Dropped {
            sockopt::set_socket_linger(&stream, Some(Duration::ZERO))?;
        }
        configure(stream, unacknowledged_max)
    })
}

/// Listen at an address. If it is 0.0.0.0 and `with_ipv6` is set, listen on all IPv6 addresses too, provided that the
/// kernel has IPv6.
pub async fn listen(address: SocketAddr, with_ipv6: bool) -> Result<TcpListener> {
    if with_ipv6 && address.ip() == Ipv4Addr::UNSPECIFIED {
        match listen_with_both_protocols(address.port()) {
            Ok(listener) => return Ok(listener),
            // IPv6 works, but the port is taken. That is an error even if the port is still free for IPv4.
            Err(why) if why.kind() == ErrorKind::AddrInUse => return Err(why),
            Err(why) => tracing::debug!("cannot listen with IPv6: {why}"),
        }
    }
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    bind(socket, address)
}

fn listen_with_both_protocols(port: u16) -> Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    sockopt::set_ipv6_v6only(&socket, false)?;
    bind(socket, (Ipv6Addr::UNSPECIFIED, port).into())
}

/// As `TcpListener::bind`, whose backlog is only 128.
fn bind(socket: TcpSocket, address: SocketAddr) -> Result<TcpListener> {
    // Let a restarted node take its port while the kernel still remembers old connections.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl Listener for TcpListener {
    async fn accept(&self) -> Result<(Wire, SocketAddr)> {
        loop {
            let (stream, address) = TcpListener::accept(self).await?;
            // `configure` fails if the caller has already disconnected. That is no error of the listener.
            if let Ok(wire) = configure(stream, UNACKNOWLEDGED_MAX) {
                // A socket for both protocols reports an IPv4 caller as `::ffff:a.b.c.d`.
                return Ok((wire, (address.ip().to_canonical(), address.port()).into()));
            }
        }
    }
}

impl Listener for Port {
    async fn accept(&self) -> Result<(Wire, SocketAddr)> {
        Listener::accept(&self.listener).await
    }

    fn check_caller(&self, caller: SocketAddr) -> Result<()> {
        self.users.check(self.listener.local_addr()?, caller)
    }
}

fn configure(stream: TcpStream, unacknowledged_max: Duration) -> Result<Wire> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&stream, true)?;
    // On an idle connection, only a probe can reveal the loss of the peer. So the first probe must not come later than
    // the time after which the connection should count as lost.
    sockopt::set_tcp_keepidle(&stream, KEEPALIVE_AFTER.min(unacknowledged_max))?;
    sockopt::set_tcp_keepintvl(&stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(&stream, unacknowledged_max.as_millis() as u32)?;
    let (read, write) = stream.into_split();
    Ok(Wire { read: Box::new(read), write: Box::new(write) })
}
