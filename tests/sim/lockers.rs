//! Lock clients. Each takes locks on shared files, holds them for a while, releases them, and records when it certainly
//! held which lock.
//!
//! As on a mount, each attempt uses a new owner. After an attempt with an unknown outcome the client repeats the
//! release until the cluster confirms it.

use crate::clients::{GRAIN_MS, name, put};
use crate::history::{HeldLock, History};
use crate::network::TICK_MS;
use crate::os::{self, Rng};
use bytes::Bytes;
use keelfs_base::limits::SESSION_TTL_NS;
use keelfs_fs::{
    Answer, Command, Credentials, Expected, ExpiryChange, Ino, LockMode, LockOwner, LockRange, LockStatus, LogIndex,
    Query, Refusal, Reply, SessionId,
};
use keelfs_proxy::{Failure, Proxy};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// At the end of a run at least two hosts lock each of them.
pub const FILES: u64 = 3;
const WHOLE_FILE: LockRange = LockRange { start: 0, end: u64::MAX };
const RANGES: [LockRange; 4] = [
    LockRange { start: 0, end: 9 },
    LockRange { start: 5, end: 14 },
    LockRange { start: 10, end: u64::MAX },
    WHOLE_FILE,
];
/// How long a session lives at least after a request of its client, even if the clocks of the leaders are fast.
const SESSION_MS_LEAST: u64 = SESSION_TTL_NS / 1_000_000 * 95 / 100 - GRAIN_MS;
/// Longer than a dead session can block others.
const PATIENCE_LAST_MS: u64 = 60_000;
const WITHIN: Duration = Duration::from_secs(4);

pub fn file_name(file: u64) -> String {
    format!("l{file}")
}

pub fn start(proxy: &Proxy, number: u64, history: &History, rng: &Rng) {
    history.with(|records| records.clients.insert(number));
    let rng = Rng::new(rng.clone().any(), number);
    let locker =
        Locker { number, proxy: proxy.clone(), history: history.clone(), rng, files: BTreeMap::new(), owners: 0 };
    tokio::spawn(locker.run());
}

struct Locker {
    number: u64,
    proxy: Proxy,
    history: History,
    rng: Rng,
    files: BTreeMap<u64, Ino>,
    /// How many owners have been used.
    owners: u64,
}

#[derive(Clone, Copy)]
struct LockRequest {
    file: u64,
    ino: Ino,
    owner: LockOwner,
    range: LockRange,
    mode: LockMode,
    wait: bool,
    /// How long it waits at most.
    patience_ms: u64,
}

impl LockRequest {
    fn command(self) -> Command {
        let LockRequest { ino, owner, range, mode, wait, .. } = self;
        Command::Lock { ino, owner, range, mode, pid: 1, wait }
    }
}

/// A lock that is held: its place in the history, and its session.
struct Holding {
    held_lock: usize,
    session: SessionId,
    generation: u64,
}

impl Locker {
    async fn run(mut self) {
        while !self.history.with(|records| records.ending) {
            self.pause(1000).await;
            let file = if self.rng.chance(50) { 0 } else { self.rng.below(FILES) };
            let Some(ino) = self.ino(file).await else { continue };
            let (posix, mode) = (self.rng.chance(60), self.any_mode());
            let request = LockRequest {
                file,
                ino,
                owner: self.owner(posix),
                range: if posix { *self.rng.pick(&RANGES) } else { WHOLE_FILE },
                mode,
                wait: self.rng.chance(70),
                patience_ms: *self.rng.pick(&[500, 3000, 10_000]),
            };
            self.turn(request).await;
        }
        self.last_turn(false).await;
        self.last_turn(true).await;
        self.history.with(|records| records.finished.insert(self.number));
    }

    /// After the faults are healed every waiter must get its lock.
    async fn last_turn(&mut self, posix: bool) {
        let file = self.number / 10 % FILES;
        loop {
            self.pause(100).await;
            let Some(ino) = self.ino(file).await else { continue };
            let (owner, range, mode) = (self.owner(posix), WHOLE_FILE, LockMode::Exclusive);
            let request = LockRequest { file, ino, owner, range, mode, wait: true, patience_ms: PATIENCE_LAST_MS };
            if self.turn(request).await {
                return;
            }
        }
    }

    async fn pause(&mut self, ms: u64) {
        sleep(Duration::from_millis(3 * TICK_MS + self.rng.below(ms))).await;
    }

    fn any_mode(&mut self) -> LockMode {
        if self.rng.chance(60) { LockMode::Exclusive } else { LockMode::Shared }
    }

