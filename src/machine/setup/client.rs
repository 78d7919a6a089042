//! The files that `keelfs setup` writes on a client: the list of nodes in [`NODES`], and a line in `/etc/fstab`.
//!
//! A client has no node that would mount for it. So `keelfs setup` adds a line such as this one:
//!
//! ```text
//! keel1:7700,keel2:7700:/ /srv/shared fuse.keelfs _netdev,nofail,tls=/etc/keelfs/keys 0 0
//! ```
//!
//! A later setup updates the nodes or adds options. The administrator may have edited the line meanwhile, so an edit
//! changes only that part, and keeps all other bytes.

use super::machine::Machine;
use super::options;
use crate::error::{Context, ExitResult};
use crate::host::export::TLS_OPTION;
use crate::host::fstab::{self, FSTAB, FstabLine, TYPE_PREFIX};
use crate::settings::local::NODES;
use keelfs_base::durable;
use keelfs_net::NodeList;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

const ANSWER_TIME: Duration = Duration::from_secs(10);
const SOURCE_FIELD: usize = 0;
const OPTIONS_FIELD: usize = 3;

/// Over the years, every node that the client knew at its first setup may be replaced.
pub async fn refresh_nodes(machine: &Machine) -> ExitResult {
    let remote = machine.remote(ANSWER_TIME)?;
    let Ok(roster) = remote.roster().await else { return Ok(()) };
    let nodes: Vec<_> = roster.nodes.values().filter_map(|entry| entry.member.address.parse().ok()).collect();
    if nodes.is_empty() {
        return Ok(());
    }
    remember_nodes(&NodeList(nodes))
}

/// A line of fstab has no id of its cluster, so this client's lines are recognised by the nodes that they name. A line
/// may still name former nodes, or may have been changed to the new ones already. So a node of either list counts.
pub fn remember_nodes(nodes: &NodeList) -> ExitResult {
    if let Some(former) = fstab::nodes_of_client() {
        let former_and_new = NodeList([&former.0[..], &nodes.0[..]].concat());
        edit_fstab(&former_and_new, |text| with_nodes(text, nodes))?;
    }
    durable::replace(Path::new(NODES), format!("{nodes}\n").as_bytes(), 0o644)
        .context(|| format!("cannot write {NODES}"))
}

/// Returns whether a line of fstab lacked some of these options.
pub fn add_options(wanted: &[String]) -> ExitResult<bool> {
    let Some(nodes) = fstab::nodes_of_client() else { return Ok(false) };
    edit_fstab(&nodes, |text| with_options(text, wanted))
}

/// `edit` returns the new text of a line, or `None` to keep it. Returns whether the file has changed.
fn edit_fstab(nodes: &NodeList, edit: impl Fn(&str) -> Option<String>) -> ExitResult<bool> {
    let what = || format!("cannot change {FSTAB}");
    if !Path::new(FSTAB).exists() {
        return Ok(false);
    }
    // fstab may be a symlink.
    let file = fs::canonicalize(FSTAB).context(what)?;
    let old = fs::read(&file).context(what)?;

    let is_selected = |text: &&str| FstabLine::parse(text).is_some_and(|line| line.names_any(nodes));
    let mut new = Vec::new();
    for bytes in old.split_inclusive(|byte| *byte == b'\n') {
        let edited = str::from_utf8(bytes).ok().filter(is_selected).and_then(&edit);
        new.extend_from_slice(edited.as_ref().map_or(bytes, String::as_bytes));
    }
    if new == old {
        return Ok(false);
    }
    durable::replace(&file, &new, file.metadata().context(what)?.mode()).context(what)?;
    Ok(true)
}

