//! The [`Adapter`] connects the FUSE library fuser to the mount. It negotiates with the kernel, and runs each request
//! in a task.
//!
//! fuser has a few threads, its *event loops*, which read the kernel's requests, and call a *handler*
//! ([`requests`](super::requests)) for each. While all event loops are blocked, `df` hangs, and no process can close a
//! file or end. So a handler must not panic, and must not wait for the cluster: it passes its work to [`Adapter::run`]
//! or a variant of it. These methods block the event loop only while [`FUSE_REQUESTS_MAX`] requests are in flight,
//! which bounds the mount's memory.
//!
//! Two mount options matter here:
//!
//! * With `hard`, calls have no deadline, and so wait through an *outage*, during which the majority is lost.
//! * With `notify`, a child of the mount, the *replay process*, repeats the changes of other mounts as system calls, so
//!   that the kernel raises inotify events. Its requests must change nothing.

use super::abi::polling::Polling;
use super::abi::start::start;
use super::abi::waiting::{self, Signal};
use super::abi::wire;
use super::activity::Begun;
use super::callers::signals;
use super::kernel_cache::notifier::PRUNES_SINCE;
use super::memory::MemoryLimit;
use super::mount::options::MountOptions;
use super::mount::table::{self, MountEntry};
use super::mounted::Mounted;
use super::operations::call::Call;
use super::operations::locks::LockRequest;
use super::operations::permissions::NOBODY;
use super::operations::waiting::FOREVER;
use super::operations::xattrs;
use super::replay::answers::Replayed;
use super::respond::Respond;
use fuser::{Errno, INodeNo, InitFlags, KernelConfig, ReplyDirectory, ReplyEmpty, Request, RequestId};
use keelfs_base::limits::{
    BODY_BYTES_MAX, FUSE_LOCK_WAITS_MAX, FUSE_READ_BYTES_MAX, FUSE_REQUEST_DATA_BYTES, FUSE_REQUESTS_MAX,
};
use keelfs_base::proc;
use keelfs_fs::{AclKind, Credentials};
use keelfs_proxy::Caller;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The capabilities that the mount requests from the kernel. Each is requested alone, because the kernel rejects a
/// whole set if it lacks one of them.
///
/// Absent on purpose:
///
/// * WRITEBACK_CACHE: every mount must see a write when it returns.
/// * DO_READDIRPLUS: with it, a listing also does the lookup of each name. But the mount lets the kernel cache a name
///   only after repeated lookups, so the kernel would look up each listed name again anyway.
/// * CACHE_SYMLINKS: links could be stale.
/// * ATOMIC_O_TRUNC: with it, the kernel would truncate as a part of `open`, and could write mapped pages back
///   meanwhile, so truncated bytes could return. Without it, the kernel sends a separate truncation, and holds the
///   pages back until that is done.
/// * SETXATTR_EXT: fuser 0.21 cannot parse the extended requests.
/// * ALLOW_IDMAP: requests would not contain the caller's ids, which permission checks need.
/// * ABORT_ERROR: fuser would report the normal end of the mount as an error.
const CAPABILITIES: [InitFlags; 10] = [
    // Without these two, the kernel of each machine grants locks by itself.
    InitFlags::FUSE_POSIX_LOCKS,
    InitFlags::FUSE_FLOCK_LOCKS,
    // For file handles, as in NFS exports and `open_by_handle_at(2)`.
    InitFlags::FUSE_EXPORT_SUPPORT,
    // Several lookups and listings in one directory may run at the same time.
    InitFlags::FUSE_PARALLEL_DIROPS,
    // The command that writes also clears the setuid and setgid bits.
    InitFlags::FUSE_HANDLE_KILLPRIV,
    // The kernel sends with each write and truncation whether the caller may keep these bits.
    InitFlags::FUSE_HANDLE_KILLPRIV_V2,
    InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP,
    // For mappings and sendfile, which use the page cache.
    InitFlags::FUSE_AUTO_INVAL_DATA,
    ACCESS_LISTS,
    // The kernel sends the mode and the umask separately. A directory's default ACL replaces the umask, so only the
    // command that creates an inode can tell whether the umask applies.
    InitFlags::FUSE_DONT_MASK,
];
/// With this capability, the kernel enforces ACLs.
const ACCESS_LISTS: InitFlags = InitFlags::FUSE_POSIX_ACL;
/// Without these, the kernels of two machines could grant the same lock.
const REQUIRED: InitFlags = InitFlags::FUSE_POSIX_LOCKS.union(InitFlags::FUSE_FLOCK_LOCKS);
/// Limit of background requests (asynchronous IO, write-back) that the kernel sends at a time.
const BACKGROUND_MAX: u16 = 128;
/// The size of a request without data, for the limit of requests in flight.
pub const NO_DATA: usize = 0;
/// The size of a listing in bytes, as it counts for the limit of requests in flight.
const LISTING_BYTES: usize = 32 << 10;
/// How long a call of the service manager (systemd or init) waits during an outage. A `stat` of the mount point still
/// succeeds within this time, because after three seconds the mount answers it with the last known attributes.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(4);

