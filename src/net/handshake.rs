//! The handshake: before the first message, both ends identify themselves and check each other.
//!
//! An address does not prove who listens there: the port may belong to another cluster by now. So the caller sends a
//! [`Hello`], and the server responds with one of these:
//!
//! * A [`Welcome`] with its own identity, which the caller checks in turn.
//! * A *refusal* with a reason, such as a wrong cluster id. The caller may try again.
//! * A [`Rejection`]: the calling node may never take part, for example because it was removed from the cluster.
//!
//! If the caller is a node, it may in turn reject the server after the welcome.
//!
//! Each frame has the sender's [`Release`] in place of a call number, and nodes refuse a node that is too old. With
//! certificates, the TLS handshake comes first.

use super::frame::{self, Direction, Frame};
use super::identity::{AdmissionCheck, Identity, NodeId, Rejection, Start};
use super::keys::Role;
use super::lineage;
use super::message::{KIND_HELLO, KIND_REFUSED, KIND_REJECTED, Message, Purpose};
use super::release::Release;
use super::tls;
use bytes::Bytes;
use keelfs_base::codec;
use keelfs_base::limits::FRAME_HEADER_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::io::{Error, ErrorKind, Result};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use uuid::Uuid;

const HANDSHAKE_BYTES_MAX: usize = 4 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    /// Nil for a client that accepts any cluster.
    pub cluster: Uuid,
    /// `None`: the caller is a client.
    pub node: Option<NodeId>,
    /// All zeros for a client.
    pub start: Start,
    pub purpose: Purpose,
    /// The node that the caller wants to reach; `None`: any.
    pub expected: Option<NodeId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Welcome {
    pub cluster: Uuid,
    pub node: Option<NodeId>,
    pub start: Start,
}

enum Denial {
    Refused(String),
    Rejected(Rejection),
}

/// The caller's end of the handshake. A client passes no `admission`.
pub(super) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &Hello,
    admission: Option<&dyn AdmissionCheck>,
) -> Result<Welcome> {
    let header = codec::encode("hello", hello).map_err(Error::other)?;
    send(stream, Direction::Request, KIND_HELLO, &header).await?;

    let Frame { call: release, message: response, .. } = frame::read_first_frame(stream, HANDSHAKE_BYTES_MAX).await?;
    match response.kind {
        KIND_HELLO => {}
        KIND_REFUSED => return Err(refused(String::from_utf8_lossy(&response.header).into_owned())),
        KIND_REJECTED => {
            return Err(report_rejection(&response.header, |rejection| report_expulsion(admission, rejection)));
        }
        other => return Err(refused(format!("unexpected response of kind {other}"))),
    }

    let welcome: Welcome = codec::decode("welcome", &response.header).map_err(|e| refused(e.to_string()))?;
    check_welcome(hello, &welcome)?;
    if let (Some(node), Some(admission)) = (welcome.node, admission) {
        match Release::from_number(release) {
            Some(release) => release.check_peer(node).map_err(refused)?,
            None => ask_for_release(stream, admission).await?,
        }
    }
    if let Err(rejection) = admit_server(&welcome, admission) {
        // A node usually learns of its rejection from the response to its own hello. But the server may never send a
        // hello, for example while it believes that it is the leader.
        send(stream, Direction::Request, KIND_REJECTED, &rejection.message().header).await?;
        return Err(refused(rejection.why));
    }
    Ok(welcome)
}

async fn ask_for_release(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    admission: &dyn AdmissionCheck,
) -> Result<()> {
    let Some(request) = admission.release_request() else { return Ok(()) };
    send(stream, Direction::Request, request.kind, &request.header).await?;
    let response = frame::read_first_frame(stream, FRAME_HEADER_BYTES_MAX).await?;
    admission.check_release(&response.message).map_err(refused)
}

fn check_welcome(hello: &Hello, welcome: &Welcome) -> Result<()> {
    if !hello.cluster.is_nil() && welcome.cluster != hello.cluster {
        return Err(refused(format!("it belongs to cluster {}, not {}", welcome.cluster, hello.cluster)));
    }
    match hello.expected {
        Some(id) if welcome.node != Some(id) => Err(refused(format!("it is {}, not node {id}", name(welcome.node)))),
        _ => Ok(()),
    }
}

/// The caller checks the server too. For example, a candidate must not count the vote of a server that has forgotten
/// its earlier votes.
fn admit_server(welcome: &Welcome, admission: Option<&dyn AdmissionCheck>) -> std::result::Result<(), Rejection> {
    match (welcome.node, admission) {
        (Some(node), Some(admission)) => admission.admit(node, &welcome.start),
        _ => Ok(()),
    }
}

pub(super) fn report_expulsion(admission: Option<&dyn AdmissionCheck>, rejection: Rejection) {
    if let Some(admission) = admission {
        admission.expelled(rejection);
    }
}

/// Returns the error with which the connection or the call fails.
pub(super) fn report_rejection(header: &[u8], report: impl FnOnce(Rejection)) -> Error {
    match codec::decode::<Rejection>("rejection", header) {
        Ok(rejection) => {
            report(rejection.clone());
            refused(rejection.why)
        }
        Err(e) => refused(e.to_string()),
    }
}

