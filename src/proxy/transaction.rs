//! The client's side of a transaction.
//!
//! A transaction is one log entry, but it may write much more than the 1 MiB that fits into the *body* of an entry. So
//! the client first uploads, or *stages*, the contents as *pieces*: files without a name, of one body each. For
//! example, a write of 2.5 MiB becomes three `Stage` commands, and then one `Transaction` command that names the three
//! inodes. The client keeps the pieces open until the transaction has its reply, because the cluster deletes an
//! *orphan*, a file without a name, once nobody uses it.
//!
//! The pieces also supply versions. Each file that a transaction changes needs a new version, which is a log index, and
//! no two files may have the same version. But the transaction has only one index. So one file gets that index, and
//! each other file gets the index of the entry that has staged some piece. If the contents have too few pieces for
//! that, the client stages additional empty pieces, the *spares*.

use super::Proxy;
use super::ask::typed;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{Attributes, Command, Credentials, Ino, Refusal, Reply, SessionId, Step, Transaction};
use keelfs_protocol::Failure;
use std::time::{Duration, Instant};

/// The most pieces that are sent at the same time.
const PIECES_IN_FLIGHT_MAX: usize = 32;

/// The session and the credentials with which the commands of a transaction are sent.
#[derive(Clone, Copy)]
pub struct Sender {
    pub session: SessionId,
    pub credentials: Credentials,
    /// The timeout of each single command.
    pub timeout: Duration,
}

/// A guard that counts as a use of an inode, so that the inode continues to exist without a name.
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
        // Each step with a target, a write or a rename, leaves a file that needs a new version. One such file gets the
        // index of the transaction, and each other one needs a piece.
        let versions_needed = transaction.steps.iter().filter_map(Step::target).count().saturating_sub(1);
        // Stage the contents, and as many empty bodies as are missing for those versions.
        let mut bodies = parts_by_write.concat();
        bodies.resize(bodies.len().max(versions_needed), Bytes::new());
        let staged = self.stage_all(sender, bodies).await?;

        // Give each write its pieces. The remaining pieces are the spares.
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
            // `Raced` means that the pieces are too old to supply versions. For example, the entries 50 and 51 have
            // staged them, and then other clients have given the files the versions 52 and 53. A version must never
            // fall. So stage a new spare for each version that is needed. The next try can then take all those versions
            // from the new spares, and uses the older pieces only for their contents.
            newer_spares = self.stage_all(sender, vec![Bytes::new(); versions_needed]).await?;
            transaction.spares = newer_spares.iter().map(InUse::ino).collect();
        }
    }

    /// Stage a content as pieces. The pieces exist until the result is dropped.
    ///
    /// The future is boxed and the function is never inlined, so that other crates do not compile the future again.
    #[inline(never)]
    pub fn stage_content(&self, sender: Sender, content: &Bytes) -> BoxFuture<'_, Result<Vec<InUse>, Failure>> {
        Box::pin(self.stage_all(sender, split(content)))
    }

    async fn stage_all(&self, sender: Sender, bodies: Vec<Bytes>) -> Result<Vec<InUse>, Failure> {
        stream::iter(bodies).map(|body| self.stage(sender, body)).buffered(PIECES_IN_FLIGHT_MAX).try_collect().await
    }

    /// Stage one piece, and keep it open.
    async fn stage(&self, Sender { session, credentials, timeout }: Sender, body: Bytes) -> Result<InUse, Failure> {
        let command = Command::Stage { length: body.len() as u32 };
        let deadline = Instant::now() + timeout;
        loop {
            let reply = match self.submit_within(session, credentials, command.clone(), body.clone(), deadline).await {
                // `Unknown` would tell the caller that the transaction may have been executed. But at most a piece was
                // staged, which no other client can see. `NoMajority` tells the caller that nothing was changed.
                Err(Failure::Unknown) => return Err(Failure::NoMajority),
                staged => staged?,
            };
            let Attributes { ino, .. } = typed(reply)?;
            // A piece is an orphan from its start. Before `keep_open`, the session's background task may already have
            // reported this orphan as unused. The cluster then deletes the piece, so the loop stages it again.
            let opened = self.keep_open(ino);
            if let Some(piece) = opened {
                return Ok(piece);
            }
        }
    }
}

/// Split a content into the bodies of its pieces.
fn split(content: &Bytes) -> Vec<Bytes> {
    content.chunks(BODY_BYTES_MAX).map(|part| content.slice_ref(part)).collect()
}