/// The mount as fuser sees it. [`requests`](super::requests) implements fuser's trait `Filesystem` for this type.
pub struct Adapter {
    pub mounted: Arc<Mounted>,
    /// The mount point, if the adapter may have to [refuse changes itself](Adapter::is_read_only).
    read_only_at: Option<PathBuf>,
    /// Decides whether an event loop polls for its next request instead of sleeping.
    pub polling: Polling,
    /// The limit on the memory of the whole process. `None`: the process does more than serve this mount.
    pub memory_limit: Option<MemoryLimit>,
    write_bytes_max: u32,
    /// ACLs are supported only if the kernel enforces them.
    supports_acls: bool,
    /// The permits for requests in flight. A request with much data takes several.
    in_flight: Arc<Semaphore>,
    /// One permit for each byte that reads may be fetching.
    read_bytes: Arc<Semaphore>,
    /// The requests that wait for a lock, each with the signal that interrupts it.
    pub lock_waits: Arc<Mutex<HashMap<RequestId, Arc<Signal>>>>,
}

impl Adapter {
    pub fn new(mounted: Arc<Mounted>, point: &Path, options: &MountOptions, polling: Polling) -> Adapter {
        Adapter {
            mounted,
            read_only_at: (options.read_only && options.notify).then(|| point.into()),
            polling,
            memory_limit: None,
            write_bytes_max: options.write_bytes_max,
            supports_acls: false,
            in_flight: Arc::new(Semaphore::new(FUSE_REQUESTS_MAX)),
            read_bytes: Arc::new(Semaphore::new(FUSE_READ_BYTES_MAX)),
            lock_waits: Arc::default(),
        }
    }

    /// Negotiate capabilities and limits with the kernel.
    pub fn negotiate(&mut self, config: &mut KernelConfig) -> std::io::Result<()> {
        for capability in CAPABILITIES {
            if config.add_capabilities(capability).is_err() {
                tracing::info!("the kernel does not support {capability:?}");
            }
        }
        if !config.capabilities().contains(REQUIRED) {
            tracing::error!("this kernel does not pass locks to FUSE file systems: upgrade to Linux 3.1 or later");
            return Err(std::io::Error::from_raw_os_error(libc::EPROTONOSUPPORT));
        }

        // Since Linux 6.18, the mount can ask the kernel to forget unused inodes.
        if config.kernel_abi() >= PRUNES_SINCE {
            self.mounted.files.handles().set_forgets_on_request();
        }
        // Before Linux 6.6, a file that is open for direct IO cannot have a shared mapping, which SQLite needs.
        if !config.capabilities().contains(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP) {
            self.mounted.locks.indexes().set_maps_only_cached_files();
        }
        self.supports_acls = config.capabilities().contains(ACCESS_LISTS);
        if !self.supports_acls {
            tracing::warn!(
                "this kernel does not enforce ACLs, so this mount ignores those that other mounts set: upgrade to \
                 Linux 4.9 or later"
            );
        }

        // If a value is too large, the error contains the largest possible one.
        if let Err(largest) = config.set_max_write(self.write_bytes_max) {
            let _ = config.set_max_write(largest);
        }
        if let Err(largest) = config.set_max_readahead(BODY_BYTES_MAX as u32) {
            let _ = config.set_max_readahead(largest);
        }
        let _ = config.set_max_background(BACKGROUND_MAX);
        Ok(())
    }

