//! How a command is queued, or else prepared to be sent synchronously.
//!
//! With write-behind, a client *borrows* inodes: a log entry, the *grant*, delegates them to the client. The client
//! executes commands on the *shadow*, a state with copies of these inodes, and queues the commands. A task, the
//! *sender*, sends the queue, asks for grants, and finally *returns* the inodes. A command that is not queued is
//! *synchronous*: its caller sends it, and waits for the cluster. [`Holder`] has the shadow and the queue.
//!
//! The shadow can execute a command only if it has all inodes that the command uses. For example, a program unlinks
//! `a/b`, and nothing is borrowed yet. The shadow says that it lacks the directory `a`, and the inode with the name
//! `b`. So the client looks `b` up, asks for a grant of both inodes, and waits for the sender. Then the shadow executes
//! the unlink, and the command is queued. If the [policy](super::policy) is against a grant, the command is synchronous
//! instead.
//!
//! Two invariants keep the cluster's state a prefix of what programs have done:
//!
//! * The shadow executes a command, and the queue gets it, under one lock. So both have the same order.
//! * A command that is not queued is sent only after the cluster has confirmed all earlier changes.

use super::calls::{PendingAnswer, WriteBehindClient};
use super::holder::Holder;
use super::policy::Reason;
use super::queue::AlteredBytes;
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

/// A command, as a front end has submitted it.
#[derive(Clone, Copy)]
pub(crate) struct CommandCall<'a> {
    /// The only session that may execute the command; `None`: any.
    pub within: Option<SessionId>,
    pub credentials: Credentials,
    pub command: &'a Command,
    pub body: &'a Bytes,
}

/// What must happen next for a command.
enum NextStep {
    /// Nothing: the shadow has executed or refused the command.
    Done(Result<Reply, Refusal>),
    /// Find out which inode has this name, so that a grant can ask for it.
    LookUp(Location),
    /// List the directories that the program will reach next, so that this command's grant can include their inodes.
    LookAhead(Forecast),
    /// Send the command synchronously, for this reason.
    Synchronous(Reason),
    /// Queued changes were lost meanwhile, so check again whether the calling program is affected.
    CheckCaller,
}

/// What was found out for a command that the shadow cannot execute yet.
#[derive(Default)]
struct Preparation {
    /// The names of the command that were looked up, each with its inode. `None`: the name does not exist.
    found: Vec<(Location, Option<Ino>)>,
    /// [`NextStep::LookAhead`] was done. It is done at most once for a command.
    has_looked_ahead: bool,
}

/// The result of [`Proxy::prefetch`](crate::Proxy::prefetch).
type PendingPrefetch<'a> = BoxFuture<'a, Option<Answer>>;

