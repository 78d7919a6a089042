//! Tracks the names that the kernel has cached, and waits until they have expired.
//!
//! The mount cannot safely make the kernel drop a cached name. So when another client changes such a name, the mount
//! confirms the change only after the name has expired. Meanwhile the name is *in doubt*, and the mount delays the
//! threads that resolve a path through it.
//!
//! A [*grant*](super::grants) records that a reply has let the kernel cache a name. The cache time begins only when the
//! thread processes that reply, which the kernel does not report. So this file looks for a proof: the thread sends its
//! next request, or [`/proc` shows](crate::callers::threads) that it has slept or run in user mode since. From then on,
//! the grant expires by the kernel's clock.

use super::grants::{CachedName, GrantId, NameGrants, Requester};
use super::policy::Policy;
use crate::callers::threads::{Awake, Progress};
use crate::kernel_cache::inode::Caller;
use crate::kernel_cache::times::LATE_TIME;
use keelfs_base::proc;
use keelfs_base::timing::STALLED_THREAD_TIME;
use keelfs_fs::{Ino, Object};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use rustix::time::{ClockId, clock_getres, clock_gettime};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long the kernel may cache a name, if the ticks of its clock are short enough.
const NAME_TIME_MAX: Duration = Duration::from_millis(40);
/// How often the mount looks for threads that have processed their reply without another request.
const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
const POLL_PAUSE: Duration = Duration::from_millis(1);
/// The [`Policy`] stops caching names if changes wait for them too often. It is not told of waits shorter than this,
/// which cost about as much as the change itself.
const SHORT_WAIT_TIME: Duration = Duration::from_millis(10);

/// The names that the kernel of one mount may have cached.
pub struct CachedNames {
    /// How long the kernel may cache a name.
    pub time: Duration,
    state: Mutex<NamesState>,
}

#[derive(Default)]
struct NamesState {
    grants: NameGrants,
    policy: Policy,
    /// The grants whose names another client is changing. The mount confirms the change when they have ended.
    awaited: Vec<GrantId>,
    /// The task [`CachedNames::sweep`] is running.
    is_sweeping: bool,
}

/// A guard that records, when it is dropped, that the caller's reply was sent. It is a guard because a request that
/// panics gets a reply too, and its grant could never expire without that record.
pub struct Sending {
    names: Arc<CachedNames>,
    caller: Caller,
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.names.state.lock().grants.note_sent(self.caller.tid, self.caller.arrived);
    }
}

impl CachedNames {
    /// `None`: no names can be cached, because `/proc` does not show the callers, or the ticks of the kernel's clock
    /// are too long.
    pub fn new() -> Option<Arc<CachedNames>> {
        let tick = Duration::try_from(clock_getres(ClockId::MonotonicCoarse)).ok()?;
        // A change waits for `STALLED_THREAD_TIME` at most, and the name should expire within that time. So subtract
        // three delays. The kernel counts in ticks, and a name is still valid during the tick in which its time ends
        // (`fuse_dentry_revalidate`). The mount's coarse clock may show the end one more tick later. And the mount
        // looks at that clock only after each `POLL_PAUSE`.
        let longest = NAME_TIME_MAX.min(STALLED_THREAD_TIME.checked_sub(2 * tick + POLL_PAUSE)?);
        let ticks = longest.as_nanos().checked_div(tick.as_nanos())? as u32;
        // The time in replies is half a tick less, because the kernel rounds up to whole ticks.
        let time = (tick * ticks).checked_sub(tick / 2)?;
        // The kernel really uses a name for this long, including the tick in which its time ends.
        let lifetime = tick * (ticks + 1);

        let state = NamesState { grants: NameGrants::new(lifetime), ..NamesState::default() };
        proc::is_own().then(|| Arc::new(CachedNames { time, state: Mutex::new(state) }))
    }

