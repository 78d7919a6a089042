//! Encryption: TLS 1.3 on a connection, in which both ends prove that they belong to the cluster.
//!
//! The caller accepts any node of its own authority, whatever its address is. The server accepts any certificate of its
//! authority, and learns from it whether the caller is a node or a client; the handshake that follows decides what the
//! caller may do. A process without keys does not use TLS. If only one end has keys, the connection fails with an error
//! that says so.

use super::frame::{self, Direction, Frame};
use super::keys::{Keys, PeerCertificate, Role};
use super::message::Message;
use super::tls_error::{DateError, NEW_KEYS, REVOKED, describe};
use super::wire::Wire;
use rustls::Error as TlsError;
use std::io::{Error, ErrorKind, Result};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, join};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// How long a refused caller has to read the reason.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// Sent to a caller without TLS.
const TLS_REQUIRED: &str = "this node speaks TLS only: give the caller a certificate of this cluster (--tls DIR), \
    or use sudo on a machine of the cluster";
/// Sent to a caller whose certificate names no role.
const NO_ROLE: &str = "the caller's certificate is neither a node's nor a client's: see `keelfs keys --help`";

/// The caller's end. Returns the encrypted connection, and the server.
pub(super) async fn connect(Wire { read, write }: Wire, keys: &Keys) -> Result<(Wire, PeerCertificate)> {
    let name = Role::Node.server_name();
    let stream = TlsConnector::from(keys.client_config()).connect(name, join(read, write)).await.map_err(described)?;
    match keys.peer(stream.get_ref().1.peer_certificates()) {
        Some(peer) if !peer.is_revoked() => Ok((halves(stream), peer)),
        _ => Err(refused("the certificate of this node was revoked".into())),
    }
}

/// The server's end. Returns the encrypted connection, and the caller.
pub(super) async fn accept(Wire { mut read, write }: Wire, keys: &Keys) -> Result<(Wire, PeerCertificate)> {
    let mut first = [0; 2];
    read.read_exact(&mut first).await?;
    let both = join(std::io::Cursor::new(first).chain(read), write);
    if first == frame::MAGIC {
        return Err(refuse(both, TLS_REQUIRED).await);
    }
    match TlsAcceptor::from(keys.server_config()).accept(both).into_fallible().await {
        Ok(stream) => match keys.peer(stream.get_ref().1.peer_certificates()) {
            Some(peer) if peer.is_revoked() => Err(refuse(stream, &format!("{REVOKED}: {NEW_KEYS}")).await),
            Some(peer) => Ok((halves(stream), peer)),
            None => Err(refuse(stream, NO_ROLE).await),
        },
        Err((why, mut both)) => {
            linger(&mut both).await;
            Err(described(why))
        }
    }
}

async fn refuse(mut both: impl AsyncRead + AsyncWrite + Unpin, why: &str) -> Error {
    let frame = Frame { direction: Direction::Response, call: 0, message: Message::refused(why) };
    let sent = async {
        both.write_all(&frame.head()).await?;
        both.flush().await
    };
    if sent.await.is_ok() {
        linger(&mut both).await;
    }
    refused(why.into())
}

/// Read and drop what the caller still sends, so that it can read the response. Closing a socket with unread bytes
/// resets the connection, and the caller may lose what was sent to it.
pub(super) async fn linger(read: &mut (impl AsyncRead + Unpin)) {
    let _ = tokio::time::timeout(LINGER_TIME, tokio::io::copy(read, &mut tokio::io::sink())).await;
}

/// Resolves, with the reason, when the key of the other end is no longer accepted. `None`: it has none.
pub(super) async fn no_longer_accepted(peer: Option<PeerCertificate>) -> String {
    match peer {
        Some(peer) => peer.refused().await,
        None => std::future::pending().await,
    }
}

fn halves(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Wire {
    let (read, write) = tokio::io::split(stream);
    Wire { read: Box::new(read), write: Box::new(write) }
}

/// Turn a TLS failure into a refusal with a readable reason; other errors stay as they are.
pub(super) fn described(error: Error) -> Error {
    let Some(why) = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) else { return error };
    match DateError::of(why) {
        Some(why) => Error::new(ErrorKind::PermissionDenied, why),
        None => refused(describe(why)),
    }
}

fn refused(why: String) -> Error {
    Error::new(ErrorKind::PermissionDenied, why)
}
