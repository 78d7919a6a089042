//! Starts the node or the mount of this machine, now and at each boot.

use super::client::add_to_fstab;
use super::machine::Machine;
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::host::manager;
use crate::mount::points::{self, Found};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns `false` if this machine has no service for the node.
pub async fn service(machine: &Machine, deadline: Instant) -> ExitResult<bool> {
    if !manager::has_node_unit() {
        return Ok(false);
    }
    // `enable` also has systemd run keelfs's generator again, which orders other units after the node.
    let started = run(&["systemctl", "--quiet", "enable", "--now", "keelfs"], deadline).await;
    // The start may have failed because the node was removed while it was down. The error of `machine.node()` then
    // helps more than that of systemctl, so it goes first.
    machine.node()?;
    started?;
    Ok(true)
}

pub async fn client(machine: &Machine, deadline: Instant) -> ExitResult {
    let Some(mount) = &machine.mount else { return Ok(()) };
    let mount = points::absolute(mount)?;
    add_to_fstab(machine, &mount)?;
    if manager::has_systemd() {
        manager::reload()?;
    }
    if points::found(&mount) == Found::Ours {
        return Ok(());
    }
    if manager::has_systemd() {
        // Mount through systemd, so that the mount's process does not end with the administrator's login. systemctl
        // takes the path for the name of its mount unit.
        run(&["systemctl", "start", &mount.to_string_lossy()], deadline).await
    } else {
        run(&["mount", &mount.to_string_lossy()], deadline).await
    }
}

/// The program's own error messages go to our standard error.
async fn run(words: &[&str], deadline: Instant) -> ExitResult {
    let line = words.join(" ");
    let advice = "see `journalctl -t keelfs`, and repeat `keelfs setup`";
    let what = || format!("cannot run `{line}`");
    let mut child =
        Command::new(words[0]).args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::null()).spawn().context(what)?;
    while Instant::now() < deadline {
        match child.try_wait().context(what)? {
            Some(status) if status.success() => return Ok(()),
            Some(_) => return Err(ExitError::failed(format!("`{line}` has failed: {advice}"))),
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
    let _ = child.kill().and_then(|()| child.wait());
    Err(ExitError::new(Exit::Unavailable, format!("`{line}` has not ended in time: {advice}")))
}
