//! What the calls of a volume do while it writes behind.

use super::holder::Holder;
use super::policy::Reason;
use super::programs::Programs;
use super::walk::Forecast;
use crate::ask;
use crate::client::caller;
use crate::protocol::check_body;
use crate::results::Failure;
use crate::session::shared::{Shared, is_about_locks};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::{
    Answer, Attributes, Command, Credentials, DirectoryEntry, FileKind, Ino, Location, LogIndex, Plan, Query, Refusal,
    Reply, SessionId, Shadow, syntax,
};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// The most directories that are listed ahead for one grant.
const LISTINGS_AHEAD_MAX: usize = 64;

/// How a volume writes behind.
pub struct WriteBehind {
    /// How long the cluster waits for this client if it falls silent with borrowed inodes.
    pub lifetime: Duration,
    /// How long closing the volume waits for each request of the queue.
    pub close_time: Duration,
    /// Whether changes of this file's content must return their real versions.
    pub needs_versions: Box<dyn Fn(Ino) -> bool + Send + Sync>,
}

#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WriteBehindStatus {
    pub borrowed_inodes: usize,
    pub queued_changes: usize,
    /// Since the volume was opened.
    pub lost_changes: usize,
    pub recalls: u64,
    /// How many changes were synchronous, by the reason.
    pub synchronous: Vec<(&'static str, u64)>,
}

pub(crate) struct Behind {
    pub(super) shared: Arc<Shared>,
    pub(super) options: WriteBehind,
    pub(super) holder: Mutex<Holder>,
    /// Unset: all callers count as one program.
    pub(crate) programs: OnceLock<Arc<dyn Programs>>,
    /// Tells what a command needs while there is no delegation.
    empty: Shadow,
    /// To the sender: somebody waits.
    pub(super) urgent: Notify,
    /// To the sender: the queue has enough data for a request.
    pub(super) filled: Notify,
    /// From the sender: the holder has changed.
    pub(super) progress: Notify,
    pub(super) warnings: Repeated,
}

/// What a command needs next.
enum Next {
    Done(Result<Reply, Refusal>),
    LookUp(Location),
    LookAhead(Forecast),
    Synchronous(Reason),
    /// Changes were lost since its caller was admitted.
    Admit,
}

/// What was found out for a command that the shadow cannot execute yet.
#[derive(Default)]
struct Preparation {
    /// What lookups have found at the names of the command.
    found: Vec<(Location, Option<Ino>)>,
    has_looked_ahead: bool,
}

type Asked<'a> = BoxFuture<'a, Result<Answer, Failure>>;
type Prefetched<'a> = BoxFuture<'a, Option<Answer>>;

impl Behind {
    pub fn new(shared: Arc<Shared>, options: WriteBehind) -> Behind {
        Behind {
            shared,
            options,
            holder: Mutex::default(),
            programs: OnceLock::new(),
            empty: Shadow::new(SessionId(0)),
            urgent: Notify::new(),
            filled: Notify::new(),
            progress: Notify::new(),
            warnings: Repeated::default(),
        }
    }

    /// Wait until the sender has made `check` succeed.
    async fn until<T>(&self, deadline: Instant, mut check: impl FnMut(&mut Holder) -> Option<T>) -> Result<T, Failure> {
        loop {
            let progress = self.progress.notified();
            let checked = check(&mut self.holder.lock());
            if let Some(value) = checked {
                return Ok(value);
            }
            self.urgent.notify_one();
            let begun = Instant::now();
            timeout_at(deadline.into(), progress).await.or(Err(Failure::NoMajority))?;
            self.note_waited(begun);
        }
    }

    pub fn note_waited(&self, since: Instant) {
        self.holder.lock().policy.note_waited(since.elapsed(), Instant::now());
    }

    /// Wait for the entry that `last` names now.
    async fn confirmed(&self, deadline: Instant, last: impl Fn(&Holder) -> u64) -> Result<(), Failure> {
        let mut entry = None;
        self.until(deadline, |it| (it.queue.confirmed >= *entry.get_or_insert_with(|| last(it))).then_some(())).await
    }

    // --- changes