    /// Whether extended attributes of this name are supported.
    pub fn supports(&self, name: &OsStr) -> bool {
        match AclKind::named(name.as_bytes()) {
            Some(_) => self.supports_acls,
            None => xattrs::is_supported(name),
        }
    }

    /// Record that a request has arrived, and create its context: the caller and the deadline.
    fn call(&self, request: &Request) -> Call {
        // The kernel does not report what has become of a reply. The mount infers that from the thread's next request.
        //
        // If the last reply has shown a directory in a new parent, the kernel has tried to move the directory in its
        // cache. The move has succeeded if this request is about that directory (`wire::node` is its FUSE node id).
        self.mounted.kernel.directory_nodes().note_request(request.pid(), wire::node(request));
        // If the last reply has let the kernel cache a name, the cache time began when the thread processed that reply.
        // A new request proves that this has happened. An asynchronous request, such as a read, proves nothing: the
        // thread may have sent it earlier, and have continued without waiting for it.
        if let Some(names) = self.mounted.kernel.names()
            && !wire::may_be_asynchronous(request)
        {
            names.note_request(request.pid());
        }
        let arrived = Instant::now();
        Call {
            mounted: self.mounted.clone(),
            credentials: credentials(request),
            tid: request.pid(),
            arrived,
            deadline: arrived + self.timeout(request.pid()),
        }
    }

    /// How long a call of this thread waits for the cluster. With the option `hard`, there is no limit. The service
    /// manager is an exception: it must remain able to start the node, and to shut down.
    fn timeout(&self, tid: u32) -> Duration {
        // Only a mount with `hard` keeps track of outages.
        let Some(outage) = &self.mounted.outage else { return self.mounted.options.timeout };
        if !proc::is_service_manager(tid) {
            return FOREVER;
        }
        if outage.is_on() { MANAGER_TIMEOUT } else { self.mounted.options.timeout }
    }

    /// A future that waits until a read of this many bytes fits into the limit on all bytes that reads are fetching.
    /// The task of the read awaits it, and holds the permit until the read is done.
    pub fn turn_to_read(&self, bytes: u32) -> impl Future<Output = Result<OwnedSemaphorePermit, Errno>> + use<> {
        // A small read counts as larger than it is: each read costs some memory, and may fetch more than its range.
        let counted = bytes.clamp(FUSE_REQUEST_DATA_BYTES as u32, BODY_BYTES_MAX as u32);
        let acquired = self.read_bytes.clone().acquire_many_owned(counted);
        async { acquired.await.map_err(|_| Errno::EIO) }
    }

    /// Block the event loop until a request with this amount of data fits into the limit of requests in flight. Fails
    /// at the deadline of the request, or if its caller is killed.
    fn admit(&self, call: &Call, data_bytes: usize) -> Result<OwnedSemaphorePermit, Errno> {
        let permits = 1 + (data_bytes.min(BODY_BYTES_MAX) / FUSE_REQUEST_DATA_BYTES) as u32;
        if let Ok(permit) = self.in_flight.clone().try_acquire_many_owned(permits) {
            return Ok(permit);
        }
        let acquired = async { self.in_flight.clone().acquire_many_owned(permits).await.map_err(|_| Errno::EIO) };
        self.mounted.runtime.block_on(waiting::bounded(call.tid, call.deadline, acquired))
    }

    /// Whether the request comes from the [replay process](super::replay).
    pub fn is_replay(&self, request: &Request) -> bool {
        self.mounted.replay.is_replay(request.pid())
    }

