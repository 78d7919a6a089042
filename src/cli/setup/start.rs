//! Starts the node or the mount of this machine, now and at each boot.

use super::machine::Machine;
use crate::cli::args::TLS_OPTION;
use crate::cli::error::{CliResult, Context, Exit, ExitError};
use crate::cli::mount::points::{self, Found};
use crate::cli::remote::local::{NODES, SERVICE};
use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const FSTAB: &str = "/etc/fstab";
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// `false`: this machine has no such service.
pub async fn service(machine: &Machine, deadline: Instant) -> CliResult<bool> {
    if !has_systemd() || ![SERVICE, "/etc/systemd/system/keelfs.service"].iter().any(|unit| Path::new(unit).exists()) {
        return Ok(false);
    }
    let started = run(&["systemctl", "--quiet", "enable", "--now", "keelfs"], deadline).await;
    // A node that was down learns of its removal only now.
    machine.node()?.map_or(Ok(()), |own| own.check_member())?;
    started.map(|()| true)
}

/// Mount through `/etc/fstab`. A line that is there stays as it is.
pub async fn client(machine: &Machine, deadline: Instant) -> CliResult {
    let Some(mount) = &machine.mount else { return Ok(()) };
    let (mount, what) = (points::absolute(mount)?, || format!("cannot add the mount to {FSTAB}"));
    let (target, mut text) = (escaped(&mount.to_string_lossy()), Vec::new());
    let mut fstab = File::options().read(true).append(true).create(true).open(FSTAB).context(what)?;
    fstab.read_to_end(&mut text).context(what)?;
    let text = String::from_utf8_lossy(&text);
    let kind = text.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [source, at, kind, ..] if !source.starts_with('#') && Path::new(at) == Path::new(&target) => {
            Some((source, kind))
        }
        _ => None,
    });
    let nodes = fs::read_to_string(NODES).context(|| format!("cannot read {NODES}"))?;
    let shows_cluster = |source: &str| nodes.trim().split(',').any(|node| source.contains(node));
    match kind {
        Some((source, "keelfs" | "fuse.keelfs")) if shows_cluster(source) => {}
        Some((other, _)) => return Err(format!("it mounts {other} at {target}; remove that line")).context(what),
        None => {
            let first = format!("_netdev,nofail,{TLS_OPTION}{}", machine.keys.display());
            let options = escaped(&[&[first], &machine.options[..]].concat().join(","));
            let line = format!("\n{}:/ {target} fuse.keelfs {options} 0 0\n", nodes.trim());
            fstab.write_all(line.as_bytes()).and_then(|()| fstab.sync_all()).context(what)?;
        }
    }
    if points::found(&mount) == Found::Ours {
        return Ok(());
    }
    let mount = mount.to_string_lossy();
    if !has_systemd() {
        return run(&["mount", &mount], deadline).await;
    }
    // As a unit, the mount does not end with the session of its administrator.
    run(&["systemctl", "daemon-reload"], deadline).await?;
    run(&["systemctl", "start", &mount], deadline).await
}

/// A field of fstab(5).
fn escaped(text: &str) -> String {
    text.chars().map(|c| if c <= ' ' || c == '\\' { format!("\\{:03o}", u32::from(c)) } else { c.into() }).collect()
}

async fn run(words: &[&str], deadline: Instant) -> CliResult {
    let (line, advice) = (words.join(" "), "see `journalctl -t keelfs`, and repeat `keelfs setup`");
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
    Err(ExitError::new(Exit::NoMajority, format!("`{line}` has not ended in time: {advice}")))
}
