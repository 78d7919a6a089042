//! Runs the work of a request in a task, and replies with its result.

use super::admission::{LISTING_BYTES, NO_DATA};
use super::shared::Adapter;
use crate::abi::start::{Started, start};
use crate::abi::waiting::{self, Signal};
use crate::activity::Begun;
use crate::callers::signals;
use crate::operations::call::Call;
use crate::operations::locks::LockRequest;
use crate::operations::waiting::FOREVER;
use crate::replay::answers::Replayed;
use crate::respond::Respond;
use fuser::{Errno, INodeNo, ReplyDirectory, ReplyEmpty, Request};
use keelfs_base::limits::FUSE_LOCK_WAITS_MAX;
use keelfs_proxy::Caller;
use std::sync::Arc;
use std::time::Instant;

impl Adapter {
    /// `data_bytes` counts for the limit of requests in flight. A request of the replay process is refused, because it
    /// must never become a command.
    pub fn run<R, W>(&self, request: &Request, data_bytes: usize, reply: R, work: impl FnOnce(Call) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        if self.is_replay(request) {
            return reply.respond(Err(Errno::EPERM), &self.mounted);
        }
        self.admit_and_run(request, data_bytes, reply, work);
    }

    /// As [`Adapter::run`], for a request that a read-only mount refuses.
    pub fn run_change<R, W>(&self, request: &Request, data_bytes: usize, reply: R, work: impl FnOnce(Call) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        if self.is_read_only() {
            return reply.respond(Err(Errno::EROFS), &self.mounted);
        }
        self.run(request, data_bytes, reply, work);
    }

    /// As [`Adapter::run`], for the requests that the replay process may make.
    pub fn run_replayed<R, W>(&self, request: &Request, reply: R, work: impl FnOnce(Replayed) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        self.admit_and_run(request, NO_DATA, reply, |call| work(Replayed::new(call)));
    }

    fn admit_and_run<R, W>(&self, request: &Request, data_bytes: usize, reply: R, work: impl FnOnce(Call) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        let call = self.call(request);
        let permit = match self.admit(&call, data_bytes) {
            Ok(permit) => permit,
            Err(errno) => return reply.respond(Err(errno), &self.mounted),
        };

        let tid = call.tid;
        let deadline = call.deadline;
        let mounted = self.mounted.clone();
        let begun = Begun::new(request, call.arrived);
        // The proxy stops sending the commands of a caller that was killed.
        let caller = Caller { thread: tid, arrived: call.arrived, is_killed: signals::is_killed };
        // The reply may let the kernel cache a name, whose record must not expire while the reply is unsent. Dropping
        // `sending` marks the reply as sent, even after a panic.
        let sending = mounted.kernel.names().map(|names| names.sending(call.caller()));
        // The work is boxed, because each future that wraps it would otherwise hold a copy.
        let work = caller.waits_for(Box::pin(work(call)));
        self.start(request, async move {
            let outcome = waiting::bounded(tid, deadline, mounted.watch_for_outage(work)).await;
            mounted.activity.end(begun, &outcome);
            reply.respond(outcome, &mounted);
            drop(sending);
            drop(permit);
        });
    }

    fn start(&self, request: &Request, task: impl Future<Output = ()> + Send + 'static) {
        let started = start(&self.mounted.runtime, Box::pin(task));
        if let Some(memory_limit) = &self.memory_limit {
            memory_limit.enforce(&self.mounted);
        }
        match started {
            Started::Finished => self.polling.count_and_poll(request.pid()),
            Started::Waiting => self.polling.break_streak(),
        }
    }

    /// As [`Adapter::run`], for a write-back. The program has continued and cannot retry, so there is no practical
    /// deadline. These requests do not count for the limit of requests in flight; the kernel sends only a negotiated
    /// number of them at a time.
    pub fn run_write_back<R, W>(&self, request: &Request, reply: R, work: impl FnOnce(Call) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        let work = work(Call { deadline: Instant::now() + FOREVER, ..self.call(request) });
        let mounted = self.mounted.clone();
        let begun = Begun::new(request, Instant::now());
        self.mounted.runtime.spawn(async move {
            let outcome = mounted.watch_for_outage(Box::pin(work)).await;
            mounted.activity.end(begun, &outcome);
            reply.respond(outcome, &mounted);
        });
    }

    /// As [`Adapter::run`], for a listing. The replay process cannot get here, because `opendir` is refused to it.
    pub fn list(&self, request: &Request, directory: INodeNo, handle: u64, offset: u64, mut reply: ReplyDirectory) {
        let call = self.call(request);
        let permit = match self.admit(&call, LISTING_BYTES) {
            Ok(permit) => permit,
            Err(errno) => return reply.error(errno),
        };
        let begun = Begun::new(request, call.arrived);
        self.start(request, async move {
            let work = Box::pin(call.list(call.ino(directory), handle, offset, &mut reply));
            let watched = call.mounted.watch_for_outage(work);
            let outcome = waiting::bounded(call.tid, call.deadline, watched).await;
            call.mounted.activity.end(begun, &outcome);
            match outcome {
                Ok(()) => reply.ok(),
                Err(errno) => reply.error(errno),
            }
            drop(permit);
        });
    }

    pub fn lock(&self, request: &Request, lock: LockRequest, reply: ReplyEmpty) {
        if lock.wait {
            self.wait_for_lock(request, lock, reply);
        } else {
            // Nothing interrupts a request that does not wait.
            self.run(request, NO_DATA, reply, |call| async move { call.lock(lock, &Signal::new()).await });
        }
    }

    /// Waits for locks have their own limit. If they counted as requests in flight, they could use up that limit, and
    /// block the unlock that would end them.
    fn wait_for_lock(&self, request: &Request, lock: LockRequest, reply: ReplyEmpty) {
        let id = request.request_id();
        let signal = Arc::new(Signal::new());
        let waits = self.lock_waits.clone();
        {
            let mut waits = waits.lock();
            if waits.len() >= FUSE_LOCK_WAITS_MAX {
                return reply.error(Errno::ENOLCK);
            }
            waits.insert(id, signal.clone());
        }

        let call = self.call(request);
        let mounted = self.mounted.clone();
        let begun = Begun::new(request, call.arrived);
        self.mounted.runtime.spawn(async move {
            let locked = mounted.watch_for_outage(Box::pin(call.lock(lock, &signal)));
            let outcome = waiting::until_signal(call.tid, &signal, mounted.options.timeout, locked).await;
            waits.lock().remove(&id);
            mounted.activity.end(begun, &outcome);
            reply.respond(outcome, &mounted);
        });
    }
}
