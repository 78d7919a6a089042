//! Creates the context of a request that has arrived: who has sent it, and how long it may take.
//!
//! By default (`hard`), calls have no deadline, and so wait through an *outage*, during which the majority is lost.
//! With the mount option `soft`, a call waits for the cluster until the mount's `timeout`.
//!
//! A request usually also shows that its thread has processed the previous reply. The mount needs to know that to keep
//! the kernel's cache correct: a reply takes effect in that cache only when the thread that asked for it runs again,
//! and the kernel reports neither when nor with what result.

use super::shared::Adapter;
use crate::abi::wire;
use crate::operations::call::Call;
use crate::operations::permissions::NOBODY;
use crate::operations::waiting::FOREVER;
use fuser::Request;
use keelfs_base::proc;
use keelfs_fs::Credentials;
use std::time::{Duration, Instant};

/// How long a call of the service manager (systemd or init) waits during an outage. A `stat` of the mount point still
/// succeeds within this time, because after three seconds the mount answers it with the last known attributes.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(4);

impl Adapter {
    /// Record that a request has arrived, and create its context: the caller and the deadline.
    pub(super) fn call(&self, request: &Request) -> Call {
        self.confirm_last_reply(request);
        let arrived = Instant::now();
        Call {
            mounted: self.mounted.clone(),
            credentials: credentials(request),
            tid: request.pid(),
            arrived,
            deadline: arrived + self.timeout(request.pid()),
        }
    }

    /// Record what this request proves about the last reply to the same thread.
    fn confirm_last_reply(&self, request: &Request) {
        // The last reply may have shown a directory `d` in a new place, as after another mount has renamed `a/d` to
        // `b/d`. The kernel then tries to move `d` in its cache, which may fail. The move has succeeded if this request
        // is about `d`. `wire::node` says which inode the request is about.
        self.mounted.kernel.directory_nodes().note_request(request.pid(), wire::node(request));

        // If the last reply has let the kernel cache a name, the cache time began when the thread processed that reply.
        // A new request proves that this has happened. An asynchronous request, such as a read, proves nothing: the
        // thread may have sent it earlier, and have continued without waiting for it.
        // `names` is `None` if this mount lets the kernel cache no names.
        if let Some(names) = self.mounted.kernel.names()
            && !wire::may_be_asynchronous(request)
        {
            names.note_request(request.pid());
        }
    }

    /// How long a call of this thread waits for the cluster. With the option `hard`, there is no limit, except for the
    /// service manager, which must remain able to start the node, and to shut down. The manager has the ordinary
    /// timeout, or [`MANAGER_TIMEOUT`] if an outage is already known.
    fn timeout(&self, tid: u32) -> Duration {
        // Only a mount with `hard` keeps track of outages.
        let Some(outage) = &self.mounted.outage else { return self.mounted.options.timeout };
        if !proc::is_service_manager(tid) {
            return FOREVER;
        }
        if outage.is_on() { MANAGER_TIMEOUT } else { self.mounted.options.timeout }
    }
}

/// The caller's ids. They are missing only on mounts with mapped ids, which are not supported.
fn credentials(request: &Request) -> Credentials {
    Credentials { uid: request.uid().unwrap_or(NOBODY), gid: request.gid().unwrap_or(NOBODY) }
}
