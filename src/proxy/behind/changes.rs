//! How a command is queued, or else prepared to be sent at once.
//!
//! Two invariants keep the cluster's state a prefix of what programs have done:
//!
//! * The shadow executes a command, and the queue gets it, under one lock. So both have the same order.
//! * A command that is not queued is sent only after the cluster has confirmed all earlier changes.

use super::calls::{PendingAnswer, WriteBehindClient};
use super::holder::Holder;
use super::policy::Reason;
use super::queue::Altered;
use super::walk::Forecast;
use crate::ask;
use crate::client::caller;
use crate::client::changes::Touch;
use crate::session::shared::is_about_locks;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{
    Answer, Command, Credentials, DirectoryEntry, FileKind, Ino, Location, Plan, Query, Refusal, Reply, SessionId,
};
use keelfs_protocol::{Failure, check_body};
use std::time::Instant;

/// The most directories that are listed ahead for one grant.
const LISTINGS_AHEAD_MAX: usize = 64;

/// What a command needs next.
enum NextStep {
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

type PendingPrefetch<'a> = BoxFuture<'a, Option<Answer>>;

impl WriteBehindClient {
    /// Execute a command in the shadow. `None`: the caller must send it, and all earlier changes are durable.
    pub async fn queue<'a>(
        &self,
        within: Option<SessionId>,
        credentials: Credentials,
        (command, body): (&Command, &Bytes),
        look_up: impl Fn(Query) -> PendingAnswer<'a>,
        prefetch: impl Fn(Query) -> PendingPrefetch<'a>,
        deadline: Instant,
    ) -> Result<Option<Reply>, Failure> {
        check_body(command, body)?;
        if matches!(command, Command::Closed { .. }) {
            // Watchers must get the changes of a file before its close.
            self.all_confirmed(deadline).await?;
            return Ok(None);
        }
        if is_about_locks(command) {
            let session = self.shared.current.session(deadline).await?;
            session.wait_past_given_up(deadline).await.ok_or(Failure::NoMajority)?;
        }
        // Waiters exist only in the cluster.
        let mut at_once = command.clone();
        if let Command::Lock { wait, .. } = &mut at_once {
            *wait = false;
        }
        let would_wait = matches!(command, Command::Lock { wait: true, .. });
        let is_rename = matches!(command, Command::Rename { .. });
        let mut preparation = Preparation::default();
        // A program that has lost changes must still be able to unlock.
        let needs_admission = !is_about_locks(command);
        let mut admitted = if needs_admission { self.admit_caller().await? } else { 0 };
        let reason = loop {
            let next = |holder: &mut Holder| {
                if needs_admission && holder.lost != admitted {
                    return Some(NextStep::Admit);
                }
                self.try_queue(holder, within, credentials, (&at_once, body), &mut preparation)
            };
            match self.until(deadline, next).await? {
                NextStep::Admit => admitted = self.admit_caller().await?,
                NextStep::Done(Err(Refusal::LockConflict)) if would_wait => break Reason::Command,
                NextStep::Done(outcome) => return Ok(Some(outcome?)),
                NextStep::Synchronous(reason) => break reason,
                NextStep::LookAhead(forecast) => {
                    self.look_ahead(forecast, &prefetch).await;
                    preparation.has_looked_ahead = true;
                }
                NextStep::LookUp(at) => match look_up(Query::Lookup { parent: at.parent, name: at.name.clone() }).await {
                    Ok(Answer::Attributes(found)) if is_rename && found.kind == FileKind::Directory => {
                        break Reason::Command;
                    }
                    Ok(Answer::Attributes(found)) => preparation.found.push((at, Some(found.ino))),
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
    async fn look_ahead<'a>(&self, forecast: Forecast, prefetch: &impl Fn(Query) -> PendingPrefetch<'a>) {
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
    ) -> Option<NextStep> {
        if holder.is_closing || caller::is_gone() {
            return Some(NextStep::Synchronous(Reason::Command));
        }
        let mut shadow = &self.empty;
        if let Some(delegation) = &holder.delegation {
            if !delegation.is_usable() || !holder.queue.has_space() {
                return None;
            }
            shadow = &delegation.shadow;
            if within.is_some_and(|session| session != shadow.session()) {
                return Some(NextStep::Synchronous(Reason::Command));
            }
        }
        let is_mapped = |ino| (self.options.needs_versions)(ino);
        let (mut inodes, names) = match shadow.plan(command) {
            Plan::Never => return Some(NextStep::Synchronous(Reason::Command)),
            _ if command.changed_content().is_some_and(is_mapped) => return Some(NextStep::Synchronous(Reason::Mapped)),
            Plan::Ready { file } => {
                let now = Instant::now();
                holder.policy.note_change(None, now);
                for ino in shadow.uses(command) {
                    holder.walk.note_changed(ino, now);
                    holder.policy.bursts.note_used(ino, now);
                }
                return self.execute(holder, credentials, (command, body), file).map(NextStep::Done);
            }
            Plan::Lacks { inodes, names } => (inodes, names),
        };
        // What was found before a grant may have changed until then.
        found.retain(|(at, ino)| !shadow.holds(ino.unwrap_or(at.parent)));
        inodes.extend(found.iter().filter_map(|(_, ino)| *ino));
        if !inodes.is_empty()
            && let Err(reason) = holder.policy.may_ask(&inodes, Instant::now())
        {
            return Some(NextStep::Synchronous(reason));
        }
        if let Some(unknown) = names.into_iter().find(|name| found.iter().all(|(at, _)| at != name)) {
            return Some(NextStep::LookUp(unknown));
        }
        if !*has_looked_ahead && let Some(forecast) = holder.walk.forecast(&inodes) {
            return Some(NextStep::LookAhead(forecast));
        }
        holder.wanted.get_or_insert_default().extend(inodes);
        None
    }

    /// Execute a command that is [`Plan::Ready`], and queue it. `None`: there is no delegation.
    fn execute(
        &self,
        holder: &mut Holder,
        credentials: Credentials,
        (command, body): (&Command, &Bytes),
        file: Option<Ino>,
    ) -> Option<Result<Reply, Refusal>> {
        let time = holder.next_time()?;
        let delegation = holder.delegation.as_mut()?;
        let used = delegation.shadow.uses(command);
        let (reply, change) = match delegation.shadow.execute(credentials, time, command) {
            Ok(executed) => executed,
            Err(refusal) => return Some(Err(refusal)),
        };
        let touched = Touch::of(command);
        if !touched.is_empty()
            && let Some(cache) = self.shared.cache.get()
        {
            cache.begin_queued(&touched);
            cache.report_borrowed(Some(used));
        }
        let changes_files = !touched.is_empty() || file.is_some();
        if changes_files && let Some(programs) = self.programs.get() {
            programs.note_queued(caller::thread().unwrap_or(0));
        }
        let altered = file.map(|file| Altered::new(file, command, &reply));
        holder.queue.push_change(change, body.clone(), altered, touched);
        if holder.queue.bytes >= BODY_BYTES_MAX {
            self.urgent.notify_one();
            self.filled.notify_one();
        }
        Some(Ok(reply))
    }

    async fn before_synchronous(&self, command: &Command, reason: Reason, deadline: Instant) -> Result<(), Failure> {
        let mut returned = None;
        {
            let mut holder = self.holder.lock();
            holder.policy.note_change(Some(reason), Instant::now());
            *holder.synchronous.entry(reason).or_default() += 1;
            // Otherwise the cluster would recall it, which takes longer.
            if let Some(delegation) = &mut holder.delegation
                && delegation.shadow.is_used_by(command)
            {
                delegation.end();
                returned = Some(delegation.id);
            }
        }
        self.all_confirmed(deadline).await?;
        if returned.is_some() {
            self.until_true(deadline, |holder| holder.delegation_id() != returned).await?;
        }
        Ok(())
    }

    /// `false`: the close was not queued.
    pub fn queue_close(&self, ino: Ino) -> bool {
        let mut holder = self.holder.lock();
        if !holder.queue.has_space() || holder.usable_for(ino).is_none() {
            return false;
        }
        let close = Command::Closed { inodes: vec![ino] };
        let outcome = self.execute(&mut holder, Credentials::default(), (&close, &Bytes::new()), None);
        outcome.is_some()
    }
}
