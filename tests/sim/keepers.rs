//! A program that writes a file, takes a snapshot, and deletes the file. From then on only snapshots have its data.

use crate::clients::name;
use crate::history::History;
use crate::os::{self, Rng};
use bytes::Bytes;
use keelfs_client::{Client, ErrorKind, RestoreOptions, Result};
use keelfs_fs::{Command, Credentials, SnapshotCommand, Verdict};
use keelfs_proxy::Proxy;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const WITHIN: Duration = Duration::from_secs(4);
const KEPT_MAX: usize = 3;

struct Keeper {
    proxy: Proxy,
    client: Client,
    history: History,
}

/// Each snapshot has a file with its own name, and that name as the content.
pub async fn run(proxy: Proxy, number: u64, history: History, mut rng: Rng) {
    let keeper = Keeper { client: Client::new(proxy.clone(), WITHIN), proxy, history: history.clone() };
    let (mut kept, mut has_schedule) = (Vec::<String>::new(), false);
    history.with(|records| records.clients.insert(number));
    while !history.with(|records| records.ending) {
        let (new, every_ns) = (format!("kept-{}", rng.any()), rng.between(2, 8) * 1_000_000_000);
        has_schedule =
            has_schedule || keeper.run(SnapshotCommand::Schedule { name: name("often"), every_ns, keep: 2 }).await;
        if keeper.client.write(format!("/{new}"), new.clone()).await.is_ok() {
            let is_taken = keeper.run(SnapshotCommand::Create { name: name(&new), verdict: Verdict::default() }).await;
            let _ = keeper.client.remove_file(format!("/{new}")).await;
            kept.extend(is_taken.then_some(new));
        }
        if kept.len() > KEPT_MAX {
            let old = kept.remove(rng.below(kept.len() as u64) as usize);
            if keeper.run(SnapshotCommand::Delete { name: name(&old) }).await
                && keeper.client.snapshot(&old).await.is_ok()
            {
                keeper.violation(&old, "it exists after its deletion");
            }
        }
        for name in &kept {
            // During faults, the intact copies may be out of reach.
            keeper.check(name, rng.chance(10), &[ErrorKind::Damaged]).await;
        }
        sleep(Duration::from_millis(rng.between(500, 4000))).await;
    }
    for name in &kept {
        keeper.check(name, false, &[]).await;
    }
    history.with(|records| records.finished.insert(number));
}

impl Keeper {
    /// As root, whoever runs the simulation.
    async fn run(&self, command: SnapshotCommand) -> bool {
        let deadline = Instant::now() + WITHIN;
        self.proxy.submit(Credentials::default(), Command::Snapshot(command), Bytes::new(), deadline).await.is_ok()
    }

    async fn check(&self, name: &str, restores: bool, excused: &[ErrorKind]) {
        let passing = [ErrorKind::Unavailable, ErrorKind::Unknown, ErrorKind::StorageFull];
        match self.read(name, restores).await {
            Ok(bytes) if bytes == name.as_bytes() => {}
            Ok(_) => self.violation(name, "its file has changed"),
            Err(error) if passing.contains(&error.kind()) || excused.contains(&error.kind()) => {}
            Err(error) => self.violation(name, &error.to_string()),
        }
    }

    async fn read(&self, name: &str, restores: bool) -> Result<Vec<u8>> {
        let (snapshot, path) = (self.client.snapshot(name).await?, format!("/{name}"));
        if !restores {
            return Ok(snapshot.read(path).await?.bytes);
        }
        let copy = format!("{path}-{}", os::now_ms());
        Box::pin(snapshot.restore(path, RestoreOptions::new().to(&copy))).await?;
        let bytes = self.client.read(&copy).await?.bytes;
        self.client.remove_file(copy).await.map(|()| bytes)
    }

    fn violation(&self, name: &str, what: &str) {
        let line = format!("snapshots: {name} at {} ms: {what}", os::now_ms());
        self.history.with(|records| records.violations.push(line));
    }
}