    /// Lock the grants, without those that have expired.
    pub fn grants(&self) -> MappedMutexGuard<'_, NameGrants> {
        MutexGuard::map(self.lock_and_expire(), |state| &mut state.grants)
    }

    pub fn policy(&self) -> MappedMutexGuard<'_, Policy> {
        MutexGuard::map(self.state.lock(), |state| &mut state.policy)
    }

    /// Record that this caller is about to get a name that the kernel may cache. `None`: the kernel may not cache the
    /// name, because `/proc` does not show the caller, or there are too many grants.
    pub fn grant(self: &Arc<Self>, name: CachedName, caller: Caller) -> Option<GrantId> {
        let requester = requester(caller)?;
        let mut state = self.lock_and_expire();
        if !state.is_sweeping {
            state.is_sweeping = true;
            tokio::spawn(self.clone().sweep());
        }
        state.grants.add(name, requester)
    }

    /// End these grants when the caller has processed the reply to its change of their names. If `/proc` does not show
    /// the caller, the grants last until they expire.
    pub fn end_with_reply(&self, ids: Vec<GrantId>, caller: Caller) {
        if let Some(requester) = requester(caller) {
            self.grants().end_with_reply(ids, requester);
        }
    }

    /// This thread has sent a new request, which proves that it has processed its last reply.
    pub fn note_request(&self, tid: u32) {
        self.state.lock().grants.note_request(tid, now());
    }

    pub fn sending(self: &Arc<Self>, caller: Caller) -> Sending {
        Sending { names: self.clone(), caller }
    }

    /// These inodes and names are about to change, so put the cached names among them in doubt. `None`: anything may
    /// change, so all names are in doubt.
    pub fn doubt(&self, objects: Option<&[Object]>) {
        let mut grants = self.grants();
        let ids = grants_of_names(&grants, objects);
        grants.doubt(&ids);
    }

    /// Record that another client changes these inodes and names, or anything if `objects` is `None`.
    /// [`CachedNames::wait_for_touched`] will then wait for the cached names among them.
    ///
    /// The cached name of a changing inode is put in doubt too, because only a new lookup would bring the kernel the
    /// inode's new owner or ACL. Returns the parents of such names. The kernel must drop their cached attributes, so
    /// that it asks the mount before it uses the names.
    pub fn note_change_by_other(&self, objects: Option<&[Object]>) -> Vec<Object> {
        let NamesState { grants, policy, awaited, .. } = &mut *self.lock_and_expire();
        // The proxy waits for the names of one report before it makes the next report, so the list can be replaced.
        *awaited = grants_of_names(grants, objects);
        // If anything may change, `doubt` has put all names in doubt already, and the policy has nothing to learn.
        let Some(objects) = objects else { return Vec::new() };
        // The change must wait for the awaited names, so stop caching names in their directories.
        for id in awaited {
            policy.note_contention(id.parent, Instant::now());
        }

        let mut doubted = Vec::new();
        for object in objects {
            if let Object::Inode(ino) = object {
                policy.note_change_by_other(*ino, Instant::now());
                doubted.extend(grants.of_inode(*ino));
            }
        }
        grants.doubt(&doubted);
        doubted.iter().map(|id| Object::Inode(id.parent)).collect()
    }

    /// Wait until the names that another client changes have expired, for [`STALLED_THREAD_TIME`] at most.
    pub async fn wait_for_touched(self: Arc<Self>) {
        let ids = std::mem::take(&mut self.state.lock().awaited);
        // If a thread is too slow to process its reply, the change goes ahead. That is safe: the name stays in doubt,
        // so the threads that resolve a path through it wait instead.
        let _ = timeout(STALLED_THREAD_TIME, self.wait_until_ended(ids)).await;
    }

    /// Stop caching names in this directory for some time, and wait until its cached names have expired.
    pub async fn vacate(&self, directory: Ino) {
        self.policy().note_contention(directory, Instant::now());
        let ids = self.grants().in_directory(directory);
        self.wait_until_ended(ids).await;
    }

    /// Wait until the kernel no longer uses these names.
    pub async fn wait_until_ended(&self, ids: Vec<GrantId>) {
        self.wait_while(ids, |grants, id| grants.get(id).is_some()).await;
    }

    /// Wait until the threads have processed the replies with these names, so that their cache time has begun.
    pub async fn wait_until_processed(&self, ids: Vec<GrantId>) {
        self.wait_while(ids, NameGrants::is_unprocessed).await;
    }

    /// Wait until none of these grants `is_awaited` any more. Meanwhile, look for the progress of their threads.
    async fn wait_while(&self, mut ids: Vec<GrantId>, is_awaited: fn(&NameGrants, GrantId) -> bool) {
        let begun = Instant::now();
        // For each request, the counters of its thread when this wait first looked. `None`: the thread was asleep then.
        let mut first_seen = HashMap::new();
        while !ids.is_empty() {
            // The cache time of a name begins when its thread has processed the reply. Two checks can show that.
            let unprocessed = self.grants().unprocessed(|id| ids.contains(id));
            for requester in unprocessed {
                let Requester { thread, arrived } = requester;
                // The first check: the thread was asleep when this wait first saw it, or has slept or run in user mode
                // since. The second check compares with the thread's counters at its request. It accepts mere run time
                // too, but only after `LATE_TIME`.
                let awake = first_seen.entry((thread.tid, arrived)).or_insert_with(|| Awake::of(thread.tid));
                let has_given_proof = awake.as_ref().is_none_or(|awake| !awake.may_be_stalled());
                if has_given_proof || thread.has_processed_reply(LATE_TIME) {
                    self.grants().note_processed(requester, now());
                }
            }

            if begun.elapsed() >= SHORT_WAIT_TIME {
                self.policy().note_wait(begun, Instant::now());
            }
            ids.retain(|id| is_awaited(&self.grants(), *id));
            if !ids.is_empty() {
                sleep(POLL_PAUSE).await;
            }
        }
    }

    /// Look regularly for threads that have processed their reply, until no grant is left. Without this task, the grant
    /// of a thread that sends no further request would never get its expiry. A change much later would then wait for a
    /// name that the kernel has long dropped.
    async fn sweep(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let unprocessed = self.grants().unprocessed(|_| true);
            for requester in unprocessed {
                if requester.thread.has_processed_reply(LATE_TIME) {
                    self.grants().note_processed(requester, now());
                }
            }
            let mut state = self.lock_and_expire();
            if state.grants.is_empty() {
                state.is_sweeping = false;
                return;
            }
        }
    }

    /// Lock the state, and remove the names that have expired. The kernel expires names by ticks, which can be late.
    /// Only the coarse clock follows those ticks.
    fn lock_and_expire(&self) -> MutexGuard<'_, NamesState> {
        let mut state = self.state.lock();
        state.grants.expire(read_clock(ClockId::MonotonicCoarse));
        state
    }
}

/// The grants of the names among these objects, or all grants if `objects` is `None`.
fn grants_of_names(grants: &NameGrants, objects: Option<&[Object]>) -> Vec<GrantId> {
    let of_object = |object: &Object| match object {
        Object::Name(parent, name) => grants.of_name(*parent, name),
        Object::Inode(_) => Vec::new(),
    };
    objects.map_or_else(|| grants.all(), |objects| objects.iter().flat_map(of_object).collect())
}

/// `None`: `/proc` does not show the thread.
fn requester(caller: Caller) -> Option<Requester> {
    Some(Requester { thread: Progress::of(caller.tid)?, arrived: caller.arrived })
}

/// The exact time, at which a cache time is taken to begin. The coarse clock lags behind it, and decides the expiry.
fn now() -> Duration {
    read_clock(ClockId::Monotonic)
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}