    /// Execute a command in the shadow. `None`: the caller must send it, and all earlier changes are durable.
    pub async fn queue<'a>(
        &self,
        within: Option<SessionId>,
        credentials: Credentials,
        (command, body): (&Command, &Bytes),
        look_up: impl Fn(Query) -> Asked<'a>,
        prefetch: impl Fn(Query) -> Prefetched<'a>,
        deadline: Instant,
    ) -> Result<Option<Reply>, Failure> {
        check_body(command, body)?;
        if matches!(command, Command::Closed { .. }) {
            return self.confirmed(deadline, |it| it.queue.last_change).await.map(|()| None);
        }
        if is_about_locks(command) {
            self.shared.current.session(deadline).await?.pass_unknown(deadline).await.ok_or(Failure::NoMajority)?;
        }
        // Waiters exist only in the cluster.
        let mut at_once = command.clone();
        let would_wait = if let Command::Lock { wait, .. } = &mut at_once { std::mem::take(wait) } else { false };
        let mut preparation = Preparation::default();
        // A program that has lost changes must still be able to unlock.
        let needs_admission = !is_about_locks(command);
        let mut admitted = if needs_admission { self.admit_caller().await? } else { 0 };
        let reason = loop {
            let next = |holder: &mut Holder| {
                if needs_admission && holder.lost != admitted {
                    return Some(Next::Admit);
                }
                self.try_queue(holder, within, credentials, (&at_once, body), &mut preparation)
            };
            match self.until(deadline, next).await? {
                Next::Admit => admitted = self.admit_caller().await?,
                Next::Done(Err(Refusal::LockConflict)) if would_wait => break Reason::Command,
                Next::Done(outcome) => return Ok(Some(outcome?)),
                Next::Synchronous(reason) => break reason,
                Next::LookAhead(forecast) => {
                    self.look_ahead(forecast, &prefetch).await;
                    preparation.has_looked_ahead = true;
                }
                Next::LookUp(at) => match look_up(Query::Lookup { parent: at.parent, name: at.name.clone() }).await {
                    Ok(Answer::Attributes(it))
                        if it.kind != FileKind::Directory || !matches!(command, Command::Rename { .. }) =>
                    {
                        preparation.found.push((at, Some(it.ino)));
                    }
                    Err(Failure::Refused(Refusal::NoSuchName)) => preparation.found.push((at, None)),
                    Ok(_) | Err(Failure::Refused(_)) => break Reason::Command,
                    Err(failure) => return Err(failure),
                },
            }
        };
        self.before_synchronous(command, reason, deadline).await?;
        if needs_admission && self.holder.lock().lost != admitted {
            self.admit_caller().await?;
        }
        Ok(None)
    }

    /// List the trees that a walk reaches next, so that the next grant has their inodes. The program finds these
    /// listings in memory later. This stops at a directory that others use.
    async fn look_ahead<'a>(&self, forecast: Forecast, prefetch: &impl Fn(Query) -> Prefetched<'a>) {
        let Forecast { entered: mut predicted, mut trees, inodes_max } = forecast;
        for _ in 0..LISTINGS_AHEAD_MAX {
            let Some(directory) = trees.pop() else { break };
            let listing = prefetch(ask::read_directory(directory, 0, ask::PAGE_ENTRIES).query).await;
            let Some(Answer::Directory { entries, .. }) = listing else { break };
            let mut inodes = vec![directory];
            for DirectoryEntry { attributes, .. } in entries.iter().rev() {
                match attributes.kind {
                    FileKind::Directory => trees.push(attributes.ino),
                    _ => inodes.push(attributes.ino),
                }
            }
            let holder = self.holder.lock();
            let is_shared = inodes.iter().any(|ino| holder.policy.is_paused(*ino, Instant::now()));
            inodes.retain(|ino| !holder.holds(*ino));
            if is_shared || predicted.len() + inodes.len() > inodes_max {
                break;
            }
            predicted.extend(inodes);
        }
        self.holder.lock().predicted = predicted;
    }

    /// `None`: the command must wait for the sender.
    fn try_queue(
        &self,
        holder: &mut Holder,
        within: Option<SessionId>,
        credentials: Credentials,
        (command, body): (&Command, &Bytes),
        Preparation { found, has_looked_ahead }: &mut Preparation,
    ) -> Option<Next> {
        let shadow = match &holder.delegation {
            _ if holder.is_closing || caller::is_gone() => return Some(Next::Synchronous(Reason::Command)),
            Some(it) if !it.is_usable() || !holder.queue.has_space() => return None,
            Some(it) if within.is_some_and(|only| only != it.shadow.session()) => {
                return Some(Next::Synchronous(Reason::Command));
            }
            Some(it) => &it.shadow,
            None => &self.empty,
        };
        let is_mapped = |ino| (self.options.needs_versions)(ino);
        let (mut inodes, names) = match shadow.plan(command) {
            Plan::Never => return Some(Next::Synchronous(Reason::Command)),
            _ if command.changed_content().is_some_and(is_mapped) => return Some(Next::Synchronous(Reason::Mapped)),
            Plan::Ready { file } => {
                let now = Instant::now();
                holder.policy.note_change(None, now);
                for ino in shadow.uses(command) {
                    holder.walk.note_changed(ino, now);
                }
                return self.execute(holder, credentials, (command, body), file).map(Next::Done);
            }
            Plan::Lacks { inodes, names } => (inodes, names),
        };
        // What was found before a grant may have changed until then.
        found.retain(|(at, ino)| !shadow.holds(ino.unwrap_or(at.parent)));
        inodes.extend(found.iter().filter_map(|(_, ino)| *ino));
        if let Some(reason) = holder.policy.may_ask(&inodes, Instant::now()).err().filter(|_| !inodes.is_empty()) {
            return Some(Next::Synchronous(reason));
        }
        if let Some(unknown) = names.into_iter().find(|name| found.iter().all(|(at, _)| at != name)) {
            return Some(Next::LookUp(unknown));
        }
        if !*has_looked_ahead && let Some(forecast) = holder.walk.forecast(&inodes) {
            return Some(Next::LookAhead(forecast));
        }
        holder.wanted.get_or_insert_default().extend(inodes);
        None
    }

    fn execute(
        &self,
        holder: &mut Holder,
        credentials: Credentials,
        (command, body): (&Command, &Bytes),
        file: Option<Ino>,
    ) -> Option<Result<Reply, Refusal>> {
        let delegation = holder.delegation.as_mut()?;
        let time = delegation.time().max(holder.seen.after(1));
        Some(delegation.shadow.execute(credentials, time, command).map(|(reply, change)| {
            let touched = command.touched().unwrap_or_default();
            self.shared.cache.get().filter(|_| !touched.is_empty()).inspect(|cache| cache.begin_queued(&touched));
            if (!touched.is_empty() || file.is_some())
                && let Some(programs) = self.programs.get()
            {
                programs.note_queued(caller::thread().unwrap_or(0));
            }
            holder.queue.push_change(change, body.clone(), file, touched);
            if holder.queue.bytes >= BODY_BYTES_MAX {
                self.urgent.notify_one();
                self.filled.notify_one();
            }
            reply
        }))
    }

    async fn before_synchronous(&self, command: &Command, reason: Reason, deadline: Instant) -> Result<(), Failure> {
        let returned = {
            let mut holder = self.holder.lock();
            holder.policy.note_change(Some(reason), Instant::now());
            *holder.synchronous.entry(reason).or_default() += 1;
            // Otherwise the cluster would recall it, which takes longer.
            holder.delegation.as_mut().filter(|it| it.shadow.is_used_by(command)).map(|delegation| {
                delegation.end();
                delegation.id
            })
        };
        self.confirmed(deadline, |it| it.queue.last_change).await?;
        self.until(deadline, |it| it.delegation.as_ref().is_none_or(|it| Some(it.id) != returned).then_some(())).await
    }

    pub fn queue_close(&self, ino: Ino) -> bool {
        let (mut holder, close) = (self.holder.lock(), Command::Closed { inodes: vec![ino] });
        holder.queue.has_space()
            && usable(&holder, ino).is_some()
            && self.execute(&mut holder, Credentials::default(), (&close, &Bytes::new()), None).is_some()
    }

    pub async fn sync(&self, deadline: Instant) -> Result<(), Failure> {
        let last = |it: &Holder| if bugs::is_enabled(Bug::SyncWithoutWait) { 0 } else { it.queue.last_change };
        self.holder.lock().policy.note_sync();
        // The changes stay queued.
        self.confirmed(deadline, last).await.or(Err(Failure::Unknown))?;
        // A loss ends that wait too.
        self.admit_caller().await.map(drop)
    }

    /// Send the queue, and return the delegation. Waits as long as the cluster keeps confirming entries.
    pub async fn close(&self) {
        let lost_before = self.holder.lock().lost;
        loop {
            let confirmed = {
                let mut holder = self.holder.lock();
                holder.is_closing = true;
                holder.wanted = None;
                if holder.delegation.is_none() && holder.queue.is_empty() {
                    break;
                }
                if let Some(delegation) = &mut holder.delegation {
                    delegation.end();
                }
                holder.queue.confirmed
            };
            let progress = self.confirmed(Instant::now() + self.options.close_time, |_| confirmed + 1).await;
            if progress.is_err() {
                self.give_up(&mut self.holder.lock(), "no majority has answered before the mount ended");
            }
        }
        if self.holder.lock().lost == lost_before
            && let Some(programs) = self.programs.get()
        {
            programs.note_closed();
        }
    }

    // --- reads

    /// The answer of the shadow, or else the `kept` one.
    pub fn known(
        &self,
        query: &Query,
        kept: impl FnOnce() -> Option<Result<Answer, Refusal>>,
    ) -> Option<Result<Answer, Refusal>> {
        let mut holder = self.holder.lock();
        if let Some((delegation, answer)) =
            holder.delegation.as_ref().and_then(|it| Some((it, it.shadow.answer(query)?)))
        {
            return delegation.is_usable().then_some(answer);
        }
        let answer = kept()?;
        note_answer(&mut holder, query, answer.as_ref(), true);
        Some(answer)
    }

    pub async fn query<'a>(
        &self,
        query: Query,
        cluster: impl Fn(Query) -> Asked<'a>,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        match (self.query_once(&query, &cluster, deadline).await?, &query) {
            // The number is right, because no queue moves a directory.
            (Answer::Attributes(parent), Query::Parent { .. }) => {
                self.query_once(&Query::Attributes { ino: parent.ino }, &cluster, deadline).await
            }
            (answer, _) => Ok(answer),
        }
    }

    async fn query_once<'a>(
        &self,
        query: &Query,
        cluster: &impl Fn(Query) -> Asked<'a>,
        deadline: Instant,
    ) -> Result<Answer, Failure> {
        let directory =
            |holder: &Holder| if let Query::Lookup { parent, .. } = query { usable(holder, *parent) } else { None };
        let in_shadow = |holder: &mut Holder| match holder
            .delegation
            .as_ref()
            .and_then(|it| Some((it, it.shadow.answer(query)?)))
        {
            Some((delegation, answer)) => delegation.is_usable().then_some(Ok(answer)),
            None => Some(Err(directory(holder))),
        };
        let held_before = match self.until(deadline, in_shadow).await? {
            Ok(answer) => return Ok(answer?),
            Err(held) => held,
        };
        self.confirmed(deadline, |holder| awaited(holder, query)).await?;
        let answer = cluster(query.clone()).await;
        let mut holder = self.holder.lock();
        let is_same_grant = directory(&holder) == held_before;
        match &answer {
            Ok(answer) => note_answer(&mut holder, query, Ok(answer), is_same_grant),
            Err(Failure::Refused(refusal)) => note_answer(&mut holder, query, Err(refusal), is_same_grant),
            Err(_) => {}
        }
        answer
    }

    pub async fn before_read(&self, ino: Ino, deadline: Instant) -> Result<(), Failure> {
        self.confirmed(deadline, |holder| holder.queue.last_of(ino)).await
    }

    pub fn note_seen(&self, inode: &Attributes) {
        let mut holder = self.holder.lock();
        holder.seen = holder.seen.max(inode.ctime);
    }

    pub fn note_listed(&self, directory: Ino, entries: &[DirectoryEntry]) {
        let now = Instant::now();
        let mut holder = self.holder.lock();
        holder.policy.note_listed(directory, entries, now);
        holder.walk.note_listed(directory, entries, now);
    }

    pub fn status(&self) -> WriteBehindStatus {
        let holder = self.holder.lock();
        WriteBehindStatus {
            borrowed_inodes: holder.delegation.as_ref().map_or(0, |it| it.shadow.inodes()),
            queued_changes: holder.queue.changes,
            lost_changes: holder.lost,
            recalls: holder.recalls,
            synchronous: holder.synchronous.iter().map(|(why, count)| (why.name(), *count)).collect(),
        }
    }
}

