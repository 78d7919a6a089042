//! Client programs. Each executes one operation after the other on shared files and records what it saw.

use crate::history::Acknowledged;
pub use crate::history::History;
use crate::history::{NameInput, NameOutput, Records, ShortLived};
use crate::linearizability::register::{Input, Output};
use crate::nemesis::QUIET_MS;
use crate::network::TICK_MS;
use crate::os::{self, Rng};
use crate::{coordinators, lockers, watchers};
use bytes::Bytes;
use keelfs_fs::{
    Answer, Attributes, Command, Credentials, Expected, ExpiryChange, Ino, LogIndex, Name, NewNode, Query, Refusal,
    Reply,
};
use keelfs_proxy::{Failure, Freshness, Proxy};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const REGISTERS: u64 = 4;
const SLOTS: u64 = 3;
const STABLE_NAMES: u64 = 7;
/// Names in one response, so that reading the directory takes several.
const WALK_STEP: u32 = 3;
/// Each clock may be fast or slow by four percent. Deadlines are compared with this margin.
const DRIFT_MARGIN_PERCENT: u64 = 9;
pub const GRAIN_MS: u64 = 30;
/// How long the last operations may take, after the faults are healed.
const LAST_OPERATIONS: Duration = Duration::from_secs(30);

/// Start `count` programs, a watcher, and those that take locks and coordinate if this run has them.
pub fn start(proxy: &Proxy, first: u64, count: u64, history: &History, rng: &Rng) {
    for number in first..first + count {
        history.with(|records| records.clients.insert(number));
        let client = Client {
            number,
            proxy: proxy.clone(),
            history: history.clone(),
            rng: Rng::new(rng.clone().any(), number),
            versions: BTreeMap::new(),
            inodes: BTreeMap::new(),
            log: None,
            directory: None,
            mine: None,
        };
        tokio::spawn(client.run());
    }
    tokio::spawn(watchers::watch(proxy.clone(), first / 10, history.clone(), rng.clone()));
    if history.with(|records| records.locks) {
        lockers::start(proxy, first + count, history, rng);
    }
    if history.with(|records| records.writes_behind) {
        crate::borrowers::start(proxy, first, history, rng);
    }
    if history.with(|records| records.has_temporaries) {
        let rng = Rng::new(rng.clone().any(), 7000 + first);
        tokio::spawn(crate::temporaries::run(proxy.clone(), history.clone(), rng));
    }
    if history.with(|records| records.coordinates) {
        coordinators::start(proxy, first, history, rng);
    }
}

struct Client {
    number: u64,
    proxy: Proxy,
    history: History,
    rng: Rng,
    /// Versions of registers, as last seen.
    versions: BTreeMap<u64, u64>,
    /// Inodes of names, as last seen. They are meant to be out of date sometimes.
    inodes: BTreeMap<u64, u64>,
    log: Option<Ino>,
    directory: Option<Ino>,
    mine: Option<Expiring>,
}

/// A file that expires and that only this client uses.
struct Expiring {
    name: String,
    version: LogIndex,
    ttl_ms: u64,
    /// When it may expire at the earliest.
    earliest_ms: u64,
    expired: bool,
}

pub fn name(text: &str) -> Name {
    Name::new(text.as_bytes()).unwrap_or_else(|e| panic!("{text}: {e}"))
}

pub fn put(file: &str, expected: Expected, expiry: ExpiryChange, body: &Bytes) -> Command {
    let length = body.len() as u32;
    Command::Put { parent: Ino::ROOT, name: name(file), expected, expiry, mode: 0o644, length }
}

impl Client {
    async fn run(mut self) {
        if self.history.with(|records| records.wants_short_lived) && os::now_ms() < QUIET_MS {
            self.make_short_lived().await;
        }
        while !self.history.with(|records| records.ending) {
            let pause = if self.rng.chance(10) { 1500 } else { 120 };
            sleep(Duration::from_millis(3 * TICK_MS + self.rng.below(pause))).await;
            let within = Duration::from_millis(*self.rng.pick(&[1500, 4000, 4000, 12_000]));
            self.operation(within).await;
        }
        sleep(Duration::from_millis(3 * TICK_MS)).await;
        let done = self.write(self.number % REGISTERS, None, LAST_OPERATIONS).await;
        sleep(Duration::from_millis(3 * TICK_MS)).await;
        let mut read = true;
        for register in 0..REGISTERS {
            read &= self.read(register, LAST_OPERATIONS).await;
            sleep(Duration::from_millis(3 * TICK_MS)).await;
        }
        read &= self.read_log(LAST_OPERATIONS).await;
        if done && read {
            self.history.with(|records| records.finished.insert(self.number));
        }
    }

