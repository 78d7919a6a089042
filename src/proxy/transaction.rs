//! The client's side of a transaction.
//!
//! A transaction is one log entry, but it may write more than the 1 MiB that fits into a body. So the client first
//! uploads, or *stages*, the contents as pieces. A write of 2.5 MiB becomes three `Stage` commands, and then one
//! `Transaction` command. The pieces are orphans, so the client keeps them open until the transaction has its reply.
//!
//! The pieces also supply versions. No two files may have the same version, but the transaction has only one index. So
//! one changed file gets that index, and each other one gets the index of the entry that has staged some piece. If the
//! contents have too few pieces for that, the client stages additional empty pieces, the *spares*.

use super::Proxy;
use super::ask::typed;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{Attributes, Command, Credentials, Ino, Refusal, Reply, SessionId, Step, Transaction};
use keelfs_protocol::Failure;
use std::time::{Duration, Instant};

const PIECES_IN_FLIGHT_MAX: usize = 32;

#[derive(Clone, Copy)]
pub struct Sender {
    pub session: SessionId,
    pub credentials: Credentials,
    /// The timeout of each single command.
    pub timeout: Duration,
}

/// Counts as a use of an inode, so that the inode continues to exist without a name.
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
    /// As [`Proxy::opened`], but the use ends when the result is dropped. `None`: the inode counts as deleted.
    pub fn keep_open(&self, ino: Ino) -> Option<InUse> {
        let is_counted = self.opened(ino);
        if is_counted { Some(InUse { proxy: self.clone(), ino }) } else { None }
    }

    /// Execute a transaction that has no pieces yet. `contents` has one item for each of its writes.
    pub async fn transact(
        &self,
        sender: Sender,
        mut transaction: Transaction,
        contents: Vec<Bytes>,
    ) -> Result<Reply, Failure> {
        let parts_by_write: Vec<Vec<Bytes>> = contents.iter().map(split).collect();
        let versions_needed = transaction.steps.iter().filter_map(Step::target).count().saturating_sub(1);
        let mut bodies = parts_by_write.concat();
        bodies.resize(bodies.len().max(versions_needed), Bytes::new());
        let staged = self.stage_all(sender, bodies).await?;

        let mut inodes = staged.iter().map(InUse::ino);
        let mut part_counts = parts_by_write.iter().map(Vec::len);
        for step in &mut transaction.steps {
            if let Step::Write { pieces, .. } = step {
                let count = part_counts.next().unwrap_or(0);
                pieces.extend(inodes.by_ref().take(count));
            }
        }
        transaction.spares = inodes.collect();

        let Sender { session, credentials, timeout } = sender;
        let retry_until = Instant::now() + timeout;
        // Declared outside the loop, so that the spares that one round stages stay open during the next round.
        let mut newer_spares: Vec<InUse>;
        loop {
            let command = Command::Transaction(Box::new(transaction.clone()));
            match self.submit_within(session, credentials, command, Bytes::new(), Instant::now() + timeout).await {
                Err(Failure::Refused(Refusal::Raced)) if Instant::now() < retry_until => {}
                outcome => return outcome,
            }
            // Other clients have given the files versions above those of the pieces, and a version must never fall. So
            // stage a new spare for each version that is needed.
            newer_spares = self.stage_all(sender, vec![Bytes::new(); versions_needed]).await?;
            transaction.spares = newer_spares.iter().map(InUse::ino).collect();
        }
    }

    /// Stage a content as pieces. The pieces exist until the result is dropped.
    #[inline(never)]
    pub fn stage_content(&self, sender: Sender, content: &Bytes) -> BoxFuture<'_, Result<Vec<InUse>, Failure>> {
        Box::pin(self.stage_all(sender, split(content)))
    }

    async fn stage_all(&self, sender: Sender, bodies: Vec<Bytes>) -> Result<Vec<InUse>, Failure> {
        stream::iter(bodies).map(|body| self.stage(sender, body)).buffered(PIECES_IN_FLIGHT_MAX).try_collect().await
    }

    async fn stage(&self, Sender { session, credentials, timeout }: Sender, body: Bytes) -> Result<InUse, Failure> {
        let command = Command::Stage { length: body.len() as u32 };
        let deadline = Instant::now() + timeout;
        loop {
            let reply = match self.submit_within(session, credentials, command.clone(), body.clone(), deadline).await {
                // `Unknown` would say that the transaction may have been executed. But at most a piece was staged,
                // which no other client can see.
                Err(Failure::Unknown) => return Err(Failure::NoMajority),
                staged => staged?,
            };
            let Attributes { ino, .. } = typed(reply)?;
            // The session may already have reported this orphan as unused. The cluster then deletes the piece, so the
            // loop stages it again.
            let opened = self.keep_open(ino);
            if let Some(piece) = opened {
                return Ok(piece);
            }
        }
    }
}

fn split(content: &Bytes) -> Vec<Bytes> {
    content.chunks(BODY_BYTES_MAX).map(|part| content.slice_ref(part)).collect()
}
