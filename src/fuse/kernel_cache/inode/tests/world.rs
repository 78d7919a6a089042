//! The steps of the model. Those of the mount call the real type as `operations::coherence` and
//! `kernel_cache::attributes` do. Without a rule, the mount ignores or overrides one result of the type.

use super::kernel::{Kernel, Refresh, ResizeStage, Stage, Thread};
use super::rules::{Call, Gap, Resize, Rule, Setting};
use crate::kernel_cache::inode::known::Steadiness;
use crate::kernel_cache::inode::{Caller, KernelInode, Purpose, Update};
use crate::kernel_cache::times::{LATE_TIME, PROCESS_TIME};
use keelfs_fs::{AttributeChanges, Attributes, LogIndex};
use std::time::Instant;

const VALUE_MAX: u8 = 3;
/// The two calling threads have the ids 1 and 2.
const READER_TID: u32 = 3;
pub const WRITER_TID: u32 = 4;

/// A number is the new size in a step of a resize, and otherwise names one of the two calling threads.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    MountHearsOfChange,
    ChangeCompletes,
    LeaseEnds,
    LeaseBegins,
    CacheExpires,
    /// [`PROCESS_TIME`]
    MomentPasses,
    /// [`LATE_TIME`], which is enough to settle.
    SecondPasses,
    LastPageIsRead,
    ReaderFindsPage,
    ReaderLooksAtSize,
    MountRepliesToWrite,
    MountAppliesOwnChange,
    WriterProcessesReply,
    MountRepliesToSetattr,
    SetattrProcessesReply,
    ResizeBegins,
    ClusterAppliesResize,
    MountRepliesToResize(u8),
    ResizeProcessesReply(u8),
    RefresherProcessesReply,
    ThreadBegins(usize),
    MountHandlesRequest(usize),
    ThreadProcessesReply(usize),
}

/// The mount would wait here, so other steps must come first.
pub struct MustWait;

#[derive(Clone)]
pub struct World {
    setting: Setting,
    without: Option<Rule>,
    pub cluster: Cluster,
    pub kernel: Kernel,
    pub inode: KernelInode,
    /// When the request of each thread has arrived. `None`: the mount owes the thread no reply.
    arrivals: [Option<Instant>; 2],
    has_used_old_value: bool,
}

#[derive(Clone, Copy, Hash)]
pub struct Cluster {
    value: u8,
    /// The mount has heard of the next change.
    is_announced: bool,
    has_lease: bool,
}

fn attributes(call: Call, value: u8) -> Attributes {
    let change = LogIndex(value.into());
    let file = Attributes { change, ..crate::tests::attributes() };
    match call {
        Call::SeekEnd | Call::StatSize => Attributes { size: value.into(), version: change, ..file },
        Call::SeekBack => Attributes { size: (VALUE_MAX - value).into(), version: change, ..file },
        Call::Open | Call::AccessByHandle | Call::AccessByPath => Attributes { uid: value.into(), ..file },
        Call::AccessByAcl | Call::Stat => file,
    }
}

fn has_acl(call: Call, value: u8) -> bool {
    call == Call::AccessByAcl && value % 2 == 1
}

impl World {
    pub fn new(setting: Setting, without: Option<Rule>) -> World {
        World {
            setting,
            without,
            // With a busy writer, a file never settles again after the first change, so leases make no difference.
            cluster: Cluster { value: 0, is_announced: false, has_lease: !setting.has_writer },
            kernel: Kernel::default(),
            inode: KernelInode::new(&attributes(setting.call, 0), Instant::now()),
            arrivals: [None; 2],
            has_used_old_value: false,
        }
    }

    pub fn is_wrong(&self) -> bool {
        self.has_used_old_value || self.kernel.shows_false_zeros()
    }