    fn owner(&mut self, posix: bool) -> LockOwner {
        self.owners += 1;
        let owner = self.number << 32 | self.owners;
        if posix { LockOwner::Posix(owner) } else { LockOwner::Flock(owner) }
    }

    async fn ino(&mut self, file: u64) -> Option<Ino> {
        if let Some(ino) = self.files.get(&file) {
            return Some(*ino);
        }
        let (text, deadline) = (file_name(file), Instant::now() + WITHIN);
        let make = put(&text, Expected::Version(LogIndex(0)), ExpiryChange::Keep, &Bytes::new());
        let made = self.proxy.submit(Credentials::default(), make, Bytes::new(), deadline).await;
        if !matches!(made, Ok(_) | Err(Failure::Refused(Refusal::NameTaken))) {
            return None;
        }
        let query = Query::Lookup { parent: Ino::ROOT, name: name(&text) };
        let Ok(Answer::Attributes(attributes)) = self.proxy.query(query, deadline).await else { return None };
        self.files.insert(file, attributes.ino);
        Some(attributes.ino)
    }

    async fn submit(&self, session: SessionId, command: Command) -> Result<Reply, Failure> {
        let (nobody, deadline) = (Credentials::default(), Instant::now() + WITHIN);
        self.proxy.submit_within(session, nobody, command, Bytes::new(), deadline).await
    }

    fn violation(&self, what: &str) {
        let line = format!("locker {} at {} ms: {what}", self.number, os::now_ms());
        self.history.with(|records| records.violations.push(line));
    }

    /// Take a lock, hold it, release it. `true` if it was held.
    async fn turn(&mut self, request: LockRequest) -> bool {
        let Ok(session) = self.proxy.session(Instant::now() + WITHIN).await else { return false };
        self.history.with(|records| records.sessions.insert(self.number, session));
        let Some(holding) = self.take(request, session).await else { return false };
        let holding = match self.keep(request, holding).await {
            Some(holding) if self.rng.chance(30) => self.convert(request, holding).await,
            holding => holding,
        };
        if let Some(holding) = holding {
            self.release(request, &holding).await;
        }
        true
    }

    /// `None` if the lock is neither held nor waited for.
    async fn take(&mut self, request: LockRequest, session: SessionId) -> Option<Holding> {
        self.history.trace.note("lock", &[self.number, request.file, request.mode as u64, request.wait as u64]);
        let asked_ms = os::now_ms();
        let generation = match self.submit(session, request.command()).await {
            Ok(Reply::Locked { generation }) => generation,
            Ok(Reply::Waiting) if request.wait => self.wait(request, session, asked_ms + request.patience_ms).await?,
            Err(Failure::Refused(Refusal::LockConflict)) if !request.wait => return None,
            Err(Failure::Refused(Refusal::Deadlock)) if request.wait => return None,
            Err(
                Failure::Refused(Refusal::SessionEnded | Refusal::NoSpace)
                | Failure::NoMajority
                | Failure::Borrowed
                | Failure::Backlog,
            ) => return None,
            Ok(_) | Err(Failure::Refused(_)) => {
                self.violation("a lock request got an impossible response");
                return None;
            }
            Err(_) => {
                self.release_reliably(request, session).await;
                return None;
            }
        };
        let held_lock = HeldLock {
            file: request.file,
            owner: request.owner,
            range: request.range,
            exclusive: request.mode == LockMode::Exclusive,
            generation,
            asked_ms,
            from_ms: os::now_ms() + TICK_MS,
            until_ms: asked_ms + SESSION_MS_LEAST,
        };
        self.history.trace.print(|| format!("{held_lock:?} in session {}", session.0));
        let held_lock = self.history.with(|records| {
            records.held_locks.push(held_lock);
            records.held_locks.len() - 1
        });
        Some(Holding { held_lock, session, generation })
    }

    /// Wait until the lock is granted and return its generation. `None` if the wait ended and nothing is held.
    async fn wait(&mut self, request: LockRequest, session: SessionId, until_ms: u64) -> Option<u64> {
        while os::now_ms() < until_ms {
            self.pause(150).await;
            match self.standing(request, session).await {
                Some(LockStatus::Held { generation }) => return Some(generation),
                Some(LockStatus::Gone) => {
                    if self.is_alive(session).await == Some(true) {
                        self.violation("a waiting lock request was lost");
                    }
                    return None;
                }
                Some(LockStatus::Waiting) | None => {}
            }
        }
        let LockRequest { ino, owner, range, .. } = request;
        match self.submit(session, Command::CancelLock { ino, owner, range }).await {
            Ok(Reply::Locked { generation }) => Some(generation),
            Ok(_) => None,
            Err(_) => {
                self.release_reliably(request, session).await;
                None
            }
        }
    }