    /// Run `work` in a task, and reply with its result. `data_bytes`: the size of the request's data, which counts for
    /// the limit of requests in flight. A request of the replay process is refused.
    pub fn run<R, W>(&self, request: &Request, data_bytes: usize, reply: R, work: impl FnOnce(Call) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        if self.is_replay(request) {
            return reply.respond(Err(Errno::EPERM), &self.mounted);
        }
        self.run_any(request, data_bytes, reply, work);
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

    /// Whether the adapter must refuse changes itself.
    ///
    /// On a mount with `ro`, the kernel usually refuses them. But with `notify`, the file system behind the mount stays
    /// writable for the replay process, so a program could make changes through a writable bind mount. The adapter
    /// refuses those, unless the original mount has been remounted as `rw`.
    pub fn is_read_only(&self) -> bool {
        let Some(point) = &self.read_only_at else { return false };
        let is_own = |entry: &MountEntry| entry.path == *point && entry.device_numbers() == self.mounted.device;
        let is_remounted = table::mounts().into_iter().find(is_own).is_some_and(|entry| entry.has("rw"));
        !is_remounted
    }

    /// As [`Adapter::run`], for the requests that the replay process may make.
    pub fn run_replayed<R, W>(&self, request: &Request, reply: R, work: impl FnOnce(Replayed) -> W)
    where
        R: Respond,
        W: Future<Output = Result<R::With, Errno>> + Send + 'static,
    {
        self.run_any(request, NO_DATA, reply, |call| work(Replayed::new(call)));
    }

    /// The part of [`Adapter::run`] that is the same for every caller, including the replay process.
    fn run_any<R, W>(&self, request: &Request, data_bytes: usize, reply: R, work: impl FnOnce(Call) -> W)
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
        let caller = Caller { thread: tid, arrived: call.arrived, is_killed: signals::is_killed };
        // If the reply lets the kernel cache a name, the mount's record of that name can expire only after the reply
        // was sent. Dropping this guard records the sending, even after a panic.
        let sending = mounted.kernel.names().map(|names| names.sending(call.caller()));
        // `waits_for` tells the proxy for which caller the work runs. The work is boxed, because each future that wraps
        // it would otherwise hold a copy.
        let work = caller.waits_for(Box::pin(work(call)));
        self.start(request, async move {
            let outcome = waiting::bounded(tid, deadline, mounted.watch_for_outage(work)).await;
            mounted.activity.end(begun, &outcome);
            reply.respond(outcome, &mounted);
            drop(sending);
            drop(permit);
        });
    }

    /// Run a task on this event loop until it first has to wait, and leave the rest of it to the runtime. Then check
    /// the memory of the process. If the kernel's next request is expected soon, the event loop may also poll for that
    /// request instead of going to sleep.
    fn start(&self, request: &Request, task: impl Future<Output = ()> + Send + 'static) {
        let is_answered = start(&self.mounted.runtime, Box::pin(task));
        if let Some(memory_limit) = &self.memory_limit {
            memory_limit.enforce(&self.mounted);
        }
        self.polling.after_request(request.pid(), is_answered);
    }

    /// As [`Adapter::run`], for dirty pages of a mapping that the kernel writes back. The program that has changed the
    /// pages has continued and cannot retry, so there is no practical deadline. These requests do not count for the
    /// limit of requests in flight; the kernel sends at most [`BACKGROUND_MAX`] of them at a time.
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

    /// As [`Adapter::run`], for a listing, whose task fills the reply entry by entry. This does not test for the replay
    /// process: a listing needs an open directory, and `opendir` is refused to that process.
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

    /// As [`Adapter::run`], for a request to lock or unlock.
    pub fn lock(&self, request: &Request, lock: LockRequest, reply: ReplyEmpty) {
        if !lock.wait {
            // Nothing interrupts a request that does not wait, so its signal is never set.
            return self.run(request, NO_DATA, reply, |call| async move { call.lock(lock, &Signal::new()).await });
        }

        // A wait for a lock may last long, so such waits have their own limit. If they counted as requests in flight,
        // they could use up that limit, and block the unlock that would end them.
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
            // After a signal, the work normally ends by itself, and is abandoned only if the caller was killed. The
            // mount cannot see that for a caller in another pid namespace, and abandons the work of such a caller when
            // the timeout has passed since the signal. Without a signal, the timeout has no effect.
            let outcome = waiting::until_signal(call.tid, &signal, mounted.options.timeout, locked).await;
            waits.lock().remove(&id);
            mounted.activity.end(begun, &outcome);
            reply.respond(outcome, &mounted);
        });
    }
}

/// The caller's ids. They are missing only on mounts with mapped ids, which are not supported.
fn credentials(request: &Request) -> Credentials {
    Credentials { uid: request.uid().unwrap_or(NOBODY), gid: request.gid().unwrap_or(NOBODY) }
}
