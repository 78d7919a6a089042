//! The client's side of a transaction: it stages the pieces, and keeps them until the transaction has its reply.

use super::Proxy;
use super::ask::typed;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{Attributes, Command, Credentials, Ino, Refusal, Reply, SessionId, Step, Transaction};
use keelfs_protocol::Failure;
use std::time::{Duration, Instant};

/// Pieces that are sent at the same time.
const AT_ONCE: usize = 32;

/// Who sends a transaction.
#[derive(Clone, Copy)]
pub struct Sender {
    pub session: SessionId,
    pub credentials: Credentials,
    /// Of each request.
    pub timeout: Duration,
}

/// Keeps an inode without a name.
pub struct InUse {
    proxy: Proxy,
    ino: Ino,
}

impl InUse {
    pub fn ino(&self) -> Ino {
        self.ino
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        self.proxy.closed(self.ino);
    }
}

impl Proxy {
    /// [`Proxy::opened`], until the result is dropped.
    pub fn keep_open(&self, ino: Ino) -> Option<InUse> {
        self.opened(ino).then(|| InUse { proxy: self.clone(), ino })
    }

    /// Execute a transaction that has no pieces yet. `contents` has one item for each of its writes.
    pub async fn transact(
        &self,
        sender: Sender,
        mut transaction: Transaction,
        contents: Vec<Bytes>,
    ) -> Result<Reply, Failure> {
        let parts: Vec<Vec<Bytes>> = contents.iter().map(split).collect();
        // One file gets the index of the transaction as its version, and each other one that of a piece.
        let versions = transaction.steps.iter().filter_map(Step::target).count().saturating_sub(1);
        let mut bodies = parts.concat();
        bodies.resize(bodies.len().max(versions), Bytes::new());
        let staged = self.stage_all(sender, bodies).await?;
        let (mut inodes, mut parts) = (staged.iter().map(|piece| piece.ino), parts.iter());
        for step in &mut transaction.steps {
            if let Step::Write { pieces, .. } = step {
                pieces.extend(inodes.by_ref().take(parts.next().map_or(0, Vec::len)));
            }
        }
        transaction.spares = inodes.collect();
        let (Sender { session, credentials, timeout }, mut _spares) = (sender, Vec::new());
        let last_try = Instant::now() + timeout;
        loop {
            let command = Command::Transaction(Box::new(transaction.clone()));
            match self.submit_within(session, credentials, command, Bytes::new(), Instant::now() + timeout).await {
                Err(Failure::Refused(Refusal::Raced)) if Instant::now() < last_try => {}
                outcome => return outcome,
            }
            _spares = self.stage_all(sender, vec![Bytes::new(); versions]).await?;
            transaction.spares = _spares.iter().map(|piece| piece.ino).collect();
        }
    }

    /// Send a content as pieces. They stay until the result is dropped.
    #[inline(never)]
    pub fn stage_content(&self, sender: Sender, content: &Bytes) -> BoxFuture<'_, Result<Vec<InUse>, Failure>> {
        Box::pin(self.stage_all(sender, split(content)))
    }

    async fn stage_all(&self, sender: Sender, bodies: Vec<Bytes>) -> Result<Vec<InUse>, Failure> {
        stream::iter(bodies).map(|body| self.stage(sender, body)).buffered(AT_ONCE).try_collect().await
    }

    async fn stage(&self, Sender { session, credentials, timeout }: Sender, body: Bytes) -> Result<InUse, Failure> {
        let (command, deadline) = (Command::Stage { length: body.len() as u32 }, Instant::now() + timeout);
        loop {
            let Attributes { ino, .. } =
                match self.submit_within(session, credentials, command.clone(), body.clone(), deadline).await {
                    // Nobody sees a piece.
                    Err(Failure::Unknown) => return Err(Failure::NoMajority),
                    staged => typed(staged?)?,
                };
            // This fails if the cluster has already asked whether the inode is in use, and the answer was no.
            if let Some(piece) = self.keep_open(ino) {
                return Ok(piece);
            }
        }
    }
}

fn split(content: &Bytes) -> Vec<Bytes> {
    content.chunks(BODY_BYTES_MAX).map(|part| content.slice_ref(part)).collect()
}
