//! Tracks the names that the kernel has cached, and waits until they have expired.
//!
//! The kernel does not report when a cache time begins. So the mount looks for a *proof* that the thread has processed
//! its reply: either the thread sends its next request, or `/proc` [shows](crate::callers::threads) that it has slept
//! again or run in user mode. The mount counts a grant's time from the proof, so the grant never ends before the name
//! has expired.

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
const SWEEP_INTERVAL: Duration = Duration::from_millis(20);
const POLL_PAUSE: Duration = Duration::from_millis(1);
/// The [`Policy`] is not told of waits shorter than this, which cost about as much as the change itself.
const SHORT_WAIT_TIME: Duration = Duration::from_millis(10);

pub struct CachedNames {
    /// How long the kernel may cache a name.
    pub time: Duration,
    state: Mutex<NamesState>,
}

#[derive(Default)]
struct NamesState {
    grants: NameGrants,
    policy: Policy,
    /// The grants whose names another client is changing.
    awaited: Vec<GrantId>,
    is_sweeping: bool,
}

/// Records, when it is dropped, that the caller's reply was sent. A request that panics gets a reply too, and its grant
/// could never expire without that record.
pub struct Sending {
    names: Arc<CachedNames>,
    caller: Caller,
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.names.state.lock().grants.mark_sent(self.caller.tid, self.caller.arrived);
    }
}

/// The state of a thread when a wait first looked at it, after its reply had woken it.
enum FirstLook {
    /// The thread slept again, or `/proc` no longer showed it.
    Asleep,
    Awake(Awake),
}

impl FirstLook {
    fn at(tid: u32) -> FirstLook {
        Awake::of(tid).map_or(FirstLook::Asleep, FirstLook::Awake)
    }

    fn has_proof(&self) -> bool {
        match self {
            FirstLook::Asleep => true,
            FirstLook::Awake(awake) => !awake.may_be_stalled(),
        }
    }
}

