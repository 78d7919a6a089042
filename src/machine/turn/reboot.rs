//! `keelfs reboot`: reboots this machine in its turn.
//!
//! `systemctl reboot` only orders the reboot. logind may then delay the shutdown, for example by 30 s while
//! unattended-upgrades finishes. Meanwhile the node looks ready, although nothing can keep it from stopping. So this
//! process keeps the turn until `systemd::shutdown` has opened its own intent.

use super::{Awaited, cluster, open_intents};
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::host::{manager, mounts};
use crate::process::interruption::Interruption;
use crate::process::programs::{self, ANSWER_TIMEOUT};
use keelfs_base::timing::{MAJORITY_TIMEOUT, MAJORITY_TIMEOUT_LONG};
use keelfs_monitor::intent::Intent;
use keelfs_net::NodeId;
use keelfs_node::DataDirectory;
use keelfs_proxy::Proxy;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How long logind may delay the shutdown. The default of its setting `InhibitDelayMaxSec` is 5 s.
const DELAY_MAX: Duration = Duration::from_secs(30 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `show_ordered` is called once the order is accepted, because the user's terminal may be gone before this function
/// returns.
pub async fn run(limit: Duration, show_step: &dyn Fn(&str), show_ordered: impl FnOnce()) -> ExitResult {
    if !manager::has_systemd() {
        return Err(ExitError::failed(
            "systemd does not run this machine: run `keelfs status --wait`, and then reboot",
        ));
    }
    // The shutdown ends the programs that use a mount. A working directory in a mount would count as such a use.
    std::env::set_current_dir("/").context(|| "cannot leave the working directory".into())?;
    let permission = super::wait(Awaited::Services, limit, show_step).await.map_err(|obstacle| {
        let why = format!("this machine has not got its turn, because {obstacle}. Nothing was changed");
        let advice = obstacle.advice("To reboot anyway, run `systemctl reboot`");
        ExitError::new(Exit::Unavailable, format!("{why}. {advice}"))
    })?;
    let announcement = Announcement::open().await;

    // Say this before the order, because the shutdown may close the user's connection at once.
    show_step("ordering the reboot");
    // The order cannot be taken back, so from here on neither Ctrl-C nor a logout may end the turn.
    let _interruption = Interruption::listen()?;
    // `output` itself fails if systemctl hangs. The order may have been accepted then, so the intents are left to
    // expire.
    let (_, refusal) = programs::output(Command::new("systemctl").arg("reboot"), ANSWER_TIMEOUT)?;
    // A shutdown that begins at once may kill systemctl, which then looks like a refusal.
    if let Some(refusal) = refusal
        && !has_shutdown_begun()
    {
        if let Some(announcement) = announcement {
            announcement.intent.close().await;
        }
        permission.release().await;
        return Err(refusal);
    }
    show_ordered();

    timeout(DELAY_MAX, wait_for_shutdown())
        .await
        .map_err(|_| ExitError::failed("the shutdown has not begun: see `systemd-inhibit --list`"))?;
    // Close the intents of this process only once the shutdown has its own.
    if let Some(announcement) = announcement
        && timeout(MAJORITY_TIMEOUT_LONG, announcement.wait_until_repeated()).await.is_ok()
    {
        announcement.intent.close().await;
        permission.release().await;
    }
    Ok(())
}

fn has_shutdown_begun() -> bool {
    manager::is_shutting_down().unwrap_or(false)
}

async fn wait_for_shutdown() {
    while !has_shutdown_begun() {
        sleep(POLL_INTERVAL).await;
    }
}

/// An early intent to shut down. The turn holds back only machines that ask for a turn. This intent also holds back
/// `keelfs status --wait`, in all releases.
struct Announcement {
    node: NodeId,
    intent: Proxy,
}

impl Announcement {
    /// `None`: the machine has no node, or reaches no majority.
    async fn open() -> Option<Announcement> {
        let identity = DataDirectory::read_identity(&mounts::data_of_node()).ok().filter(|own| !own.removed)?;
        let intent = cluster().ok()?.proxy(&Intent::Mounts(Some(identity.node)).purpose());
        intent.session(Instant::now() + MAJORITY_TIMEOUT).await.ok()?;
        Some(Announcement { node: identity.node, intent })
    }

    /// Waits until another session announces the shutdown of this node.
    async fn wait_until_repeated(&self) {
        while !Box::pin(self.is_repeated()).await.unwrap_or(false) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn is_repeated(&self) -> ExitResult<bool> {
        let intents = open_intents(&cluster()?).await?;
        let own = self.intent.live_session();
        Ok(intents.iter().any(|(session, intent)| *session != own && intent.node() == Some(self.node)))
    }
}