    pub fn possible_steps(&self) -> Vec<Step> {
        let World { setting, cluster, kernel, .. } = self;
        let grows = setting.call == Call::SeekEnd && !setting.has_own_changes;
        let is_writing = kernel.write_reply.is_some();
        let is_changing = is_writing || kernel.unconditional_reply.is_some();
        // `SEEK_END` waits for the lock of the inode, which an append holds.
        let is_locked = kernel.write_reply.is_some_and(|end| end > 0);
        // The time of a grant ends well before the lease.
        let has_grant_in_flight = kernel.has_thread(|stage| matches!(stage, Stage::Replied { may_cache: true, .. }));
        let conditions = [
            (Step::MountHearsOfChange, cluster.value < VALUE_MAX && cluster.has_lease && !cluster.is_announced),
            (Step::ChangeCompletes, self.may_change_complete()),
            (Step::LeaseEnds, cluster.has_lease && !has_grant_in_flight),
            (Step::LeaseBegins, !cluster.has_lease && !setting.has_writer),
            (Step::CacheExpires, kernel.is_cached),
            (Step::MomentPasses, self.may_moment_pass()),
            (Step::SecondPasses, self.may_second_pass()),
            (Step::LastPageIsRead, grows && kernel.page.is_none()),
            (Step::ReaderFindsPage, kernel.page.is_some() && kernel.held_page.is_none()),
            (Step::ReaderLooksAtSize, kernel.held_page.is_some()),
            (Step::MountRepliesToWrite, setting.has_writer && !is_writing),
            (Step::MountAppliesOwnChange, setting.has_own_changes && !is_changing && self.may_value_change()),
            (Step::WriterProcessesReply, is_writing),
            (Step::MountRepliesToSetattr, grows && !setting.has_writer && kernel.unconditional_reply.is_none()),
            (Step::SetattrProcessesReply, kernel.unconditional_reply.is_some()),
            (Step::ResizeBegins, self.may_resize_begin()),
            (Step::ClusterAppliesResize, kernel.resize == Some(ResizeStage::Asked) && self.may_value_change()),
            (Step::RefresherProcessesReply, kernel.refresh.is_some()),
        ];
        let mut steps = Vec::with_capacity(conditions.len());
        for (step, is_possible) in conditions {
            if is_possible {
                steps.push(step);
            }
        }
        match kernel.resize {
            None | Some(ResizeStage::Asked) => {}
            Some(ResizeStage::Applied { size }) => steps.push(Step::MountRepliesToResize(size)),
            Some(ResizeStage::Replied { size }) => steps.push(Step::ResizeProcessesReply(size)),
        }
        for (number, thread) in kernel.threads.iter().enumerate() {
            match thread.stage {
                Stage::Idle if is_locked => {}
                Stage::Idle => steps.push(Step::ThreadBegins(number)),
                Stage::Asked => steps.push(Step::MountHandlesRequest(number)),
                Stage::Delayed { .. } => {}
                Stage::Replied { .. } => steps.push(Step::ThreadProcessesReply(number)),
            }
        }
        steps
    }

    fn may_resize_begin(&self) -> bool {
        let is_in_gap = self.setting.closes == Some(Gap::TruncationAfterReply) && self.kernel.has_replies();
        self.setting.resize.is_some() && self.kernel.resize.is_none() && !is_in_gap
    }

    fn may_change_complete(&self) -> bool {
        let awaits_mount = self.cluster.has_lease && !self.cluster.is_announced;
        !awaits_mount && self.may_value_change()
    }

    fn may_value_change(&self) -> bool {
        let has_replies = self.kernel.has_replies() || self.kernel.unconditional_reply.is_some();
        self.cluster.value < VALUE_MAX && !(self.setting.is_prompt && has_replies)
    }

    /// Assumption: replies to changes and to prompt threads are processed within a moment.
    fn may_moment_pass(&self) -> bool {
        let is_running = self.kernel.has_thread(|stage| matches!(stage, Stage::Asked | Stage::Replied { .. }));
        let awaits_thread = self.setting.is_prompt && is_running;
        !awaits_thread && self.kernel.write_reply.is_none() && !self.kernel.has_reply_to_change()
    }

    /// Assumption: each call ends within a second. A file with a busy writer never stays the same for so long.
    fn may_second_pass(&self) -> bool {
        let has_call = self.kernel.has_thread(|stage| stage != Stage::Idle) || self.kernel.write_reply.is_some();
        !has_call && !self.setting.has_writer && !self.kernel.has_reply_to_change()
    }

