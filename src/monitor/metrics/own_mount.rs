//! Whether the mount beside the node works. A mount that cannot start has no metrics of its own.

use super::text::Writer;
use std::fmt::Result;
use std::sync::OnceLock;

type Check = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// The mount is a child of the process, and the node knows nothing of it.
static CHECK: OnceLock<Check> = OnceLock::new();

/// `failure` says why the mount does not work now, and must not wait for the mount.
pub fn report_own_mount(failure: impl Fn() -> Option<String> + Send + Sync + 'static) {
    CHECK.get_or_init(|| Box::new(failure));
}

pub fn write(writer: &mut Writer) -> Result {
    let failure = CHECK.get().and_then(|check| check());
    writer.fault("keelfs_mount_down", "1 while the mount beside this node does not work", failure)
}