    async fn standing(&self, request: LockRequest, session: SessionId) -> Option<LockStatus> {
        let LockRequest { ino, owner, range, .. } = request;
        let query = Query::LockStanding { ino, session, owner, range };
        match self.proxy.query(query, Instant::now() + WITHIN).await {
            Ok(Answer::LockStanding(standing)) => Some(standing),
            _ => None,
        }
    }

    /// Send a keep-alive. `None` if the outcome is unknown.
    async fn is_alive(&self, session: SessionId) -> Option<bool> {
        match self.submit(session, Command::KeepAlive { closed: Vec::new() }).await {
            Ok(_) => Some(true),
            Err(Failure::Refused(Refusal::SessionEnded)) => Some(false),
            Err(_) => None,
        }
    }

    /// Hold the lock for a while and check it. `None` if its session ended.
    async fn keep(&mut self, request: LockRequest, holding: Holding) -> Option<Holding> {
        for _ in 0..self.rng.below(4) {
            self.pause(300).await;
            if self.rng.chance(40) && !self.look(request, &holding).await {
                return None;
            }
        }
        Some(holding)
    }

    /// `false` if the session of the lock ended.
    async fn look(&self, request: LockRequest, holding: &Holding) -> bool {
        let seen = self.standing(request, holding.session).await;
        let begin = os::now_ms();
        match self.is_alive(holding.session).await {
            Some(true) => {
                // The session was open the whole time, so the lock must be held.
                let is_held = Some(LockStatus::Held { generation: holding.generation });
                if seen.is_some() && seen != is_held {
                    self.violation(&format!("a lock of generation {} was lost: {seen:?}", holding.generation));
                }
                self.held_until(holding, |until| until.max(begin + SESSION_MS_LEAST));
                true
            }
            Some(false) => {
                self.history.with(|records| records.sessions_lost += 1);
                false
            }
            None => true,
        }
    }

    fn held_until(&self, holding: &Holding, change: impl FnOnce(u64) -> u64) {
        self.history.with(|records| {
            if let Some(held_lock) = records.held_locks.get_mut(holding.held_lock) {
                held_lock.until_ms = change(held_lock.until_ms);
            }
        });
    }

    /// Change the mode of the lock. `None` if nothing is held any more.
    async fn convert(&mut self, request: LockRequest, holding: Holding) -> Option<Holding> {
        let now = os::now_ms();
        self.held_until(&holding, |until| until.min(now));
        let converted = LockRequest { mode: self.any_mode(), ..request };
        match self.take(converted, holding.session).await {
            Some(converted) => self.keep(request, converted).await,
            None => {
                self.release_reliably(request, holding.session).await;
                None
            }
        }
    }

    async fn release(&mut self, request: LockRequest, holding: &Holding) {
        let begin = os::now_ms();
        self.held_until(holding, |until| until.min(begin));
        let LockRequest { ino, owner, .. } = request;
        let release = if self.rng.chance(50) {
            Command::ReleaseOwner { ino, owner }
        } else {
            LockRequest { mode: LockMode::Unlock, ..request }.command()
        };
        match self.submit(holding.session, release).await {
            // So its session was open until now.
            Ok(_) => self.held_until(holding, |_| begin),
            Err(Failure::Refused(Refusal::SessionEnded)) => self.history.with(|records| records.sessions_lost += 1),
            Err(_) => self.release_reliably(request, holding.session).await,
        }
    }

    /// Repeat the release until the cluster confirms that the owner neither holds nor waits for the lock.
    async fn release_reliably(&mut self, request: LockRequest, session: SessionId) {
        let LockRequest { ino, owner, range, .. } = request;
        self.submit_until_done(session, Command::CancelLock { ino, owner, range }).await;
        self.submit_until_done(session, Command::ReleaseOwner { ino, owner }).await;
    }

    async fn submit_until_done(&mut self, session: SessionId, command: Command) {
        loop {
            match self.submit(session, command.clone()).await {
                Ok(_) | Err(Failure::Refused(Refusal::SessionEnded)) => return,
                Err(Failure::Refused(refusal)) if refusal != Refusal::NoSpace => {
                    return self.violation(&format!("the release of a lock was refused: {refusal}"));
                }
                Err(_) => self.pause(200).await,
            }
        }
    }
}
