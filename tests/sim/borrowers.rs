//! Programs that write behind, often in the same directory, and others that look at their work.
//!
//! A *journal* is a numbered series of changes by one proxy. A completed change that somebody misses must be lost for
//! good. So neither it nor a later one may ever be seen by others, or be confirmed by a sync. That one rule covers stale
//! reads, false syncs, and gaps.

use crate::databases::Database;
use crate::history::History;
use crate::network::Network;
use crate::node::Machine;
use crate::os::{self, Rng};
use crate::temporaries::Temporaries;
use bytes::Bytes;
use keelfs_fs::{Attributes, Command, Credentials, Ino, Name, NewNode, Query, Refusal, Reply};
use keelfs_proxy::{Caller, ClusterClient, Failure, Programs, Proxy, WriteBehind, ask};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Even changes append a byte to `file`; odd ones create a name in `directory`.
#[derive(Clone, Copy, Debug)]
pub struct Journal {
    directory: Ino,
    file: Ino,
    pub completed: u64,
    /// So many are certainly durable.
    durable: u64,
    first_missed: u64,
}

struct Program {
    history: History,
    rng: Rng,
    /// Whether the last change of the writer was queued.
    is_behind: Arc<AtomicBool>,
}

/// The writer of the current journal. Each journal is a new program, so its proxy continues after a loss.
#[derive(Default)]
struct Writer {
    has_lost: AtomicBool,
}

impl Programs for Writer {
    fn note_queued(&self, _: u32) {}
    fn note_durable(&self) {}
    fn note_closed(&self) {}

    fn note_lost(&self, _: &[Ino], _: &[Ino]) {
        self.has_lost.store(true, Relaxed);
    }

    fn has_lost(&self, _: u32) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async { self.has_lost.load(Relaxed) })
    }
}

pub fn start(proxy: &Proxy, number: u64, history: &History, rng: &Rng) {
    let program = |stream| Program {
        history: history.clone(),
        rng: Rng::new(rng.clone().any(), number + stream),
        is_behind: Arc::default(),
    };
    tokio::spawn(program(4000).write(proxy.clone()));
    tokio::spawn(program(5000).observe(proxy.clone()));
}

/// A machine that only writes behind. It stands still once with queued changes, mostly until its session has ended.
pub struct Sleeper {
    machine: Machine,
    is_behind: Arc<AtomicBool>,
    pause_ms: Option<u64>,
}

impl Sleeper {
    pub fn new(machine: Machine, network: &Network, client: &ClusterClient, history: History, mut rng: Rng) -> Sleeper {
        let (pause_ms, is_behind) = (Some(*rng.pick(&[5_000, 10_000, 12_000, 16_000])), Arc::<AtomicBool>::default());
        let program = Program { history, rng, is_behind: is_behind.clone() };
        machine.within(network, 0, || _ = tokio::spawn(program.write(client.proxy("sleeper"))));
        Sleeper { machine, is_behind, pause_ms }
    }

    pub fn tick(&mut self, network: &Network, ms: u64, faults: bool) {
        match self.pause_ms.take_if(|_| self.is_behind.load(Relaxed)) {
            _ if !faults => self.machine.wake(),
            Some(pause_ms) => self.machine.pause(os::now_ms() + pause_ms),
            None => {}
        }
        self.machine.tick(network, 0, ms);
    }
}

pub fn soon() -> Instant {
    Instant::now() + Duration::from_secs(4)
}

pub fn name(text: String) -> Name {
    Name::new(text.as_bytes()).expect("a name")
}

pub async fn make(proxy: &Proxy, parent: Ino, name: Name, node: NewNode) -> Result<Reply, Failure> {
    proxy
        .submit(
            Credentials::default(),
            Command::Make { parent, name, node, mode: 0o700, umask: 0 },
            Bytes::new(),
            soon(),
        )
        .await
}

pub async fn find(proxy: &Proxy, parent: Ino, name: Name) -> Result<Attributes, Failure> {
    ask::typed(proxy.query(Query::Lookup { parent, name }, soon()).await?)
}

pub async fn ensure(proxy: &Proxy, parent: Ino, text: String, node: NewNode) -> Result<Ino, Failure> {
    let _ = make(proxy, parent, name(text.clone()), node).await;
    Ok(find(proxy, parent, name(text)).await?.ino)
}

impl Program {
    /// Pause. `false`: the run is ending.
    async fn goes_on(&mut self, pause_ms: u64) -> bool {
        sleep(Duration::from_millis(1 + self.rng.below(pause_ms))).await;
        !self.history.with(|records| records.ending)
    }

    fn note(&self, at: usize, change: impl FnOnce(&mut Journal)) -> Journal {
        self.history.with(|records| {
            change(&mut records.journals[at]);
            let journal = records.journals[at];
            if journal.first_missed < journal.durable {
                records
                    .violations
                    .push(format!("write-behind: a durable change was missed, at {} ms: {journal:?}", os::now_ms()));
            }
            journal
        })
    }

    async fn write(mut self, plain: Proxy) {
        let (proxy, lifetime) = (plain.sibling(), Duration::from_secs(10));
        let writer = Arc::new(Writer::default());
        proxy.enable_cache(1 << 20, Box::new(|_| ()));
        proxy.write_behind(WriteBehind { lifetime, close_time: lifetime, needs_versions: Box::new(|_| false) });
        proxy.tell_programs_apart(writer.clone());
        loop {
            if self.goes_on(500).await {
                writer.has_lost.store(false, Relaxed);
                let caller = Caller { thread: 1, arrived: Instant::now(), is_killed: |_| false };
                let _ = caller.waits_for(self.write_file(&plain, &proxy, &writer)).await;
            }
        }
    }