impl WriteBehindClient {
    /// Execute a command on the shadow and queue it, if possible. `None`: the caller must send the command itself, and
    /// all earlier changes are durable.
    ///
    /// `look_up` and `prefetch` run the queries that prepare a grant.
    pub async fn queue<'a>(
        &self,
        call: CommandCall<'_>,
        look_up: impl Fn(Query) -> PendingAnswer<'a>,
        prefetch: impl Fn(Query) -> PendingPrefetch<'a>,
        deadline: Instant,
    ) -> Result<Option<Reply>, Failure> {
        let command = call.command;
        check_body(command, call.body)?;
        if matches!(command, Command::Closed { .. }) {
            // This command tells watchers that files were closed, and the watchers must get the files' queued changes
            // first. Only `queue_close` queues this command. Here it is synchronous.
            self.wait_all_confirmed(deadline).await?;
            return Ok(None);
        }
        // Lock commands must take effect in order. If the caller of an earlier unlock has stopped waiting, that unlock
        // may still be on its way, and could release the lock that this command takes. So wait until the session's next
        // request makes the cluster refuse all such abandoned commands.
        if is_about_locks(command) {
            let session = self.shared.current.session(deadline).await?;
            session.wait_past_given_up(deadline).await.ok_or(Failure::NoMajority)?;
        }

        // A lock request can wait only in the cluster. So the shadow just tries the lock, and a conflict makes the
        // command synchronous.
        let would_wait = matches!(command, Command::Lock { wait: true, .. });
        let shadow_command = without_waiting(command);
        let shadow_call = CommandCall { command: &shadow_command, ..call };

        // A program whose queued changes were lost must make no further changes, but must still be able to unlock.
        // `lost_at_check` is the client's count of lost changes at the last check. If the count rises, the check is
        // repeated. Lock commands do not use the variable.
        let must_check_caller = !is_about_locks(command);
        let mut lost_at_check = if must_check_caller { self.check_caller().await? } else { 0 };

        let mut preparation = Preparation::default();
        let reason = loop {
            let next_step = |holder: &mut Holder| {
                if must_check_caller && holder.lost_changes != lost_at_check {
                    return Some(NextStep::CheckCaller);
                }
                self.try_queue(holder, shadow_call, &mut preparation)
            };
            match self.wait_for(deadline, next_step).await? {
                NextStep::CheckCaller => lost_at_check = self.check_caller().await?,
                // The lock is taken, and the caller wants to wait for it. So the original command goes to the cluster.
                NextStep::Done(Err(Refusal::LockConflict)) if would_wait => break Reason::Command,
                NextStep::Done(outcome) => return Ok(Some(outcome?)),
                NextStep::Synchronous(reason) => break reason,
                NextStep::LookAhead(forecast) => {
                    self.look_ahead(forecast, &prefetch).await;
                    preparation.has_looked_ahead = true;
                }
                NextStep::LookUp(at) => {
                    let answer = look_up(Query::Lookup { parent: at.parent, name: at.name.clone() }).await;
                    let may_be_queued = preparation.add_lookup(command, at, answer)?;
                    if !may_be_queued {
                        break Reason::Command;
                    }
                }
            }
        };

        self.prepare_synchronous(command, reason, deadline).await?;
        // `prepare_synchronous` also returns if the earlier changes were lost instead of confirmed. That loss may
        // affect the calling program.
        if must_check_caller && self.holder.lock().lost_changes != lost_at_check {
            self.check_caller().await?;
        }
        Ok(None)
    }

    /// For a program that [walks](super::walk) through a tree, such as `rm -r`: list the directories that it will reach
    /// next, and put their inodes into [`Holder::predicted`], so that the next grant includes them. The program later
    /// finds these listings in the cache. This stops at a directory that other clients use.
    async fn look_ahead<'a>(&self, forecast: Forecast, prefetch: &impl Fn(Query) -> PendingPrefetch<'a>) {
        // The program will change the directories that it has entered, and everything in the trees ahead of it.
        let Forecast { entered, trees: mut trees_ahead, inodes_max } = forecast;
        let mut predicted = entered;
        for _ in 0..LISTINGS_AHEAD_MAX {
            let Some(directory) = trees_ahead.pop() else { break };
            let listing = prefetch(ask::read_directory(directory, 0, ask::PAGE_ENTRIES).query).await;
            let Some(Answer::Directory { entries, .. }) = listing else { break };

            // `trees_ahead` is a stack. So the reverse order visits the first subdirectory next, as the program will.
            let mut inodes = vec![directory];
            for DirectoryEntry { attributes, .. } in entries.iter().rev() {
                match attributes.kind {
                    FileKind::Directory => trees_ahead.push(attributes.ino),
                    _ => inodes.push(attributes.ino),
                }
            }

            let holder = self.holder.lock();
            // The policy pauses the inodes that another client has needed recently.
            let is_shared = inodes.iter().any(|ino| holder.policy.is_paused(*ino, Instant::now()));
            inodes.retain(|ino| !holder.holds(*ino));
            if is_shared || predicted.len() + inodes.len() > inodes_max {
                break;
            }
            predicted.extend(inodes);
        }
        self.holder.lock().predicted = predicted;
    }

    /// Queue a command if the shadow can execute it, and otherwise say what it needs. `None`: the command must wait for
    /// the sender, which brings a grant, makes space in the queue, or returns a delegation that is no longer usable.
    fn try_queue(&self, holder: &mut Holder, call: CommandCall, preparation: &mut Preparation) -> Option<NextStep> {
        let command = call.command;
        // The command of a killed program must not be queued. The synchronous path fails it without sending it.
        if holder.is_closing || caller::is_gone() {
            return Some(NextStep::Synchronous(Reason::Command));
        }

        // Without a delegation, an empty shadow tells what the command needs.
        let mut shadow = &self.empty_shadow;
        if let Some(delegation) = &holder.delegation {
            if !delegation.is_usable() || !holder.queue.has_space() {
                return None;
            }
            shadow = &delegation.shadow;
            if call.within.is_some_and(|session| session != shadow.session()) {
                return Some(NextStep::Synchronous(Reason::Command));
            }
        }

        // If the kernel caches pages of a file, as for a mapping, the mount tells by the file's version which pages are
        // current. A queued change has no version yet, so the changes of such a file's content are synchronous.
        let is_mapped = |ino| (self.options.needs_versions)(ino);
        let (mut inodes, names) = match shadow.plan(command) {
            Plan::Never => return Some(NextStep::Synchronous(Reason::Command)),
            _ if command.changed_content().is_some_and(is_mapped) => {
                return Some(NextStep::Synchronous(Reason::Mapped));
            }
            Plan::Ready { file } => {
                // These three records serve only to predict which grants will save time.
                let now = Instant::now();
                let why_synchronous = None;
                holder.policy.note_change(why_synchronous, now);
                for ino in shadow.uses(command) {
                    holder.walk.note_changed(ino, now);
                    holder.policy.bursts.note_used(ino, now);
                }
                return self.execute(holder, call, file).map(NextStep::Done);
            }
            Plan::Lacks { inodes, names } => (inodes, names),
        };

        // The shadow lacks `inodes`, and does not know which inodes have the `names`. `found` has the lookups of
        // earlier rounds, whose only purpose is to say what a grant should ask for. Another client can outdate them:
        //
        // 1. The lookup of `b` finds inode 7.
        // 2. The other client gives the name `b` to inode 8.
        // 3. The grant brings inode 7, which no longer has that name. So `b` is still among the unknown `names`.
        //
        // So forget a lookup once its grant has come: the grant of the inode that it found, or of the directory if it
        // found none. If the shadow still does not know the name, the name is looked up again below.
        let found = &mut preparation.found;
        found.retain(|(at, ino)| {
            let is_granted = match ino {
                Some(ino) => shadow.holds(*ino),
                None => shadow.holds(at.parent),
            };
            !is_granted
        });
        inodes.extend(found.iter().filter_map(|(_, ino)| *ino));

        // Ask the policy first, so that no lookup is made for a grant that the policy would reject.
        if !inodes.is_empty() {
            let allowed = holder.policy.may_ask(&inodes, Instant::now());
            if let Err(reason) = allowed {
                return Some(NextStep::Synchronous(reason));
            }
        }
        if let Some(unknown) = names.into_iter().find(|name| found.iter().all(|(at, _)| at != name)) {
            return Some(NextStep::LookUp(unknown));
        }
        if !preparation.has_looked_ahead
            && let Some(forecast) = holder.walk.forecast(&inodes)
        {
            return Some(NextStep::LookAhead(forecast));
        }

        // Have the sender ask for a grant. If `inodes` is empty, the shadow lacks only numbers for new inodes, which
        // each grant supplies.
        holder.wanted.get_or_insert_default().extend(inodes);
        None
    }

    /// Execute a command that is [`Plan::Ready`] on the shadow, and queue it if it succeeds. `file` is the file that
    /// may get a new version. `None`: there is no delegation.
    fn execute(&self, holder: &mut Holder, call: CommandCall, file: Option<Ino>) -> Option<Result<Reply, Refusal>> {
        let CommandCall { credentials, command, body, .. } = call;
        let time = holder.next_time()?;
        let delegation = holder.delegation.as_mut()?;
        let used = delegation.shadow.uses(command);
        let (reply, change) = match delegation.shadow.execute(credentials, time, command) {
            Ok(executed) => executed,
            Err(refusal) => return Some(Err(refusal)),
        };

        // Outdate the cached answers of the cluster, and the earlier answers of the shadow.
        let touched = Touch::of(command);
        if !touched.is_empty()
            && let Some(cache) = self.shared.cache.get()
        {
            cache.begin_queued(&touched);
            cache.invalidate_shadow_answers(Some(used));
        }

        // If the queue is lost, the front end gives errors to the programs whose changes of files were in it. So record
        // the caller, unless the command changes no file, like a lock or a close.
        let changes_files = !touched.is_empty() || file.is_some();
        if changes_files && let Some(programs) = self.programs.get() {
            // 0 stands for a command for which no thread waits.
            programs.note_queued(caller::thread().unwrap_or(0));
        }

        // Reads of the altered bytes must wait until the cluster has this change.
        let altered = file.map(|file| AlteredBytes::new(file, command, &reply));
        holder.queue.push_change(change, body.clone(), altered, touched);
        let has_full_request = holder.queue.bytes >= BODY_BYTES_MAX;
        if has_full_request {
            // The sender either pauses, or waits for its requests in flight. Each wait has its own notification.
            self.wake_sender.notify_one();
            self.request_filled.notify_one();
        }
        Some(Ok(reply))
    }

    /// Wait until a command may be sent synchronously: all earlier changes are confirmed, and the command needs no
    /// inode that this client has borrowed.
    async fn prepare_synchronous(&self, command: &Command, reason: Reason, deadline: Instant) -> Result<(), Failure> {
        let mut ending_delegation = None;
        {
            let mut holder = self.holder.lock();
            holder.policy.note_change(Some(reason), Instant::now());
            *holder.synchronous.entry(reason).or_default() += 1;
            // The cluster executes a synchronous command on a borrowed inode only after the inode was returned. So end
            // the delegation now. Otherwise the cluster would have to ask for the return, which takes longer.
            if let Some(delegation) = &mut holder.delegation
                && delegation.shadow.is_used_by(command)
            {
                delegation.end();
                ending_delegation = Some(delegation.id);
            }
        }

        self.wait_all_confirmed(deadline).await?;
        if ending_delegation.is_some() {
            self.wait_until(deadline, |holder| holder.delegation_id() != ending_delegation).await?;
        }
        Ok(())
    }

    /// Queue the report that a file was closed, if the file is borrowed. `false`: the report was not queued.
    pub fn queue_close(&self, ino: Ino) -> bool {
        let mut holder = self.holder.lock();
        if !holder.queue.has_space() || holder.usable_for(ino).is_none() {
            return false;
        }
        let close = Command::Closed { inodes: vec![ino] };
        let body = Bytes::new();
        let call = CommandCall { within: None, credentials: Credentials::default(), command: &close, body: &body };
        // The shadow does not refuse the close of one file, so any outcome means that the report is queued.
        let outcome = self.execute(&mut holder, call, None);
        outcome.is_some()
    }
}

impl Preparation {
    /// Record the answer to the lookup of a name of this command. `false`: the command cannot be queued.
    fn add_lookup(
        &mut self,
        command: &Command,
        at: Location,
        answer: Result<Answer, Failure>,
    ) -> Result<bool, Failure> {
        let is_rename = matches!(command, Command::Rename { .. });
        let ino = match answer {
            // The move of a directory is never queued.
            Ok(Answer::Attributes(found)) if is_rename && found.kind == FileKind::Directory => return Ok(false),
            Ok(Answer::Attributes(found)) => Some(found.ino),
            Err(Failure::Refused(Refusal::NoSuchName)) => None,
            Ok(_) | Err(Failure::Refused(_)) => return Ok(false),
            Err(failure) => return Err(failure),
        };
        self.found.push((at, ino));
        Ok(true)
    }
}

/// A copy of this command that fails instead of waiting for a lock.
fn without_waiting(command: &Command) -> Command {
    let mut copy = command.clone();
    if let Command::Lock { wait, .. } = &mut copy {
        *wait = false;
    }
    copy
}
