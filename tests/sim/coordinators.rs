//! Programs that coordinate through the library: on each machine, one holds a lock with a short ttl, one follows the
//! events, and one changes and reads a pair of files.

use crate::clients::GRAIN_MS;
use crate::history::{HeldLock, History, Watch};
use crate::lockers::FILES;
use crate::os::{self, Rng};
use keelfs_client::{Client, ErrorKind, LockOptions, Transaction, WatchOptions};
use keelfs_fs::{LockOwner, LockRange};
use keelfs_proxy::Proxy;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const WITHIN: Duration = Duration::from_secs(4);
const PAIR: [&str; 2] = ["/left", "/right"];

pub fn start(proxy: &Proxy, number: u64, history: &History, rng: &Rng) {
    let program = |stream| {
        let (client, rng) = (Client::new(proxy.clone(), WITHIN), Rng::new(rng.clone().any(), number + stream));
        Program { number, client, history: history.clone(), rng }
    };
    tokio::spawn(program(1000).hold());
    tokio::spawn(program(2000).watch());
    tokio::spawn(program(3000).use_pair());
}

struct Program {
    number: u64,
    client: Client,
    history: History,
    rng: Rng,
}

impl Program {
    /// Pause. `false`: the run is ending.
    async fn goes_on(&mut self, pause_ms: u64) -> bool {
        sleep(Duration::from_millis(GRAIN_MS + self.rng.below(pause_ms))).await;
        !self.history.with(|records| records.ending)
    }

    /// Records the time for which the library says that the lock is certainly held.
    async fn hold(mut self) {
        while self.goes_on(4000).await {
            let options = LockOptions::new().ttl(Duration::from_secs(self.rng.between(2, 5))).wait(WITHIN);
            let asked_ms = os::now_ms();
            let Ok(lock) = self.client.lock("/held", options).await else { continue };
            let (owner, range) = (LockOwner::Flock(lock.token()), LockRange { start: 0, end: u64::MAX });
            let (generation, from_ms) = (lock.token(), os::now_ms() + GRAIN_MS);
            let held =
                HeldLock { file: FILES, owner, range, exclusive: true, generation, asked_ms, from_ms, until_ms: 0 };
            let place = self.history.with(|records| {
                records.held_locks.push(held);
                records.held_locks.len() - 1
            });
            let held_until = |ms| self.history.with(|records| records.held_locks[place].until_ms = ms);
            let end_ms = os::now_ms() + self.rng.below(3000);
            while os::now_ms() < end_ms && !lock.time_left().is_zero() {
                held_until(os::now_ms() + lock.time_left().as_millis() as u64);
                sleep(Duration::from_millis(100)).await;
            }
            self.history.with(|records| {
                records.held_locks[place].until_ms = records.held_locks[place].until_ms.min(os::now_ms())
            });
            lock.unlock().await;
        }
    }

    /// Watches for a while, from now on or from an earlier entry.
    async fn watch(mut self) {
        while self.goes_on(500).await {
            let acknowledged = self.history.with(|records| records.acknowledged.clone());
            let options = match acknowledged.is_empty() || self.rng.chance(40) {
                true => WatchOptions::new(),
                false => WatchOptions::new().since(self.rng.pick(&acknowledged).index),
            };
            let Ok(mut watcher) = self.client.watch("/", options).await else { continue };
            let place = self.history.with(|records| {
                records.watches.push(Watch { after: watcher.index(), through: watcher.index(), events: Vec::new() });
                records.watches.len() - 1
            });
            let end_ms = os::now_ms() + self.rng.below(12_000);
            while os::now_ms() < end_ms && self.goes_on(300).await {
                let events = match timeout(WITHIN, watcher.next()).await {
                    Ok(Err(error)) if matches!(error.kind(), ErrorKind::HistoryGone { .. }) => break,
                    Ok(Err(error)) if error.kind() == ErrorKind::InvalidInput => {
                        return self.violation(&format!("events: {error}"));
                    }
                    events => events.ok().and_then(Result::ok).unwrap_or_default(),
                };
                self.history.with(|records| {
                    records.watches[place].through = watcher.index();
                    records.watches[place].events.extend(events);
                });
            }
        }
    }

    /// Both files always have the same content.
    async fn use_pair(mut self) {
        while self.goes_on(1500).await {
            let versions = match self.client.read_together(&PAIR).await {
                Ok(pair) if pair[0].bytes != pair[1].bytes => return self.violation("half a transaction was read"),
                Ok(pair) => [pair[0].version, pair[1].version],
                Err(_) => [0, 0],
            };
            let (value, fails) = (self.rng.any().to_string(), self.rng.chance(20));
            let first = match self.rng.chance(50) {
                true => Transaction::new().if_version(PAIR[0], versions[0]).if_version(PAIR[1], versions[1]),
                false => Transaction::new(),
            };
            let first = first.write(PAIR[0], value.clone());
            let all = if fails { first.remove("/missing") } else { first }.write(PAIR[1], value);
            if self.client.commit(&all).await.is_ok() {
                self.history.with(|records| records.transactions += 1);
            }
        }
    }

    fn violation(&self, what: &str) {
        let line = format!("{what}, by client {} at {} ms", self.number, os::now_ms());
        self.history.with(|records| records.violations.push(line));
    }
}