    async fn write_file(&mut self, plain: &Proxy, proxy: &Proxy, writer: &Writer) -> Result<(), Failure> {
        if self.history.with(|records| records.has_temporaries) && self.rng.chance(20) {
            return Temporaries { writer: proxy, reader: plain, history: &self.history }.round(&mut self.rng).await;
        }
        let top = ensure(plain, Ino::ROOT, "lent".into(), NewNode::Directory).await?;
        let directory = ensure(plain, top, self.rng.below(30).to_string(), NewNode::Directory).await?;
        let file = ensure(plain, directory, self.rng.any().to_string(), NewNode::File).await?;
        if self.rng.chance(25) {
            self.use_database(Database::new(file), plain, proxy, writer).await
        } else {
            self.write_journal(directory, file, proxy, writer).await
        }
    }

    async fn use_database(
        &mut self,
        mut database: Database,
        plain: &Proxy,
        proxy: &Proxy,
        writer: &Writer,
    ) -> Result<(), Failure> {
        for _ in 0..self.rng.between(20, 120) {
            if !self.goes_on(10).await {
                break;
            }
            database.change(proxy, plain, &mut self.rng, soon()).await?;
            let wrong = database.wrong_read(proxy, &mut self.rng, soon()).await;
            if let Some(range) = wrong.filter(|_| !writer.has_lost.load(Relaxed)) {
                let violation = format!("database: a writer has read wrong bytes {range:?}, at {} ms", os::now_ms());
                self.history.with(|records| records.violations.push(violation));
            }
        }
        Ok(())
    }

    async fn write_journal(
        &mut self,
        directory: Ino,
        file: Ino,
        proxy: &Proxy,
        writer: &Writer,
    ) -> Result<(), Failure> {
        let at = self.history.with(|records| {
            records.journals.push(Journal { directory, file, completed: 0, durable: 0, first_missed: u64::MAX });
            records.journals.len() - 1
        });
        let (mut done, length) = (0, self.rng.between(20, 120));
        while done < length && self.goes_on(30).await {
            let append = Command::Append { ino: file, length: 1 };
            let changed = match done % 2 {
                0 => proxy.submit(Credentials::default(), append, Bytes::from_static(b"x"), soon()).await,
                _ => make(proxy, directory, name(format!("{at}-{done}")), NewNode::Fifo).await,
            };
            if matches!(changed, Err(Failure::NoMajority | Failure::Borrowed | Failure::Backlog)) {
                continue;
            }
            done += changed.map(|_| 1)?;
            self.note(at, |journal| journal.completed = done);
            match self.rng.below(20) {
                0..4 if proxy.sync(soon()).await.is_ok() => {
                    _ = self.note(at, |journal| journal.durable = journal.durable.max(done))
                }
                4 if proxy
                    .read(file, 0, 99, soon())
                    .await
                    .is_ok_and(|bytes| bytes.len() as u64 != done.div_ceil(2) && !writer.has_lost.load(Relaxed)) =>
                {
                    self.note(at, |journal| (journal.first_missed, journal.durable) = (0, done));
                }
                _ => {}
            }
            self.is_behind.store(proxy.write_behind_status().queued_changes > 0, Relaxed);
        }
        Ok(())
    }

    /// Asks for a name ahead of the writer, so that its absence is kept, and again later.
    async fn observe(mut self, proxy: Proxy) {
        while self.goes_on(2000).await {
            let (count, back) =
                (self.history.with(|records| records.journals.len()), if self.rng.chance(70) { 6 } else { 40 });
            let Some(at) = count.checked_sub(1 + self.rng.below(back) as usize) else { continue };
            let ahead = (self.note(at, |_| ()).completed + 8) | 1;
            if self.rng.chance(50) {
                self.look_at_file(&proxy, at).await;
            } else if self.look_at_name(&proxy, at, ahead).await {
                for _ in 0..100 {
                    if self.note(at, |_| ()).completed > ahead || !self.goes_on(10).await {
                        break;
                    }
                }
                self.look_at_name(&proxy, at, ahead).await;
            }
        }
        for at in (0..self.history.with(|records| records.journals.len())).rev() {
            self.look_at_file(&proxy, at).await;
        }
    }

    async fn look_at_file(&self, proxy: &Proxy, at: usize) {
        let before = self.note(at, |_| ());
        if let Ok(bytes) = proxy.read(before.file, 0, 99, soon()).await {
            self.note(at, |journal| journal.durable = journal.durable.max((2 * bytes.len() as u64).saturating_sub(1)));
            self.miss(at, before, 2 * bytes.len() as u64);
        }
    }

    async fn look_at_name(&self, proxy: &Proxy, at: usize, change: u64) -> bool {
        let before = self.note(at, |_| ());
        match find(proxy, before.directory, name(format!("{at}-{change}"))).await {
            Ok(_) => _ = self.note(at, |journal| journal.durable = journal.durable.max(change + 1)),
            Err(Failure::Refused(Refusal::NoSuchName)) => self.miss(at, before, change),
            Err(_) => return false,
        }
        true
    }

    fn miss(&self, at: usize, before: Journal, change: u64) {
        if change < before.completed {
            self.note(at, |journal| journal.first_missed = journal.first_missed.min(change));
        }
    }
}