/// `None`: the line names exactly these nodes, in whatever order and spelling.
fn with_nodes(text: &str, nodes: &NodeList) -> Option<String> {
    let nodes_in_line = FstabLine::parse(text)?.export().ok()?.nodes.0;
    if nodes_in_line.len() == nodes.0.len() && nodes.0.iter().all(|node| nodes_in_line.contains(node)) {
        return None;
    }

    // The source is `[keelfs#]LIST[:/DIR]`. Replace only the list.
    let source = text.split_whitespace().next()?.trim_start_matches(TYPE_PREFIX);
    let list = source.split_once(":/").map_or(source, |(list, _)| list);
    let start = end_of_field(text, SOURCE_FIELD)? - source.len();
    Some(format!("{}{nodes}{}", &text[..start], &text[start + list.len()..]))
}

fn with_options(text: &str, wanted: &[String]) -> Option<String> {
    let missing = options::addable(&keelfs_fuse::split(&FstabLine::parse(text)?.options), wanted);
    if missing.is_empty() {
        return None;
    }

    // A line may end before the field of the options.
    let (end, separator) = match end_of_field(text, OPTIONS_FIELD) {
        Some(end) => (end, ','),
        None => (text.trim_end().len(), ' '),
    };
    Some(format!("{}{separator}{}{}", &text[..end], missing.join(","), &text[end..]))
}

fn end_of_field(text: &str, number: usize) -> Option<usize> {
    let field = text.split_whitespace().nth(number)?;
    Some(field.as_ptr().addr() - text.as_ptr().addr() + field.len())
}

pub fn add_to_fstab(machine: &Machine, mount: &Path) -> ExitResult {
    let what = || format!("cannot add the mount to {FSTAB}");
    let nodes = fs::read_to_string(NODES).context(|| format!("cannot read {NODES}"))?;
    let nodes = nodes.parse::<NodeList>().context(|| format!("cannot use {NODES}"))?;
    let mut fstab = File::options().read(true).append(true).create(true).open(FSTAB).context(what)?;
    let mut bytes = Vec::new();
    fstab.read_to_end(&mut bytes).context(what)?;

    let text = String::from_utf8_lossy(&bytes);
    if let Some(line) = text.lines().filter_map(FstabLine::parse).find(|line| line.target == mount) {
        if line.names_any(&nodes) {
            return Ok(());
        }
        return Err(format!("it mounts {} at {}; remove that line", line.source.display(), mount.display()))
            .context(what);
    }

    let mut options = vec![format!("_netdev,nofail,{TLS_OPTION}{}", machine.keys.display())];
    options.extend_from_slice(&machine.options);
    // The text begins with a newline, in case the last line of the file lacks one.
    let line =
        format!("\n{nodes}:/ {} fuse.keelfs {} 0 0\n", escaped(&mount.to_string_lossy()), escaped(&options.join(",")));
    fstab.write_all(line.as_bytes()).context(what)?;
    fstab.sync_all().context(what)
}

fn escaped(text: &str) -> String {
    let escape = |character: char| {
        if character <= ' ' || character == '\\' { format!("\\{:03o}", u32::from(character)) } else { character.into() }
    };
    text.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_the_rest_of_its_line() {
        let nodes: NodeList = "b,c".parse().unwrap();
        let renamed = |text| with_nodes(text, &nodes);
        assert_eq!(renamed(" a,b:/w\\040w\t/a keelfs ro\n").unwrap(), " b:7700,c:7700:/w\\040w\t/a keelfs ro\n");
        assert_eq!(renamed("keelfs#b /a fuse ro").unwrap(), "keelfs#b:7700,c:7700 /a fuse ro");
        assert_eq!(renamed("c,b:7700:/ /a keelfs ro"), None);
        let wanted = keelfs_fuse::split("write-behind,hard,restart");
        let extended = with_options("a:/ /a  keelfs  write-behind,soft  0 0\n", &wanted).unwrap();
        assert_eq!(extended, "a:/ /a  keelfs  write-behind,soft,restart  0 0\n");
        assert_eq!(with_options(&extended, &wanted), None);
        assert_eq!(with_options("a:/ /a keelfs\n", &wanted).unwrap(), "a:/ /a keelfs write-behind,hard,restart\n");
    }
}