    async fn operation(&mut self, within: Duration) {
        let register = if self.rng.chance(60) { 0 } else { self.rng.below(REGISTERS) };
        let kind = self.rng.below(100);
        self.history.trace.note("operation", &[self.number, kind]);
        match kind {
            0..22 => _ = self.read(register, within).await,
            22..34 => _ = self.write(register, None, within).await,
            34..50 => {
                // Usually with the current version, which other clients know as well.
                if self.rng.chance(70) && self.read(register, within).await {
                    sleep(Duration::from_millis(3 * TICK_MS)).await;
                }
                let expected = self.versions.get(&register).copied();
                let _ = self.write(register, expected, within).await;
            }
            50..62 => self.append(within).await,
            62..68 => _ = self.read_log(within).await,
            68..84 => self.name(within).await,
            84..88 => self.walk(within).await,
            _ => self.expiring(within).await,
        }
    }

    async fn submit(&self, command: Command, body: Bytes, within: Duration) -> Result<Reply, Failure> {
        self.proxy.submit(Credentials::default(), command, body, Instant::now() + within).await
    }

    async fn lookup(&self, parent: Ino, file: &str, within: Duration) -> Result<Option<Attributes>, Failure> {
        let query = Query::Lookup { parent, name: name(file) };
        match self.proxy.query(query, Instant::now() + within).await {
            Ok(Answer::Attributes(attributes)) => Ok(Some(attributes)),
            Err(Failure::Refused(Refusal::NoSuchName)) => Ok(None),
            Ok(other) => self.violation(format!("the lookup of {file} returned {other:?}")),
            Err(failure) => Err(failure),
        }
    }

    /// Record a violation.
    fn violation<T>(&self, what: String) -> Result<T, Failure> {
        let line = format!("client {} at {} ms: {what}", self.number, os::now_ms());
        self.history.with(|records| records.violations.push(line));
        Err(Failure::Unknown)
    }

    fn acknowledged(&self, index: LogIndex, body: &Bytes) {
        let acknowledged = Acknowledged { client: self.number, index: index.0, body_sum: crc32c::crc32c(body) };
        self.history.with(|records| records.acknowledged.push(acknowledged));
    }

    async fn read(&mut self, register: u64, within: Duration) -> bool {
        let begun = self.history.with(|records| records.registers.begin(register, self.number, Input::Read));
        let seen = self.read_value(register, within).await;
        self.history.with(|records| match &seen {
            Ok((value, version)) => records.registers.end(begun, Output::Value(*value, *version)),
            Err(_) => records.registers.void(begun),
        });
        if let Ok((_, Some(version))) = seen {
            self.versions.insert(register, version);
        }
        seen.is_ok()
    }

    async fn read_value(&self, register: u64, within: Duration) -> Result<(u64, Option<u64>), Failure> {
        let Some(attributes) = self.lookup(Ino::ROOT, &format!("r{register}"), within).await? else {
            return Ok((0, None));
        };
        let deadline = Instant::now() + within;
        let read = self.proxy.read_as(attributes.ino, 0, 1 << 20, Freshness::Linearizable, deadline).await;
        let (head, bytes) = match read {
            Ok(read) => read,
            Err(Failure::Refused(refusal)) => {
                return self.violation(format!("a read of r{register} was refused: {refusal}"));
            }
            Err(failure) => return Err(failure),
        };
        match content_value(&bytes) {
            Some(value) if head.size == bytes.len() as u64 => Ok((value, Some(head.version.0))),
            _ => self.violation(format!("r{register} has {} bytes that no client wrote", bytes.len())),
        }
    }

