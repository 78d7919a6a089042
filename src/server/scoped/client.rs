//! What a node remembers about scoped certificates, and the client of one request.
//!
//! A scoped certificate restricts its client to a directory, to reading, or both: its *scope*. The [parent
//! module](super) checks each request against the scope. For two things, the state cannot tell whether a certificate
//! may use them, so [`ScopedServer`] remembers who has used them:
//!
//! * a deleted file that is still open, and has no path;
//! * a *view*, an earlier state that the node keeps for a backup.

use crate::requests::Server;
use bytes::Bytes;
use keelfs_fs::{Ino, LogIndex, SessionId};
use keelfs_net::Limit;
use keelfs_protocol::*;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// How many files [`ScopedServer::used`] remembers at most, for all scoped certificates together.
const USED_MAX: usize = 65_536;

/// No session has this number. Requests use it to say "no session".
pub(super) const NO_SESSION: SessionId = SessionId(0);

/// The number that identifies a certificate.
type CertificateId = u64;

/// Checks the requests of clients with scoped certificates, and passes those that are allowed to the [`Server`].
/// Cloning is cheap.
#[derive(Clone)]
pub struct ScopedServer {
    pub(super) server: Server,
    /// The files that each certificate has used, each with the last version that the certificate has seen. If such a
    /// file is deleted while it is open, this record lets the client [go on using it](super::orphans).
    pub(super) used: Arc<Cache<(CertificateId, Ino), LogIndex>>,
    /// The views of scoped clients: the certificate that has asked for each view, and the index of the view.
    pub(super) views: Arc<Mutex<Vec<(CertificateId, LogIndex)>>>,
}

impl ScopedServer {
    pub fn new(server: Server) -> ScopedServer {
        ScopedServer { server, used: Arc::new(Cache::new(USED_MAX)), views: Arc::default() }
    }
}

/// The client of one request, and what its certificate allows.
pub(super) struct ScopedClient<'a> {
    pub(super) scoped: &'a ScopedServer,
    pub(super) scope: &'a Limit,
    pub(super) certificate: CertificateId,
    /// A read of a delegated inode waits for the end of the delegation, unless the reader holds that delegation itself.
    /// So a client with write-behind names its session in its reads; for other requests, this is [`NO_SESSION`]. The
    /// claim is not checked, because a false claim only gives this client old answers.
    pub(super) borrower: SessionId,
}

impl ScopedClient<'_> {
    /// Let the ordinary server answer a request, without further checks.
    pub(super) async fn pass_on(&self, request: Request, body: Bytes) -> (Response, Bytes) {
        let from_node = None;
        self.scoped.server.answer(from_node, request, body).await
    }

    /// Whether the scope is the whole tree, so that the certificate only forbids changes.
    pub(super) fn sees_all(&self) -> bool {
        self.scope.path == b"/"
    }
}
