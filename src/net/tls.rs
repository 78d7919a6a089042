//! Encryption: TLS 1.3 on a connection, in which both ends prove that they belong to the cluster.
//!
//! The caller accepts any node with a certificate of the cluster's CA, whatever its address is. The server accepts any
//! certificate of that CA, and learns from it whether the caller is a node or a client. Neither end accepts a revoked
//! certificate.
//!
//! A process without a certificate does not use TLS. If only one end has a certificate, the connection fails with an
//! error that says so.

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

const TLS_REQUIRED: &str = "this node speaks TLS only: give the caller a certificate of this cluster (--tls DIR), \
    or use sudo on a machine of the cluster";
const NO_ROLE: &str = "the caller's certificate is neither a node's nor a client's: see `keelfs keys --help`";

/// The caller's end of the TLS handshake.
pub(super) async fn connect(Wire { read, write }: Wire, keys: &Keys) -> Result<(Wire, PeerCertificate)> {
    let name = Role::Node.server_name();
    let stream = TlsConnector::from(keys.client_config()).connect(name, join(read, write)).await.map_err(described)?;

    let (_, session) = stream.get_ref();
    match keys.peer_certificate(session.peer_certificates()) {
        Some(certificate) if !certificate.is_revoked() => Ok((into_wire(stream), certificate)),
        // TLS has verified that the certificate has a node's `name`, so the certificate was revoked. "This node" in the
        // message is the server.
        _ => Err(refused("the certificate of this node was revoked".into())),
    }
}

/// The server's end of the TLS handshake.
pub(super) async fn accept(Wire { mut read, write }: Wire, keys: &Keys) -> Result<(Wire, PeerCertificate)> {
    // The first bytes reveal a caller without TLS. They are put back in front of the stream.
    let mut first = [0; 2];
    read.read_exact(&mut first).await?;
    let plain = join(std::io::Cursor::new(first).chain(read), write);
    if first == frame::MAGIC {
        return Err(refuse(plain, TLS_REQUIRED).await);
    }

    match TlsAcceptor::from(keys.server_config()).accept(plain).into_fallible().await {
        Ok(stream) => {
            let (_, session) = stream.get_ref();
            // TLS has checked the signature and the dates. But it knows no revocations, and checks no name in a
            // caller's certificate.
            match keys.peer_certificate(session.peer_certificates()) {
                Some(certificate) if certificate.is_revoked() => {
                    Err(refuse(stream, &format!("{REVOKED}: {NEW_KEYS}")).await)
                }
                Some(certificate) => Ok((into_wire(stream), certificate)),
                None => Err(refuse(stream, NO_ROLE).await),
            }
        }
        Err((why, mut plain)) => {
            // TLS has sent an alert with the reason. Give the caller time to read it.
            linger(&mut plain).await;
            Err(described(why))
        }
    }
}

/// Returns the error for the server's own end.
async fn refuse(mut stream: impl AsyncRead + AsyncWrite + Unpin, why: &str) -> Error {
    // The refusal takes the place of the response in keelfs's own handshake.
    let frame = Frame { direction: Direction::Response, call: 0, message: Message::refused(why) };
    let send = async {
        stream.write_all(&frame.head()).await?;
        stream.flush().await
    };
    let sent = send.await;
    if sent.is_ok() {
        linger(&mut stream).await;
    }
    refused(why.into())
}

/// Read and drop what the caller still sends. Closing a socket with unread bytes resets the connection, and the caller
/// might then lose the reason that was just sent to it.
pub(super) async fn linger(read: &mut (impl AsyncRead + Unpin)) {
    let _ = tokio::time::timeout(LINGER_TIME, tokio::io::copy(read, &mut tokio::io::sink())).await;
}

/// Without a certificate, this never returns.
pub(super) async fn no_longer_accepted(certificate: Option<PeerCertificate>) -> String {
    match certificate {
        Some(certificate) => certificate.wait_until_invalid().await,
        None => std::future::pending().await,
    }
}

fn into_wire(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Wire {
    let (read, write) = tokio::io::split(stream);
    Wire { read: Box::new(read), write: Box::new(write) }
}

/// Turn a TLS failure into a refusal with a readable reason; other errors stay as they are.
pub(super) fn described(error: Error) -> Error {
    let Some(why) = error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) else { return error };
    match DateError::of(why) {
        // The `DateError` stays inside the error, so that code further up can tell that waiting may help.
        Some(date_error) => Error::new(ErrorKind::PermissionDenied, date_error),
        None => refused(describe(why)),
    }
}

fn refused(why: String) -> Error {
    Error::new(ErrorKind::PermissionDenied, why)
}
