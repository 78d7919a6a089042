//! The context of one request of the kernel, and its calls to the proxy. The other files of this folder add the
//! operations as methods of [`Call`].

use crate::abi::errno::{CallKind, of_failure};
use crate::files::handles::Handles;
use crate::kernel_cache::inodes::KernelInodes;
use crate::mounted::Mounted;
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_fs::{Answer, Attributes, Command, Credentials, FileKind, Harm, Ino, Query, Reply};
use keelfs_proxy::ask::{self, Ask, Within};
use keelfs_proxy::{Failure, Freshness, Proxy};
use std::sync::Arc;
use std::time::Instant;

#[derive(Clone)]
pub struct Call {
    pub mounted: Arc<Mounted>,
    pub credentials: Credentials,
    /// [`UNKNOWN_THREAD`](crate::callers::UNKNOWN_THREAD): the caller is in another pid namespace.
    pub tid: u32,
    pub arrived: Instant,
    pub deadline: Instant,
}

/// Whether a caller makes its change through an open file.
#[derive(Clone, Copy)]
pub(in crate::operations) enum Through {
    Handle { ino: Ino, handle: u64 },
    NoHandle,
}

impl Call {
    pub fn ino(&self, number: INodeNo) -> Ino {
        self.mounted.ino(number)
    }

    /// As [`Call::ino`]. But the root of a mount of a subdirectory is [looked up](crate::mount::root) again, because
    /// another directory may be at its path by now.
    pub async fn current_ino(&self, number: INodeNo) -> Result<Ino, Errno> {
        let root = &self.mounted.root;
        let mounts_whole_tree = root.path.is_empty();
        if number != INodeNo::ROOT || mounts_whole_tree {
            return Ok(self.ino(number));
        }

        let path = || root.path.iter().map(|name| format!("/{}", name.as_bytes().escape_ascii())).collect::<String>();
        let mut directory = Ino::ROOT;
        for name in &root.path {
            match self.ask(ask::lookup(directory, name.clone())).await {
                Ok(found) if found.kind == FileKind::Directory => directory = found.ino,
                Ok(_) | Err(Errno::ENOENT | Errno::ESTALE) => {
                    let message = format!(
                        "the mounted directory {} was moved or deleted; if it is created again, the mount shows the new one",
                        path()
                    );
                    self.mounted.warnings.warn("root", message);
                    Box::pin(self.check_moved_root()).await?;
                    return Ok(root.ino());
                }
                Err(errno) => return Err(errno),
            }
        }

        if let Some(siblings) = &self.mounted.siblings {
            siblings.returned();
        }
        let is_replaced = root.set(directory);
        if is_replaced {
            tracing::warn!("the mounted directory {} was replaced: the mount shows the new one", path());
        }
        Ok(directory)
    }

    pub fn proxy(&self) -> &Proxy {
        &self.mounted.proxy
    }

    pub fn handles(&self) -> &Arc<Handles> {
        self.mounted.files.handles()
    }

    pub fn inodes(&self) -> &KernelInodes {
        self.mounted.kernel.inodes()
    }

    /// Unlike [`Call::submit`], this returns the failure itself, for operations that handle some refusals.
    pub async fn try_submit(&self, command: Command) -> Result<Reply, Failure> {
        self.submit_unless_fenced(Through::NoHandle, command, Bytes::new()).await
    }

    pub async fn submit(&self, command: Command) -> Result<Reply, Errno> {
        self.submit_with(command, Bytes::new()).await
    }

    pub async fn submit_with(&self, command: Command, body: Bytes) -> Result<Reply, Errno> {
        let reply = self.submit_unless_fenced(Through::NoHandle, command, body).await;
        reply.map_err(|failure| of_failure(&failure, CallKind::Change))
    }

    /// Run a query with the consistency that the mount options chose.
    pub async fn ask<T: Within<Answer>>(&self, ask: Ask<T>) -> Result<T, Errno> {
        typed(self.query(ask.query).await?)
    }

    /// As [`Call::ask`], with an untyped answer. The inode numbers in both are those that the kernel knows, and so may
    /// be aliases.
    pub async fn query(&self, query: Query) -> Result<Answer, Errno> {
        match query.inode().and_then(|ino| self.handles().alias(ino)) {
            Some(alias) => Box::pin(self.query_alias(alias, query)).await,
            None => self.query_proxy(query).await,
        }
    }

    /// As [`Call::query`], with the cluster's inode numbers.
    pub(super) async fn query_proxy(&self, query: Query) -> Result<Answer, Errno> {
        match self.cached(&query) {
            Some(answer) => answer,
            // Boxed: this future is large, and most requests do not need it.
            None => Box::pin(self.query_node(query)).await,
        }
    }

    /// The answer, if this mount has it in memory and may use it.
    pub fn cached(&self, query: &Query) -> Option<Result<Answer, Errno>> {
        let answer = self.proxy().cached(query).filter(|_| self.mounted.options.freshness != Freshness::Confirmed)?;
        Some(answer.map_err(|refusal| of_failure(&refusal.into(), CallKind::Query)))
    }

    async fn query_node(&self, query: Query) -> Result<Answer, Errno> {
        let answer = match self.mounted.options.freshness {
            Freshness::Linearizable => self.proxy().query(query, self.deadline).await,
            Freshness::Nearest => self.proxy().peek(query, self.deadline).await,
            Freshness::Confirmed => self.proxy().confirmed_query(query, self.deadline).await,
        };
        answer.map_err(|failure| of_failure(&failure, CallKind::Query))
    }

    /// Run a linearizable query that prepares a change. If there is no majority, it fails as the change would.
    pub async fn ask_for_change<T: Within<Answer>>(&self, ask: Ask<T>) -> Result<T, Errno> {
        let answer = self.proxy().query(ask.query, self.deadline).await;
        typed(answer.map_err(|failure| of_failure(&failure, CallKind::Change))?)
    }

    pub async fn attributes(&self, ino: Ino) -> Result<Attributes, Errno> {
        self.ask(ask::attributes(ino)).await
    }

    pub fn note_harm(&self, harm: Harm) {
        self.mounted.fencing.note_harm(self.tid, harm);
    }

    pub fn is_past_deadline(&self) -> bool {
        Instant::now() >= self.deadline
    }
}

/// Fails only if the result has another type. That error does not depend on the [`CallKind`], so `Query` serves for
/// commands too.
pub fn typed<R, T: Within<R>>(result: R) -> Result<T, Errno> {
    ask::typed(result).map_err(|failure| of_failure(&failure, CallKind::Query))
}
