//! The files of a client: its list of nodes, and its line in `/etc/fstab`.

use super::machine::Machine;
use crate::cli::args::TLS_OPTION;
use crate::cli::error::{CliResult, Context};
use crate::cli::host::fstab::{FSTAB, Line};
use crate::cli::remote::Remote;
use crate::cli::remote::local::{Local, NODES};
use crate::durable;
use crate::net::NodeList;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const ANSWER_TIME: Duration = Duration::from_secs(10);

/// Remember today's members, if a node responds. Over the years, all the first ones may be replaced.
pub async fn refresh_nodes(machine: &Machine) -> CliResult {
    let remote = Remote::of_machine(&Local::of_package()?, Some(&machine.keys), ANSWER_TIME)?;
    let Ok(roster) = remote.roster().await else { return Ok(()) };
    let nodes: Vec<_> = roster.nodes.values().filter_map(|entry| entry.member.address.parse().ok()).collect();
    if nodes.is_empty() {
        return Ok(());
    }
    remember_nodes(&NodeList(nodes))
}

/// Lines of fstab that begin with the former list get the new one too.
pub fn remember_nodes(nodes: &NodeList) -> CliResult {
    if let (Ok(former), Ok(old)) = (fs::read_to_string(NODES), fs::read_to_string(FSTAB)) {
        let new = old.replace(&format!("\n{}:/", former.trim()), &format!("\n{nodes}:/"));
        if new != old {
            let what = || format!("cannot write {FSTAB}");
            let file = fs::canonicalize(FSTAB).context(what)?;
            durable::replace(&file, new.as_bytes(), file.metadata().context(what)?.mode()).context(what)?;
        }
    }
    durable::replace(Path::new(NODES), format!("{nodes}\n").as_bytes(), 0o644)
        .context(|| format!("cannot write {NODES}"))
}

/// A line for this mount point that is there stays as it is.
pub fn add_to_fstab(machine: &Machine, mount: &Path) -> CliResult {
    let what = || format!("cannot add the mount to {FSTAB}");
    let nodes = fs::read_to_string(NODES).context(|| format!("cannot read {NODES}"))?;
    let nodes = nodes.parse::<NodeList>().context(|| format!("cannot use {NODES}"))?;
    let mut fstab = File::options().read(true).append(true).create(true).open(FSTAB).context(what)?;
    let mut text = Vec::new();
    fstab.read_to_end(&mut text).context(what)?;
    if let Some(line) = String::from_utf8_lossy(&text).lines().filter_map(Line::parse).find(|line| line.target == mount)
    {
        let named = line.export().map(|export| export.nodes.0).unwrap_or_default();
        if line.is_keelfs() && named.iter().any(|node| nodes.0.contains(node)) {
            return Ok(());
        }
        return Err(format!("it mounts {} at {}; remove that line", line.source.display(), mount.display()))
            .context(what);
    }
    let mut options = vec![format!("_netdev,nofail,{TLS_OPTION}{}", machine.keys.display())];
    options.extend_from_slice(&machine.options);
    let line =
        format!("\n{nodes}:/ {} fuse.keelfs {} 0 0\n", escaped(&mount.to_string_lossy()), escaped(&options.join(",")));
    fstab.write_all(line.as_bytes()).context(what)?;
    fstab.sync_all().context(what)
}

/// A field of fstab(5).
fn escaped(text: &str) -> String {
    text.chars().map(|c| if c <= ' ' || c == '\\' { format!("\\{:03o}", u32::from(c)) } else { c.into() }).collect()
}