impl CachedNames {
    /// `None`: no names can be cached, because `/proc` does not show the callers, or the ticks of the kernel's clock
    /// are too long.
    pub fn new() -> Option<Arc<CachedNames>> {
        let tick = Duration::try_from(clock_getres(ClockId::MonotonicCoarse)).ok()?;
        let ticks = cache_ticks(tick)?;
        // The kernel rounds the time in a reply up to whole ticks, so half a tick less yields exactly `ticks`.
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

    /// `None`: the kernel may not cache the name, because `/proc` does not show the caller, or there are too many
    /// grants.
    pub fn grant(self: &Arc<Self>, name: CachedName, caller: Caller) -> Option<GrantId> {
        let requester = requester(caller)?;
        let mut state = self.lock_and_expire();
        if !state.is_sweeping {
            state.is_sweeping = true;
            tokio::spawn(self.clone().sweep());
        }
        state.grants.add(name, requester)
    }

    /// The caller has changed these names through this mount. The kernel updates its cached names itself when the
    /// caller processes the reply, so end the grants at the proof of that.
    pub fn end_with_reply(&self, ids: Vec<GrantId>, caller: Caller) {
        if let Some(requester) = requester(caller) {
            self.grants().end_with_reply(ids, requester);
        }
    }

    /// A new request proves that its thread has processed its last reply.
    pub fn note_request(&self, tid: u32) {
        self.state.lock().grants.apply_last_reply(tid, now());
    }

    pub fn sending(self: &Arc<Self>, caller: Caller) -> Sending {
        Sending { names: self.clone(), caller }
    }

    /// Must be called for every change, whichever client makes it. `None` puts all names in doubt.
    pub fn put_in_doubt(&self, objects: Option<&[Object]>) {
        let mut grants = self.grants();
        let ids = grants_of_names(&grants, objects);
        grants.put_in_doubt(&ids);
    }

    /// Prepare for a change that may be another client's, after [`CachedNames::put_in_doubt`] with the same `objects`.
    /// The kernel does not see such a change, which has two consequences:
    ///
    /// * The change must wait for the cached names among the `objects`, in [`CachedNames::wait_for_touched`].
    /// * If an inode changes, the name that leads to it is put in doubt too, because only a lookup would bring the
    ///   kernel the inode's new owner or ACL.
    ///
    /// Returns the directories of the names that lead to changed inodes. The kernel must be made to drop their
    /// attributes.
    pub fn prepare_change_by_other(&self, objects: Option<&[Object]>) -> Vec<Object> {
        let NamesState { grants, policy, awaited, .. } = &mut *self.lock_and_expire();
        // This overwrites no pending grants: `wait_for_touched` is always awaited before the next call of this method.
        *awaited = grants_of_names(grants, objects);
        // With `None`, all names are in doubt already.
        let Some(objects) = objects else { return Vec::new() };
        for id in awaited {
            policy.mark_contended(id.parent, Instant::now());
        }

        let mut doubted = Vec::new();
        for object in objects {
            if let Object::Inode(ino) = object {
                policy.mark_changed_by_other(*ino, Instant::now());
                doubted.extend(grants.of_inode(*ino));
            }
        }
        grants.put_in_doubt(&doubted);
        doubted.iter().map(|id| Object::Inode(id.parent)).collect()
    }

    /// Wait until the names that another client changes have expired.
    pub async fn wait_for_touched(self: Arc<Self>) {
        let ids = std::mem::take(&mut self.state.lock().awaited);
        // If a thread is too slow to process its reply, the change goes ahead. That is safe: the name stays in doubt,
        // so the threads that resolve a path through it wait instead.
        let _ = timeout(STALLED_THREAD_TIME, self.wait_until_ended(ids)).await;
    }

    /// Stop caching names in this directory for some time, and wait until its cached names have expired.
    pub async fn vacate(&self, directory: Ino) {
        self.policy().mark_contended(directory, Instant::now());
        let ids = self.grants().in_directory(directory);
        self.wait_until_ended(ids).await;
    }

    pub async fn wait_until_ended(&self, ids: Vec<GrantId>) {
        self.wait_while(ids, |grants, id| grants.get(id).is_some()).await;
    }

    pub async fn wait_until_processed(&self, ids: Vec<GrantId>) {
        self.wait_while(ids, NameGrants::is_unprocessed).await;
    }

    async fn wait_while(&self, mut ids: Vec<GrantId>, is_awaited: fn(&NameGrants, GrantId) -> bool) {
        let begun = Instant::now();
        let mut first_looks = HashMap::new();
        while !ids.is_empty() {
            self.look_for_proofs(&ids, &mut first_looks);
            if begun.elapsed() >= SHORT_WAIT_TIME {
                self.policy().count_wait(begun, Instant::now());
            }
            ids.retain(|id| is_awaited(&self.grants(), *id));
            if !ids.is_empty() {
                sleep(POLL_PAUSE).await;
            }
        }
    }

    /// The key of `first_looks` identifies a request: its thread, and when it arrived.
    fn look_for_proofs(&self, ids: &[GrantId], first_looks: &mut HashMap<(u32, Instant), FirstLook>) {
        let requesters = self.grants().awaiting_proof(|id| ids.contains(id));
        for requester in requesters {
            let Requester { thread, arrived } = requester;
            let first_look = first_looks.entry((thread.tid, arrived)).or_insert_with(|| FirstLook::at(thread.tid));
            // A thread that only computes may never give a proof.
            if first_look.has_proof() || thread.has_processed_reply(LATE_TIME) {
                self.grants().apply_reply(requester, now());
            }
        }
    }

    /// Without this task, the grant of a thread that sends no further request would never get its expiry. A change much
    /// later would then wait for a name that the kernel has long dropped.
    async fn sweep(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let requesters = self.grants().awaiting_proof(|_| true);
            for requester in requesters {
                if requester.thread.has_processed_reply(LATE_TIME) {
                    self.grants().apply_reply(requester, now());
                }
            }
            let mut state = self.lock_and_expire();
            if state.grants.is_empty() {
                state.is_sweeping = false;
                return;
            }
        }
    }

    /// The kernel expires names by counting the ticks of its timer, and a tick can come late. So this reads the coarse
    /// clock, which advances only with those ticks.
    fn lock_and_expire(&self) -> MutexGuard<'_, NamesState> {
        let mut state = self.state.lock();
        state.grants.expire(read_clock(ClockId::MonotonicCoarse));
        state
    }
}

/// For how many ticks of its clock the kernel may cache a name. The mount must see the name expire within
/// [`STALLED_THREAD_TIME`], the longest wait of a change.
fn cache_ticks(tick: Duration) -> Option<u32> {
    // The kernel still uses a name in the tick in which its time ends (`fuse_dentry_revalidate`).
    let last_tick = tick;
    // The coarse clock in `lock_and_expire` may lag behind the exact time.
    let clock_lag = tick;
    // The mount looks at that clock only after each pause.
    let margin = last_tick + clock_lag + POLL_PAUSE;

    let longest = NAME_TIME_MAX.min(STALLED_THREAD_TIME.checked_sub(margin)?);
    Some(longest.as_nanos().checked_div(tick.as_nanos())? as u32)
}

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

/// The coarse clock lags, and would make a grant end too early.
fn now() -> Duration {
    read_clock(ClockId::Monotonic)
}

fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}