    pub fn after(mut self, step: Step) -> Result<World, MustWait> {
        match step {
            Step::MountHearsOfChange => self.hear_of_change(),
            Step::ChangeCompletes => {
                self.cluster.value += 1;
                self.cluster.is_announced = false;
            }
            Step::LeaseEnds => {
                self.cluster.has_lease = false;
                self.cluster.is_announced = false;
                self.kernel.is_cached = false;
            }
            Step::LeaseBegins => self.begin_lease(),
            Step::CacheExpires => self.kernel.is_cached = false,
            Step::MomentPasses => self.pass_moment(),
            Step::SecondPasses => self.inode.now += LATE_TIME,
            Step::LastPageIsRead => {
                self.inode.note_page_read(self.new_caller(READER_TID));
                self.kernel.page = Some(self.cluster.value);
            }
            Step::ReaderFindsPage => self.kernel.held_page = self.kernel.page,
            Step::ReaderLooksAtSize => self.kernel.held_page = None,
            Step::MountRepliesToWrite => self.reply_to_write()?,
            Step::MountAppliesOwnChange => self.apply_own_change()?,
            Step::WriterProcessesReply => {
                let end = self.kernel.write_reply.take().expect("a reply");
                self.kernel.update(self.kernel.copy.max(end), false);
            }
            Step::MountRepliesToSetattr => self.reply_to_setattr()?,
            Step::SetattrProcessesReply => {
                let size = self.kernel.unconditional_reply.take().expect("a reply");
                self.kernel.update(size, false);
                self.inode.end_unconditional(WRITER_TID);
            }
            Step::ResizeBegins => self.begin_resize(),
            Step::ClusterAppliesResize => {
                self.notify_before_own_change();
                self.cluster.value += 1;
                self.kernel.resize = Some(ResizeStage::Applied { size: self.cluster.value });
            }
            Step::MountRepliesToResize(size) => self.reply_to_resize(size),
            Step::ResizeProcessesReply(size) => self.process_resize(size),
            Step::RefresherProcessesReply => self.process_refresh(),
            Step::ThreadBegins(thread) => {
                self.kernel.threads[thread].least = self.cluster.value;
                self.ask(thread, self.setting.call == Call::AccessByPath);
            }
            Step::MountHandlesRequest(thread) => self.handle_request(thread)?,
            Step::ThreadProcessesReply(thread) => self.process_reply(thread),
        }
        Ok(self)
    }

    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    pub fn new_caller(&self, tid: u32) -> Caller {
        Caller { tid, arrived: self.inode.now }
    }

    pub fn caller(&self, thread: usize) -> Caller {
        Caller { tid: thread as u32 + 1, arrived: self.arrivals[thread].unwrap_or(self.inode.now) }
    }
}

/// The calling threads.
impl World {
    fn ask(&mut self, thread: usize, is_lookup: bool) {
        if self.kernel.is_cached && !is_lookup {
            return self.end_call(thread, self.kernel.copy);
        }
        self.kernel.acl = None;
        let least = self.kernel.threads[thread].least;
        self.kernel.threads[thread] = Thread { stage: Stage::Asked, least, is_lookup, is_overtaken: false };
        self.arrivals[thread] = Some(self.inode.now);
    }

    fn process_reply(&mut self, thread: usize) {
        let Thread { stage, is_lookup, is_overtaken, .. } = self.kernel.threads[thread];
        let Stage::Replied { value, may_cache } = stage else { panic!("the thread has no reply") };
        if !is_overtaken && self.kernel.resize.is_none() {
            self.kernel.update(value, may_cache);
        }
        if is_lookup {
            self.ask(thread, false);
        } else {
            self.end_call(thread, value);
        }
    }

    fn process_resize(&mut self, size: u8) {
        let sets_size = self.setting.resize == Some(Resize::Truncate);
        let size = if sets_size { size } else { size.max(self.kernel.copy) };
        self.kernel.update(size, false);
        self.kernel.resize = None;
    }

    /// `shown`: the value in the reply, or in the cached attributes.
    fn end_call(&mut self, thread: usize, shown: u8) {
        let used = match self.setting.call {
            Call::Stat => shown,
            Call::StatSize => self.kernel.size_for_stat(shown),
            Call::AccessByAcl => self.use_acl(),
            Call::Open if self.has(Rule::CheckAgain) && self.inode.has_new_permissions => self.cluster.value,
            _ => self.kernel.copy,
        };
        self.has_used_old_value = used < self.kernel.threads[thread].least;
        self.kernel.threads[thread] = Thread::default();
    }

    /// Returns the latest value at which the kernel's ACL was right.
    fn use_acl(&mut self) -> u8 {
        let current = self.cluster.value;
        let read = *self.kernel.acl.get_or_insert(current);
        if !has_acl(self.setting.call, read) {
            return current - current % 2;
        }
        if self.has(Rule::SteadyOnlyIfNoAclWasRead) {
            self.inode.begin_acl_read();
        }
        read
    }
}