/// The server's end of the handshake. `proven_role` is the role in the caller's certificate.
pub(super) async fn accept(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    own: &Identity,
    proven_role: Option<Role>,
    admit: impl FnOnce(NodeId, &Start) -> std::result::Result<(), Rejection>,
) -> Result<Hello> {
    let first = match frame::read_first_frame(stream, HANDSHAKE_BYTES_MAX).await {
        // The caller has begun a TLS handshake, although this process has no certificate. The caller cannot decode the
        // response, but sees that it is not TLS.
        Err(e) if e.kind() == ErrorKind::Unsupported => return Err(refuse_unread(stream, e).await),
        first => first?,
    };

    let checked = decode_hello(&first.message).and_then(|hello| {
        if let (Some(node), Some(release)) = (hello.node, Release::from_number(first.call)) {
            release.check_peer(node).map_err(Denial::Refused)?;
        }
        check_hello(own, &hello, proven_role, admit)?;
        Ok(hello)
    });
    match checked {
        Ok(hello) => {
            let welcome = Welcome { cluster: own.cluster, node: own.node, start: own.start };
            let bytes = codec::encode("welcome", &welcome).map_err(Error::other)?;
            send(stream, Direction::Response, KIND_HELLO, &bytes).await?;
            Ok(hello)
        }
        Err(Denial::Refused(why)) => {
            send(stream, Direction::Response, KIND_REFUSED, why.as_bytes()).await?;
            Err(refused(why))
        }
        Err(Denial::Rejected(rejection)) => {
            send(stream, Direction::Response, KIND_REJECTED, &rejection.message().header).await?;
            Err(refused(rejection.why))
        }
    }
}

fn decode_hello(first: &Message) -> std::result::Result<Hello, Denial> {
    match first.kind {
        KIND_HELLO => codec::decode("hello", &first.header).map_err(|e| Denial::Refused(e.to_string())),
        other => Err(Denial::Refused(format!("the first message must be a hello, not of kind {other}"))),
    }
}

/// Refuse a caller whose hello has not been read. Returns `why`.
pub(super) async fn refuse_unread(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), why: Error) -> Error {
    if send(stream, Direction::Response, KIND_REFUSED, why.to_string().as_bytes()).await.is_ok() {
        tls::linger(stream).await;
    }
    why
}

fn check_hello(
    own: &Identity,
    hello: &Hello,
    proven_role: Option<Role>,
    admit: impl FnOnce(NodeId, &Start) -> std::result::Result<(), Rejection>,
) -> std::result::Result<(), Denial> {
    check_destination(own, hello, proven_role)?;

    let refuse = |why: String| Err(Denial::Refused(why));
    match hello.node {
        None if hello.purpose == Purpose::Client => Ok(()),
        None => refuse(format!("a client may not open a link for {:?} messages", hello.purpose)),
        Some(node) if proven_role == Some(Role::Client) => {
            refuse(format!("the caller claims to be node {node}, but its certificate is that of a client"))
        }
        Some(node) if own.node == Some(node) => {
            refuse(format!("the caller claims to be node {node}, which is this node"))
        }
        Some(node) => admit(node, &hello.start).map_err(Denial::Rejected),
    }
}

/// Check that the caller has reached the cluster and the node that it wants.
fn check_destination(own: &Identity, hello: &Hello, proven_role: Option<Role>) -> std::result::Result<(), Denial> {
    let refuse = |why: String| Err(Denial::Refused(why));

    // The caller counts as a node only if its certificate does not contradict its hello.
    if lineage::supersedes(own.cluster, hello.cluster) {
        let rejection = Rejection::superseded(hello.cluster, own.cluster);
        let is_node = hello.node.is_some() && proven_role != Some(Role::Client);
        return Err(if is_node { Denial::Rejected(rejection) } else { Denial::Refused(rejection.why) });
    }

    let is_client_of_any_cluster = hello.cluster.is_nil() && hello.node.is_none();
    if hello.cluster != own.cluster && !is_client_of_any_cluster {
        let ours = own.cluster;
        let theirs = hello.cluster;
        return refuse(format!("cluster id mismatch: this node belongs to {ours}, the caller to {theirs}"));
    }
    if hello.expected.is_some() && hello.expected != own.node {
        return refuse(format!("this is {}, but the caller expects {}", name(own.node), name(hello.expected)));
    }
    Ok(())
}

fn name(node: Option<NodeId>) -> String {
    node.map_or("not a node".into(), |node| format!("node {node}"))
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), direction: Direction, kind: u8, header: &[u8]) -> Result<()> {
    let message = Message { kind, header: Bytes::copy_from_slice(header), body: Bytes::new() };
    let call = Release::own().map_or(0, Release::to_number);
    stream.write_all(&Frame { direction, call, message }.head()).await?;
    stream.flush().await
}

fn refused(why: String) -> Error {
    Error::new(ErrorKind::PermissionDenied, why)
}