    async fn write(&mut self, register: u64, expected: Option<u64>, within: Duration) -> bool {
        let value = self.rng.any() | 1;
        let size = if self.rng.chance(5) { 70_000 } else { self.rng.below(1500) };
        let body = content(value, size as usize);
        let input = match expected {
            None => Input::Write(value),
            Some(expected) => Input::Cas { expected, new: value },
        };
        let begun = self.history.with(|records| records.registers.begin(register, self.number, input));
        let demand = expected.map_or(Expected::Anything, |version| Expected::Version(LogIndex(version)));
        let command = put(&format!("r{register}"), demand, ExpiryChange::Keep, &body);
        let output = match self.submit(command, body.clone(), within).await {
            Ok(Reply::Attributes(attributes)) => {
                self.acknowledged(attributes.version, &body);
                self.history.saw(register, attributes.version.0);
                self.versions.insert(register, attributes.version.0);
                Some(Output::Written(Some(attributes.version.0)))
            }
            Err(Failure::Refused(Refusal::VersionMismatch { current })) => {
                self.versions.insert(register, current.0);
                Some(Output::Mismatch(Some(current.0)))
            }
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog) => {
                self.history.with(|records| records.registers.void(begun));
                return false;
            }
            Err(Failure::Refused(Refusal::NoSpace)) => {
                self.history.with(|records| records.registers.void(begun));
                return false;
            }
            Ok(_) | Err(Failure::Refused(_)) => {
                let _ = self.violation::<()>(format!("a write to r{register} was refused"));
                None
            }
            Err(_) => None,
        };
        let done = output.is_some();
        if let Some(output) = output {
            self.history.with(|records| records.registers.end(begun, output));
        }
        done
    }

    /// The file to which all clients append.
    async fn log_file(&mut self, within: Duration) -> Option<Ino> {
        if self.log.is_none() {
            let made = self.submit(
                put("log", Expected::Version(LogIndex(0)), ExpiryChange::Keep, &Bytes::new()),
                Bytes::new(),
                within,
            );
            if matches!(made.await, Ok(_) | Err(Failure::Refused(Refusal::NameTaken))) {
                self.log = self.lookup(Ino::ROOT, "log", within).await.ok().flatten().map(|attributes| attributes.ino);
            }
        }
        self.log
    }

    async fn append(&mut self, within: Duration) {
        let Some(ino) = self.log_file(within).await else { return };
        let token = self.rng.any();
        let begun = self.history.with(|records| records.appends.begin(0, self.number, token));
        let body = Bytes::copy_from_slice(&token.to_le_bytes());
        let done = self.submit(Command::Append { ino, length: 8 }, body.clone(), within).await;
        match done {
            Ok(Reply::Attributes(attributes)) => {
                self.acknowledged(attributes.version, &body);
                self.history.with(|records| records.appends.end(begun, ()));
            }
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Refused(Refusal::NoSpace)) => {
                self.history.with(|records| records.appends.void(begun));
            }
            Ok(_) | Err(Failure::Refused(_)) => drop(self.violation::<()>(format!("an append returned {done:?}"))),
            Err(_) => {}
        }
    }

    async fn read_log(&mut self, within: Duration) -> bool {
        let Some(ino) = self.log_file(within).await else { return false };
        let begun = self.history.with(|records| records.append_reads.begin(0, self.number, ()));
        let read = self.proxy.read(ino, 0, 1 << 22, Instant::now() + within).await;
        let Ok(bytes) = read else {
            self.history.with(|records| records.append_reads.void(begun));
            return false;
        };
        let (tokens, torn) = bytes.as_chunks::<8>();
        if !torn.is_empty() {
            let _ = self
                .violation::<()>(format!("the file of appends has {} bytes, so one append is incomplete", bytes.len()));
        }
        let tokens = tokens.iter().map(|token| u64::from_le_bytes(*token)).collect();
        self.history.with(|records| records.append_reads.end(begun, tokens));
        true
    }

    /// Create, look up or unlink a name. An unlink names the inode that this client saw.
    async fn name(&mut self, within: Duration) {
        let slot = self.rng.below(SLOTS);
        let file = format!("n{slot}");
        let known = self.inodes.get(&slot).copied();
        let input = match (self.rng.below(10), known) {
            (0..3, _) => NameInput::Look,
            (3..7, Some(ino)) => NameInput::Unlink(ino),
            _ => NameInput::Make,
        };
        let begun = self.history.with(|records| records.names.begin(slot, self.number, input.clone()));
        let output = match input {
            NameInput::Look => self.lookup(Ino::ROOT, &file, within).await.map(|found| match found {
                Some(attributes) => NameOutput::Inode(attributes.ino.0),
                None => NameOutput::Absent,
            }),
            NameInput::Make => {
                let node = NewNode::File;
                let make = Command::Make { parent: Ino::ROOT, name: name(&file), node, mode: 0o644, umask: 0 };
                name_output(self.submit(make, Bytes::new(), within).await)
            }
            NameInput::Unlink(ino) => {
                let unlink = Command::Unlink { parent: Ino::ROOT, name: name(&file), expected: Some(Ino(ino)) };
                name_output(self.submit(unlink, Bytes::new(), within).await)
            }
        };
        if let Ok(NameOutput::Inode(ino)) = output {
            self.inodes.insert(slot, ino);
        }
        let asked_only = input == NameInput::Look;
        self.history.with(|Records { names, .. }| match output {
            Ok(output) => names.end(begun, output),
            Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Refused(Refusal::NoSpace)) => {
                names.void(begun)
            }
            Err(_) if asked_only => names.void(begun),
            Err(_) => {}
        });
    }

    /// Read a directory in steps while one of its names is created or removed. Every other name must appear once.
    async fn walk(&mut self, within: Duration) {
        let Some(directory) = self.directory(within).await else { return };
        let passing = format!("passing-{}", self.rng.below(4));
        let change = if self.rng.chance(50) {
            let node = NewNode::File;
            Command::Make { parent: directory, name: name(&passing), node, mode: 0o644, umask: 0 }
        } else {
            Command::Unlink { parent: directory, name: name(&passing), expected: None }
        };
        let (mut after, mut seen) = (0, Vec::new());
        let mut change = Some(change);
        loop {
            let query = Query::ReadDirectory { ino: directory, after, limit: WALK_STEP };
            let Ok(Answer::Directory { entries, .. }) = self.proxy.query(query, Instant::now() + within).await else {
                return;
            };
            let Some(last) = entries.last() else { break };
            after = last.cookie;
            seen.extend(entries.into_iter().map(|entry| entry.name.to_string()));
            if let Some(change) = change.take() {
                let _ = self.submit(change, Bytes::new(), within).await;
            }
        }
        let stable: Vec<&String> = seen.iter().filter(|name| name.starts_with("stable")).collect();
        let distinct: BTreeSet<_> = stable.iter().collect();
        if stable.len() as u64 != STABLE_NAMES || distinct.len() != stable.len() {
            let _ = self
                .violation::<()>(format!("a directory listing shows {seen:?}, and {STABLE_NAMES} names never change"));
        }
        self.history.with(|records| records.walks += 1);
    }

    /// The directory that `walk` lists, with all its permanent names.
    async fn directory(&mut self, within: Duration) -> Option<Ino> {
        if self.directory.is_none() {
            let make =
                |parent, file: &str, node| Command::Make { parent, name: name(file), node, mode: 0o755, umask: 0 };
            let exists =
                |made: Result<Reply, Failure>| matches!(made, Ok(_) | Err(Failure::Refused(Refusal::NameTaken)));
            if !exists(self.submit(make(Ino::ROOT, "d", NewNode::Directory), Bytes::new(), within).await) {
                return None;
            }
            let directory = self.lookup(Ino::ROOT, "d", within).await.ok()??.ino;
            for number in 0..STABLE_NAMES {
                let made =
                    self.submit(make(directory, &format!("stable-{number}"), NewNode::File), Bytes::new(), within);
                if !exists(made.await) {
                    return None;
                }
            }
            self.directory = Some(directory);
        }
        self.directory
    }

    async fn expiring(&mut self, within: Duration) {
        match &self.mine {
            None => self.make_expiring(within).await,
            Some(mine) if !mine.expired && self.rng.chance(60) => self.renew(within).await,
            Some(_) => self.look_at_expiring(within).await,
        }
    }

    async fn make_expiring(&mut self, within: Duration) {
        let ttl_ms = self.rng.between(800, 4000);
        let file = format!("e-{}-{:x}", self.number, self.rng.any());
        let begin = os::now_ms();
        let body = content(1, 10);
        let command = put(&file, Expected::Version(LogIndex(0)), ExpiryChange::After { ns: ttl_ms * 1_000_000 }, &body);
        if let Ok(Reply::Attributes(attributes)) = self.submit(command, body.clone(), within).await {
            self.acknowledged(attributes.version, &body);
            self.mine =
                Some(Expiring { name: file, version: attributes.version, ttl_ms, earliest_ms: 0, expired: false });
            self.expires_after(begin);
        }
    }

    /// Create a file that expires while no node runs.
    async fn make_short_lived(&mut self) {
        let (name, ttl_ms, begin) =
            (format!("short-lived-{}", self.number), self.rng.between(17_000, 40_000), os::now_ms());
        let expiry = ExpiryChange::After { ns: ttl_ms * 1_000_000 };
        let command = put(&name, Expected::Version(LogIndex(0)), expiry, &Bytes::new());
        if let Ok(Reply::Attributes(attributes)) = self.submit(command, Bytes::new(), LAST_OPERATIONS).await {
            let margin = ttl_ms * DRIFT_MARGIN_PERCENT / 100 + GRAIN_MS;
            let file = ShortLived {
                name: name.clone(),
                made: attributes.version,
                earliest_ms: begin + ttl_ms - margin,
                latest_ms: os::now_ms() + ttl_ms + margin,
            };
            self.history.with(|records| {
                records.expiring.insert(name, file.earliest_ms);
                records.short_lived.push(file);
            });
        }
    }

    /// Its time to live was set at `begin` or later.
    fn expires_after(&mut self, begin: u64) {
        let Some(mine) = &mut self.mine else { return };
        let least = (mine.ttl_ms * (100 - DRIFT_MARGIN_PERCENT) / 100).saturating_sub(GRAIN_MS);
        mine.earliest_ms = mine.earliest_ms.max(begin + least);
        let (name, earliest) = (mine.name.clone(), mine.earliest_ms);
        self.history.with(|records| records.expiring.insert(name, earliest));
    }

    /// Renew the file, preferably at the time when it expires. The command names its version, so success means that the
    /// file had not expired.
    async fn renew(&mut self, within: Duration) {
        let Some(mine) = &self.mine else { return };
        let (file, version, ttl_ms) = (mine.name.clone(), mine.version, mine.ttl_ms);
        let end = mine.earliest_ms + mine.ttl_ms * DRIFT_MARGIN_PERCENT / 100 + GRAIN_MS;
        let at = (end + self.rng.below(400)).saturating_sub(250);
        if self.rng.chance(70) {
            sleep(Duration::from_millis(at.saturating_sub(os::now_ms()))).await;
        }
        let (begin, body) = (os::now_ms(), content(2, 10));
        let expiry = ExpiryChange::After { ns: ttl_ms * 1_000_000 };
        let command = put(&file, Expected::Version(version), expiry, &body);
        match self.submit(command, body.clone(), within).await {
            Ok(Reply::Attributes(attributes)) => {
                self.acknowledged(attributes.version, &body);
                self.has_version(attributes.version);
                self.expires_after(begin);
                self.history.with(|records| records.renewals += 1);
                // A leader that was about to remove the old file would do so now.
                sleep(Duration::from_millis(self.rng.below(300))).await;
                self.look_at_expiring(within).await;
            }
            Err(Failure::Refused(Refusal::NoSuchName)) => self.has_expired(),
            // An earlier renewal had an unknown outcome.
            Err(Failure::Refused(Refusal::VersionMismatch { current })) => self.has_version(current),
            // The renewal may have succeeded. Then the file expires later, never earlier.
            _ => {}
        }
    }

    fn has_version(&mut self, version: LogIndex) {
        if let Some(mine) = &mut self.mine {
            mine.version = version;
        }
    }

    async fn look_at_expiring(&mut self, within: Duration) {
        let Some(mine) = &self.mine else { return };
        let (file, expired) = (mine.name.clone(), mine.expired);
        match self.lookup(Ino::ROOT, &file, within).await {
            Ok(None) if expired => {
                self.mine = None;
                self.history.with(|records| {
                    records.expiries_seen += 1;
                    records.expiring.remove(&file);
                });
            }
            Ok(None) => self.has_expired(),
            Ok(Some(_)) if expired => drop(self.violation::<()>(format!("{file} had expired and exists again"))),
            Ok(Some(_)) | Err(_) => {}
        }
    }

    fn has_expired(&mut self) {
        let Some(mine) = &mut self.mine else { return };
        mine.expired = true;
        let (file, earliest) = (mine.name.clone(), mine.earliest_ms);
        if os::now_ms() + TICK_MS < earliest {
            let _ = self.violation::<()>(format!("{file} expired before {earliest} ms"));
        }
    }
}

fn name_output(result: Result<Reply, Failure>) -> Result<NameOutput, Failure> {
    match result {
        Ok(Reply::Attributes(attributes)) => Ok(NameOutput::Inode(attributes.ino.0)),
        Ok(_) => Ok(NameOutput::Removed),
        Err(Failure::Refused(Refusal::NameTaken)) => Ok(NameOutput::Taken),
        Err(Failure::Refused(Refusal::NoSuchName)) => Ok(NameOutput::Absent),
        Err(Failure::Refused(Refusal::Raced)) => Ok(NameOutput::Raced),
        Err(failure) => Err(failure),
    }
}

/// A value, and bytes that are derived from it, so that any wrong byte is noticed.
fn content(value: u64, padding: usize) -> Bytes {
    let mut bytes = value.to_le_bytes().to_vec();
    let mut rng = Rng::new(value, 7);
    (0..padding.div_ceil(8)).for_each(|_| bytes.extend_from_slice(&rng.any().to_le_bytes()));
    bytes.truncate(8 + padding);
    bytes.into()
}

fn content_value(bytes: &Bytes) -> Option<u64> {
    let value = u64::from_le_bytes(*bytes.first_chunk()?);
    (content(value, bytes.len() - 8) == bytes).then_some(value)
}