/// The mount.
impl World {
    /// As `CachedAttributes::invalidate` for one object.
    fn hear_of_change(&mut self) {
        self.cluster.is_announced = true;
        let grant = self.inode.revoke_grant();
        if self.has(Rule::Notify) && (grant.is_some() || !self.has(Rule::NotifyOnlyIfGranted)) {
            self.kernel.invalidate();
        }
    }

    /// As `CachedAttributes::invalidate` for all objects.
    fn begin_lease(&mut self) {
        self.cluster.has_lease = true;
        let expired_grant = self.inode.revoke_grant();
        if expired_grant.is_some() && !self.has(Rule::NotifyOnlyWithinLease) {
            self.kernel.invalidate();
        }
    }

    fn learn(&mut self) -> Attributes {
        let found = attributes(self.setting.call, self.cluster.value);
        self.inode.note_attributes(&found);
        found
    }

    fn notify_before_own_change(&mut self) {
        if self.has(Rule::NotifyBeforeOwnChange) && self.inode.revoke_grant().is_some() && self.cluster.has_lease {
            self.kernel.invalidate();
        }
    }

    /// As `Call::begin_resize`.
    fn begin_resize(&mut self) {
        self.kernel.resize = Some(ResizeStage::Asked);
        if self.has(Rule::ExtendDuringResize) {
            self.inode.begin_resize();
        }
    }

    /// As `Call::prepare_truncation_reply`, or as `Call::prepare_change_reply` for an allocation.
    fn reply_to_resize(&mut self, size: u8) {
        let changed = attributes(self.setting.call, size);
        self.inode.note_attributes(&changed);
        if self.setting.resize == Some(Resize::Truncate) {
            self.inode.note_truncation(&changed, WRITER_TID);
        } else {
            self.inode.adjust_steadiness_to_write(changed.size);
            self.inode.note_invalidation(changed.size, self.new_caller(WRITER_TID));
        }
        if self.has(Rule::ExtendDuringResize) {
            self.inode.end_resize(WRITER_TID);
        }
        self.kernel.resize = Some(ResizeStage::Replied { size });
    }

    /// As `Call::write` or `Call::change_attributes`. The kernel takes an append to begin at the size in its copy.
    fn apply_own_change(&mut self) -> Result<(), MustWait> {
        self.notify_before_own_change();
        self.cluster.value += 1;
        let written = attributes(self.setting.call, self.cluster.value);
        if self.setting.call == Call::AccessByHandle {
            self.inode.note_own_setattr(&written, &AttributeChanges { uid: Some(written.uid), ..Default::default() });
            return self.reply_to_setattr();
        }
        let end = if self.setting.call == Call::SeekEnd { self.kernel.copy + 1 } else { 0 };
        self.inode.note_attributes(&written);
        self.inode.adjust_steadiness_to_write(end.into());
        self.inode.note_invalidation(end.into(), self.new_caller(WRITER_TID));
        self.kernel.write_reply = Some(end);
        Ok(())
    }

    fn wait_until(&self, time: Option<Instant>) -> Result<(), MustWait> {
        if time > Some(self.inode.now) { Err(MustWait) } else { Ok(()) }
    }

    /// As `Call::prepare_reply`.
    fn handle_request(&mut self, thread: usize) -> Result<(), MustWait> {
        // The refresher holds the lock of the inode.
        if self.kernel.refresh.is_some() {
            return Err(MustWait);
        }
        let caller = self.caller(thread);
        self.learn();
        if self.has(Rule::Refresh) && self.inode.may_seem_longer() {
            return self.begin_refresh(thread);
        }
        if self.has(Rule::AwaitUnconditional) && self.inode.would_lose_growth(caller) {
            return Err(MustWait);
        }
        let seeks = matches!(self.setting.call, Call::SeekEnd | Call::SeekBack);
        let purpose = if seeks { Purpose::SeekEnd } else { Purpose::Unknown };
        let update = self.inode.update_before_reply(caller, self.setting.is_open, purpose);
        if let Some(update) = update {
            self.wait_until(self.inode.replies.protected.until(caller))?;
            self.inode.note_update(update, caller);
        }
        let old_permissions = self.inode.accepted.permissions;
        let send_time = self.inode.note_reply(caller, update.is_some());
        let may_be_overtaken = self.inode.replies.outdated.until(caller).is_some();
        if may_be_overtaken && self.setting.closes == Some(Gap::OvertakenPermissions) {
            self.inode.accepted.permissions = old_permissions;
        }
        self.notify(update)?;
        if send_time > Some(self.inode.now) {
            self.kernel.threads[thread].stage = Stage::Delayed { value: self.cluster.value };
        } else {
            self.send_reply(thread, self.cluster.value);
        }
        Ok(())
    }

