//! Creates the context of a request that has arrived: who has sent it, and how long it may take.

use super::shared::Adapter;
use crate::abi::wire;
use crate::operations::call::Call;
use crate::operations::permissions::NOBODY;
use crate::operations::waiting::FOREVER;
use fuser::Request;
use keelfs_base::proc;
use keelfs_fs::Credentials;
use std::time::{Duration, Instant};

/// How long a call of the service manager waits during an outage. A `stat` of the mount point still succeeds, because
/// it gets the last known attributes after three seconds.
const MANAGER_TIMEOUT: Duration = Duration::from_secs(4);

impl Adapter {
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

    /// A reply takes effect in the kernel's cache only when its thread runs again, and the kernel reports neither when
    /// nor with what result. The thread's next request is evidence of both.
    fn confirm_last_reply(&self, request: &Request) {
        // If the last reply has shown a directory in a new place, a request about that directory proves that the kernel
        // has moved it.
        self.mounted.kernel.directory_nodes().note_request(request.pid(), wire::node(request));

        // The cache time of a name begins when the thread processes the reply. An asynchronous request does not prove
        // that, because the thread may have sent it earlier.
        if let Some(names) = self.mounted.kernel.names()
            && !wire::may_be_asynchronous(request)
        {
            names.note_request(request.pid());
        }
    }

    /// With the option `hard`, calls have no limit. The exception is the service manager, which must remain able to
    /// start the node, and to shut down.
    fn timeout(&self, tid: u32) -> Duration {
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
