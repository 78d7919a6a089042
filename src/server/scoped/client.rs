//! What a node remembers about scoped certificates, and the client of one request.
//!
//! The state cannot tell which orphans and views a certificate may use, so [`ScopedServer`] remembers who has used
//! them.

use crate::requests::Server;
use bytes::Bytes;
use keelfs_fs::{Ino, LogIndex, SessionId};
use keelfs_net::Limit;
use keelfs_protocol::*;
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// The limit of [`ScopedServer::used`], for all certificates together.
const USED_MAX: usize = 65_536;

pub(super) const NO_SESSION: SessionId = SessionId(0);

type CertificateId = u64;

/// Checks the requests of clients with scoped certificates, and passes those that are allowed to the [`Server`].
/// Cloning is cheap.
#[derive(Clone)]
pub struct ScopedServer {
    pub(super) server: Server,
    /// The files that each certificate has [used](super::orphans), each with the last version that it has seen.
    pub(super) used: Arc<Cache<(CertificateId, Ino), LogIndex>>,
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
    /// The session whose delegation does not block the client's reads, or [`NO_SESSION`]. This is not checked, because
    /// a false session only gives this client old answers.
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
