//! Tells other machines which services of this machine do not run, so that they do not reboot meanwhile.
//!
//! The check starts programs, and waits for systemd. So it is no metric, which monitoring would ask for all the time.

use keelfs_protocol::TryError;
use std::sync::OnceLock;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// Returns the names of the units, or why they are unknown. May block.
type Check = fn() -> Result<Vec<String>, String>;

/// The units belong to the machine, and not to one node.
static CHECK: OnceLock<Check> = OnceLock::new();
/// Locked during a check, so that a systemd that hangs occupies only one thread.
static CHECKING: Mutex<()> = Mutex::const_new(());

/// Sets the function that answers `GetUnitsDown`. Call this before the node serves: without it, no unit is down.
pub fn report_units_down(check: Check) {
    CHECK.get_or_init(|| check);
}

pub(super) async fn units_down() -> Result<Vec<String>, TryError> {
    let Some(check) = CHECK.get() else { return Ok(Vec::new()) };
    let one_at_a_time = CHECKING.lock().await;
    let checked = spawn_blocking(move || {
        // The thread holds the lock, because it continues even if the request is cancelled.
        let _one_at_a_time = one_at_a_time;
        check()
    });
    let units = checked.await.map_err(|why| TryError::Stopped { why: why.to_string() })?;
    units.map_err(|why| TryError::Unreadable { why })
}