/// The delegation in which this inode can be changed now.
fn usable(holder: &Holder, ino: Ino) -> Option<LogIndex> {
    holder.delegation.as_ref().filter(|it| it.shadow.holds(ino) && it.is_usable()).map(|it| it.id)
}

/// The entry that the cluster needs for a query that the shadow cannot answer.
fn awaited(holder: &Holder, query: &Query) -> u64 {
    match query {
        Query::ReadDirectory { ino, .. } | Query::Parent { ino } | Query::Space { ino } => holder.queue.last_of(*ino),
        Query::Xattr { name, .. } if syntax::virtual_name(name).is_none() => 0,
        // These are about an inode that the shadow lacks, and so has not changed.
        Query::Lookup { .. }
        | Query::Attributes { .. }
        | Query::ReadLink { .. }
        | Query::ListXattrs { .. }
        | Query::Seek { .. }
        | Query::EmptyBlock { .. }
        | Query::TestLock { .. } => 0,
        _ => holder.queue.last_change,
    }
}

/// `is_same_grant`: if the directory of a lookup is held now, it was so when the lookup began.
fn note_answer(holder: &mut Holder, query: &Query, answer: Result<&Answer, &Refusal>, is_same_grant: bool) {
    match (query, answer) {
        (_, Ok(Answer::Attributes(found))) => holder.seen = holder.seen.max(found.ctime),
        (Query::Lookup { parent, name }, Err(Refusal::NoSuchName))
            if is_same_grant && usable(holder, *parent).is_some() =>
        {
            holder.delegation.iter_mut().for_each(|it| it.shadow.note_free(*parent, name));
        }
        _ => {}
    }
}
