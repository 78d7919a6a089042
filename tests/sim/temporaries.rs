//! A program that creates files in a folder for temporary files. It moves some of them out just before their deadline,
//! locks or changes one, and leaves the others. Only those may vanish, and they must.

use crate::borrowers::{ensure, find, make, name, soon};
use crate::history::History;
use crate::os::{self, Rng};
use bytes::Bytes;
use keelfs_fs::{
    AttributeChanges, Attributes, Command, Credentials, Ino, Location, LockMode, LockOwner, LockRange, NewNode,
    Refusal, RenameMode, Reply, TimeChange,
};
use keelfs_proxy::{Failure, Proxy, ask};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const TTL: Duration = Duration::from_secs(1);
/// Enough for a mount with write-behind to queue the last changes.
const FILES: usize = 10;

pub struct Temporaries<'a> {
    /// Makes the changes, and may write behind.
    pub writer: &'a Proxy,
    pub reader: &'a Proxy,
    pub history: &'a History,
}

struct Made {
    at: Location,
    ino: Ino,
}

pub async fn run(proxy: Proxy, history: History, mut rng: Rng) {
    while !history.with(|records| records.ending) {
        let _ = Temporaries { writer: &proxy, reader: &proxy, history: &history }.round(&mut rng).await;
        sleep(Duration::from_millis(rng.between(100, 2000))).await;
    }
}

impl Temporaries<'_> {
    pub async fn round(&self, rng: &mut Rng) -> Result<(), Failure> {
        let own = ensure(self.reader, Ino::ROOT, "temporaries".into(), NewNode::Directory).await?;
        let outside = ensure(self.reader, own, rng.any().to_string(), NewNode::Directory).await?;
        let folder = ensure(self.reader, outside, "folder".into(), NewNode::Directory).await?;
        let (ttl_ns, is_renewed) = (TTL.as_nanos() as u64, rng.chance(50));
        let set_default = match is_renewed {
            true => Command::SetUnchangedTtl { ino: folder, ttl_ns },
            false => Command::SetInsideTtl { ino: folder, ttl_ns },
        };
        self.submit(set_default).await?;
        if is_renewed && rng.chance(50) {
            return self.keep_changing(&self.make(folder, "busy".into(), NewNode::File).await?).await;
        }
        let deadline = Instant::now() + TTL;
        let directory = self.make(folder, "directory".into(), NewNode::Directory).await?;
        let mut files = Vec::new();
        for number in 0..FILES {
            files.push(self.make(directory.ino, number.to_string(), NewNode::File).await?);
        }
        sleep_until(deadline - Duration::from_millis(rng.below(400))).await;
        match rng.below(3) {
            0 => self.move_files(&files, outside).await,
            1 => self.move_directory(&directory, &files[0], outside).await,
            _ => self.lock(&files[0]).await,
        }
    }

    async fn move_files(&self, files: &[Made], outside: Ino) -> Result<(), Failure> {
        let (left, moved) = files.split_first().expect("a file");
        for file in moved {
            self.move_to(file, outside).await?;
        }
        self.writer.sync(soon()).await?;
        self.history.with(|records| records.temporary.push(left.ino));
        sleep(2 * TTL).await;
        for file in moved {
            if !self.exists(&Location { parent: outside, name: file.at.name.clone() }).await? {
                self.violation("after it was moved out");
            }
        }
        Ok(())
    }

    async fn move_directory(&self, directory: &Made, file: &Made, outside: Ino) -> Result<(), Failure> {
        self.move_to(directory, outside).await?;
        if self.exists(&file.at).await? {
            sleep(2 * TTL).await;
            if !self.exists(&file.at).await? {
                self.violation("after its directory was moved out");
            }
        }
        Ok(())
    }

    /// The changes come fast enough to be queued.
    async fn keep_changing(&self, file: &Made) -> Result<(), Failure> {
        let changes = AttributeChanges { mtime: Some(TimeChange::Now), ..AttributeChanges::default() };
        let end = Instant::now() + 2 * TTL;
        let mut last_change: Option<u64> = None;
        while Instant::now() < end {
            let began = os::now_ms();
            let touch = Command::SetAttributes { ino: file.ino, changes };
            let touched = self.writer.submit(Credentials::default(), touch, Bytes::new(), soon()).await;
            let is_named = match touched {
                Err(Failure::Refused(Refusal::NoSuchInode)) => false,
                touched => matches!(touched?, Reply::Attributes(file) if file.nlink > 0),
            };
            if !is_named {
                if last_change.is_some_and(|last| Duration::from_millis(os::now_ms() - last) < TTL / 2) {
                    self.violation("soon after a change");
                }
                return Ok(());
            }
            last_change = Some(began);
            sleep(Duration::from_millis(25)).await;
        }
        self.writer.sync(soon()).await?;
        self.history.with(|records| records.temporary.push(file.ino));
        Ok(())
    }

    async fn lock(&self, file: &Made) -> Result<(), Failure> {
        let session = self.writer.session(soon()).await?;
        let lock = |mode| {
            let (owner, range) = (LockOwner::Flock(1), LockRange { start: 0, end: u64::MAX });
            let command = Command::Lock { ino: file.ino, owner, range, mode, pid: 1, wait: false };
            self.writer.submit_within(session, Credentials::default(), command, Bytes::new(), soon())
        };
        lock(LockMode::Exclusive).await?;
        sleep(2 * TTL).await;
        let existed = self.exists(&file.at).await;
        // Only now is it certain that the lock was held all the time.
        lock(LockMode::Unlock).await?;
        self.writer.sync(soon()).await?;
        self.history.with(|records| records.temporary.push(file.ino));
        if !existed? {
            self.violation("while it was locked");
        }
        Ok(())
    }

    async fn make(&self, parent: Ino, text: String, node: NewNode) -> Result<Made, Failure> {
        let at = Location { parent, name: name(text) };
        let made: Attributes = ask::typed(make(self.writer, parent, at.name.clone(), node).await?)?;
        Ok(Made { at, ino: made.ino })
    }

    async fn move_to(&self, file: &Made, parent: Ino) -> Result<(), Failure> {
        let (from, to) = (file.at.clone(), Location { parent, name: file.at.name.clone() });
        self.submit(Command::Rename { from, to, mode: RenameMode::Replace, moved: None, replaced: None }).await
    }

    async fn submit(&self, command: Command) -> Result<(), Failure> {
        self.writer.submit(Credentials::default(), command, Bytes::new(), soon()).await.map(drop)
    }

    async fn exists(&self, at: &Location) -> Result<bool, Failure> {
        match find(self.reader, at.parent, at.name.clone()).await {
            Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode)) => Ok(false),
            found => found.map(|_| true),
        }
    }

    fn violation(&self, when: &str) {
        let line = format!("temporary files: a file has vanished {when}, at {} ms", os::now_ms());
        self.history.with(|records| records.violations.push(line));
    }
}