    fn pass_moment(&mut self) {
        self.inode.now += PROCESS_TIME;
        for (number, thread) in self.kernel.threads.into_iter().enumerate() {
            if let Stage::Delayed { value } = thread.stage {
                self.send_reply(number, value);
            }
        }
    }

    fn send_reply(&mut self, thread: usize, value: u8) {
        if !self.has(Rule::SettleOnlyUndisturbed) {
            self.inode.caching.settle_wait_began.get_or_insert(self.inode.now);
        }
        let drops_acls = !self.kernel.threads[thread].is_lookup;
        let replied = attributes(self.setting.call, value);
        let is_settled = self.inode.settle(&replied, drops_acls, self.caller(thread));
        if !self.has(Rule::SteadyOnlyIfSame) {
            self.inode.caching.steadiness = Steadiness::Steady;
        }
        let lacks_acl = !has_acl(self.setting.call, value) || !self.has(Rule::SteadyOnlyWithoutAcl);
        let is_steady = lacks_acl && self.inode.is_steady(&replied, self.caller(thread));
        let is_leased = self.cluster.has_lease && !self.cluster.is_announced && value == self.cluster.value;
        let may_cache = is_leased && (is_settled || is_steady || !self.has(Rule::GrantOnlyIfSettled));
        if may_cache {
            self.inode.record_grant(self.inode.now);
        }
        self.kernel.threads[thread].stage = Stage::Replied { value, may_cache };
        self.arrivals[thread] = None;
    }

    /// As `Call::send_update`.
    fn notify(&mut self, update: Option<Update>) -> Result<(), MustWait> {
        let Some(update) = update else { return Ok(()) };
        if update.drop_from.is_some() && self.has(Rule::DropPagesFirst) {
            self.kernel.page = None;
        }
        if update.drop_from.is_some() || update.discards {
            self.kernel.invalidate();
        }
        if update.awaits_readers && self.has(Rule::AwaitReaders) && self.kernel.held_page.is_some() {
            return Err(MustWait);
        }
        if let Some(size) = update.extend_to
            && matches!(self.setting.call, Call::SeekEnd | Call::StatSize)
            && self.has(Rule::Extend)
        {
            self.kernel.extend(size as u8);
        }
        Ok(())
    }

    /// As `Call::prepare_change_reply`, for a write that leaves the size as it is.
    fn reply_to_write(&mut self) -> Result<(), MustWait> {
        let caller = self.new_caller(WRITER_TID);
        if self.has(Rule::GiveWay) {
            self.wait_until(self.inode.replies.protected.until(caller))?;
        }
        self.learn();
        self.inode.note_invalidation(0, caller);
        self.kernel.write_reply = Some(0);
        Ok(())
    }

    /// As `Call::before_unconditional_reply`.
    fn reply_to_setattr(&mut self) -> Result<(), MustWait> {
        let found = self.learn();
        let update = self.inode.prepare_unconditional(&found, self.new_caller(WRITER_TID), true);
        self.notify(update)?;
        self.kernel.unconditional_reply = Some(self.cluster.value);
        Ok(())
    }

    /// As `Call::lower_size`.
    fn begin_refresh(&mut self, thread: usize) -> Result<(), MustWait> {
        let caller = self.caller(thread);
        self.wait_until(self.inode.replies.protected.until(caller))?;
        self.wait_until(self.inode.others_update_until(caller))?;
        self.inode.begin_refresh();
        self.kernel.refresh = Some(Refresh { thread, value: self.cluster.value, is_overtaken: false });
        Ok(())
    }

    /// As `Refresher::refresh`.
    fn process_refresh(&mut self) {
        let refresh = self.kernel.refresh.take().expect("a reply");
        if !refresh.is_overtaken {
            self.kernel.update(refresh.value, false);
        }
        if self.kernel.copy != refresh.value && self.has(Rule::CompareCopy) {
            self.kernel.refresh = Some(Refresh { is_overtaken: false, ..refresh });
        } else {
            self.inode.end_refresh(true, self.caller(refresh.thread));
        }
    }
}
