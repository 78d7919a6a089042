//! One attempt of a [`Link`](super::Link) to connect to its address.
//!
//! The attempt owns the lock around the link's connection, so at most one attempt runs at a time. The link pauses only
//! after a refused handshake, so [`connect_error`] must tell that from other failures.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::connection::Connection;
use super::state::LinkState;
use crate::dial;
use crate::handshake::{self, Hello};
use crate::message::{NOTHING_LISTENS, NetError};
use crate::tls;
use crate::tls_error::DateError;
use crate::wire::{self, Target};

/// Time limit of one connection attempt, whatever the deadline of the call is.
const CONNECT_TIME: Duration = Duration::from_secs(2);
/// A silent further address must not delay the report of a refusal until the caller has given up.
const OTHER_ADDRESS_TIME: Duration = Duration::from_secs(1);

type ConnectionGuard = OwnedMutexGuard<Option<Connection>>;

impl LinkState {
    /// This function is never inlined, so that the large future is compiled once, and not again in each crate that
    /// awaits a call.
    #[inline(never)]
    pub(super) fn spawn_connect(
        self: Arc<Self>,
        connection: ConnectionGuard,
    ) -> JoinHandle<Result<ConnectionGuard, NetError>> {
        tokio::spawn(self.connect_locked(connection))
    }

    async fn connect_locked(self: Arc<Self>, mut guard: ConnectionGuard) -> Result<ConnectionGuard, NetError> {
        *guard = None;
        match self.connect().await {
            Ok(connection) => *guard = Some(connection),
            Err(why) => {
                self.record_failure(&why);
                return Err(why);
            }
        }
        self.reset_pause();
        Ok(guard)
    }

    async fn connect(&self) -> Result<Connection, NetError> {
        let refusal = match self.connect_to(Target::Main(self.address)).await {
            Err(refusal @ NetError::Handshake { .. }) => refusal,
            result => return result,
        };
        // The refusal may come from another process than the one that the name means.
        for address in dial::other_addresses(self.address) {
            if let Ok(Ok(connection)) = timeout(OTHER_ADDRESS_TIME, self.connect_to(Target::Exactly(address))).await {
                return Ok(connection);
            }
        }
        Err(refusal)
    }

    async fn connect_to(&self, target: Target) -> Result<Connection, NetError> {
        let address = self.address;
        match timeout(CONNECT_TIME, self.connect_and_shake_hands(target)).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(e)) => Err(connect_error(address, &e)),
            Err(_elapsed) => Err(NetError::Connect { address, why: "no response".into() }),
        }
    }

    async fn connect_and_shake_hands(&self, target: Target) -> std::io::Result<Connection> {
        let hello = Hello {
            cluster: self.own.cluster,
            node: self.own.node,
            start: self.own.start,
            purpose: self.purpose,
            expected: self.expected,
        };

        let wire = wire::dial(target, self.purpose).await?;
        let (mut wire, certificate) = match &self.own.keys {
            Some(keys) => {
                let (encrypted, certificate) = Box::pin(tls::connect(wire, keys)).await?;
                (encrypted, Some(certificate))
            }
            None => (wire, None),
        };

        let mut stream = tokio::io::join(&mut wire.read, &mut wire.write);
        // In TLS 1.3, `tls::connect` returns before the server has checked our certificate. If the server does not
        // accept it, the TLS error comes from the first read, which is in our own handshake.
        let welcome =
            handshake::connect(&mut stream, &hello, self.admission.as_deref()).await.map_err(tls::described)?;
        Ok(Connection::run(wire, certificate, welcome.cluster, self.arrivals.clone(), self.abort.clone()))
    }
}

fn connect_error(address: SocketAddr, error: &std::io::Error) -> NetError {
    if let Some(&why) = error.get_ref().and_then(|inner| inner.downcast_ref::<DateError>()) {
        return NetError::CertificateDate { address, why };
    }

    // A refused handshake is `PermissionDenied`. The kernel reports that kind too, for a firewall, but its errors have
    // an error number, and those of this crate do not.
    let is_from_kernel = error.raw_os_error().is_some();
    match error.kind() {
        // A process has responded, but refused the handshake or speaks another protocol.
        ErrorKind::PermissionDenied | ErrorKind::InvalidData | ErrorKind::Unsupported if !is_from_kernel => {
            NetError::Handshake { address, why: error.to_string() }
        }
        ErrorKind::ConnectionRefused => NetError::Connect { address, why: NOTHING_LISTENS.into() },
        _ => NetError::Connect { address, why: error.to_string() },
    }
}
