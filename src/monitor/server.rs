//! An HTTP server with limits: for connections, the size of a request's header, and time.
//!
//! Every limit is small, because the callers are a few browsers and monitoring systems. At the limit of connections, a
//! further caller waits. [`HEADER_TIME`] and [`CONNECTION_TIME`] bound that wait.

use super::access::{Access, Password, Refused};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use keelfs_base::limits::{MONITOR_CONNECTIONS_MAX, MONITOR_HEADER_BYTES_MAX, within_open_files};
use keelfs_net::Users;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How long a caller may take to send the header of its first or next request.
const HEADER_TIME: Duration = Duration::from_secs(5);
/// How long a connection lives. Browsers and Prometheus open another one.
const CONNECTION_TIME: Duration = Duration::from_secs(300);
/// When a connection's time is over, or the server stops, a response that has begun gets this long to finish.
const LAST_RESPONSE_TIME: Duration = Duration::from_secs(2);
/// Together with the limit of connections, this delay slows down the guessing of passwords.
const WRONG_PASSWORD_TIME: Duration = Duration::from_secs(1);
const HEADERS_MAX: usize = 64;
const OPEN_FILES_DIVISOR: usize = 16;

#[derive(Clone, Debug)]
pub struct Options {
    pub address: SocketAddr,
    /// A file with the password. Needed where other machines can reach the address.
    pub password: Option<PathBuf>,
    /// The operator trusts the network: no password is needed, even if other machines can reach the address.
    pub trusted: bool,
}

impl Options {
    /// Read the password, and return who may use the server. `Err` says what to change. This does not test whether the
    /// port is free.
    pub fn check(&self) -> Result<Access, String> {
        let Options { address, password, trusted } = self;
        let password = password.as_deref().map(Password::read).transpose()?;
        let access = Access::new(*address, password);
        if access.is_open() && !trusted {
            return Err(format!(
                "cannot serve metrics at {address}: other machines can reach it, and no password protects it; use a loopback \
                 address, or name a file that contains a password (--metrics-password, or for a mount metrics_password=)"
            ));
        }
        Ok(access)
    }
}

/// A server whose port is bound, and that does not answer yet.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    access: Access,
}

impl Server {
    /// Must be called within a tokio runtime. `Err` says what to change.
    pub async fn bind(options: &Options) -> Result<Server, String> {
        let access = options.check()?;
        let address = options.address;
        let with_ipv6 = false;
        let bound = keelfs_net::listen(address, with_ipv6).await;
        let listener = bound.map_err(|error| format!("cannot listen for metrics at {address}: {error}"))?;
        Ok(Server { listener, access })
    }

    /// Answer HTTP requests until `stop` is cancelled and all connections have ended. Even a download is cut off
    /// shortly after [`CONNECTION_TIME`].
    pub async fn serve(self, routes: Router, stop: CancellationToken) {
        self.serve_each(|_| routes.clone(), stop).await;
    }

    /// Like [`Server::serve`], with a `page` that shows files. Unless a password protects it, the page is only for
    /// `users`. The `metrics` name no files, and Prometheus has a user of its own.
    pub async fn serve_with_page(self, metrics: Router, page: Router, users: Users, stop: CancellationToken) {
        let users = if self.access.relies_on_loopback() { users } else { Users::All };
        let all = metrics.clone().merge(page);
        let check = |stream: &TcpStream| users.check(stream.local_addr()?, stream.peer_addr()?);
        let routes_of = |stream: &TcpStream| match check(stream) {
            Ok(()) => all.clone(),
            Err(why) => {
                let is_denied = why.kind() == ErrorKind::PermissionDenied;
                let status = if is_denied { StatusCode::FORBIDDEN } else { StatusCode::SERVICE_UNAVAILABLE };
                metrics.clone().fallback((status, format!("{why}\n")))
            }
        };
        self.serve_each(routes_of, stop).await;
    }

    async fn serve_each(self, routes_of: impl Fn(&TcpStream) -> Router, stop: CancellationToken) {
        let access = from_fn_with_state(Arc::new(self.access), check_access);
        let permits = Arc::new(Semaphore::new(within_open_files(MONITOR_CONNECTIONS_MAX, OPEN_FILES_DIVISOR)));
        let tasks = TaskTracker::new();
        let accept = async {
            // Acquiring a permit never fails, so only `stop` ends this loop.
            while let Ok(permit) = permits.clone().acquire_owned().await {
                match self.listener.accept().await {
                    Ok((stream, _)) => {
                        let routes = routes_of(&stream).layer(access.clone());
                        let stop = stop.clone();
                        tasks.spawn(async move {
                            serve_connection(stream, routes, stop).await;
                            drop(permit);
                        });
                    }
                    // Usually there are no file descriptors left: wait for other connections to end.
                    Err(error) => {
                        tracing::debug!("cannot accept an HTTP connection: {error}");
                        sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        };
        stop.run_until_cancelled(accept).await;
        tasks.close();
        tasks.wait().await;
    }
}

async fn serve_connection(stream: TcpStream, routes: Router, stop: CancellationToken) {
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIME);
    http.max_buf_size(MONITOR_HEADER_BYTES_MAX).max_headers(HEADERS_MAX);
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes)));
    tokio::select! {
        ended = connection.as_mut() => return log_end(ended),
        () = stop.cancelled() => {}
        () = sleep(CONNECTION_TIME) => {}
    }
    connection.as_mut().graceful_shutdown();
    if let Ok(ended) = timeout(LAST_RESPONSE_TIME, connection).await {
        log_end(ended);
    }
}

fn log_end(ended: hyper::Result<()>) {
    if let Err(error) = ended {
        tracing::debug!("an HTTP connection ended: {error}");
    }
}

async fn check_access(State(access): State<Arc<Access>>, request: Request, next: Next) -> Response {
    match access.check(request.headers()) {
        Ok(()) => next.run(request).await,
        Err(refused) => {
            if refused == Refused::WrongPassword {
                sleep(WRONG_PASSWORD_TIME).await;
            }
            refused.into_response()
        }
    }
}
