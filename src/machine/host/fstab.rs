//! The lines of `/etc/fstab` that show the tree: mounts of keelfs, and bind mounts of their directories.

use super::export::Export;
use crate::settings;
use crate::settings::local::NODES;
use keelfs_fuse::table::unescape;
use keelfs_net::NodeList;
use std::path::PathBuf;

pub(crate) const FSTAB: &str = "/etc/fstab";
/// A line with the type `fuse` names keelfs by this prefix of its source, as in `keelfs#keel1:/`.
pub const TYPE_PREFIX: &str = "keelfs#";

/// The fields are unescaped.
#[derive(Clone, Debug)]
pub struct FstabLine {
    pub source: PathBuf,
    pub target: PathBuf,
    fs_type: String,
    pub options: String,
}

impl FstabLine {
    /// `None`: the line is a comment, or is malformed.
    pub fn parse(text: &str) -> Option<FstabLine> {
        if text.trim_start().starts_with('#') {
            return None;
        }
        let mut fields = text.split_whitespace().map(|field| unescape(field.as_bytes()));
        Some(FstabLine {
            source: fields.next()?,
            target: fields.next()?,
            fs_type: fields.next()?.to_str()?.into(),
            options: fields.next().unwrap_or_default().to_str()?.into(),
        })
    }

    pub fn has(&self, name: &str) -> bool {
        self.options.split(',').any(|option| option.split('=').next() == Some(name))
    }

    pub fn is_bind(&self) -> bool {
        self.has("bind") || self.has("rbind")
    }

    pub fn export(&self) -> Result<Export, String> {
        self.source.to_string_lossy().trim_start_matches(TYPE_PREFIX).parse()
    }

    pub fn names_any(&self, nodes: &NodeList) -> bool {
        let named = self.export().map(|export| export.nodes.0).unwrap_or_default();
        self.is_keelfs() && named.iter().any(|node| nodes.0.contains(node))
    }

    pub fn is_keelfs(&self) -> bool {
        matches!(&*self.fs_type, "keelfs" | "fuse.keelfs") || self.source.to_string_lossy().starts_with(TYPE_PREFIX)
    }
}

/// The bind mounts come last. The paths in the lines are not accessed, because a mount there may be dead or wait for
/// its cluster.
pub fn lines() -> Vec<FstabLine> {
    let text = std::fs::read(FSTAB).unwrap_or_default();
    let mount_of_node = settings::path_of_package("mount");
    select(&String::from_utf8_lossy(&text), mount_of_node)
}

/// The lines that mount the cluster of which `keelfs setup` has made this machine a client.
pub(crate) fn lines_of_client() -> Vec<FstabLine> {
    let Some(nodes) = nodes_of_client() else { return Vec::new() };
    lines().into_iter().filter(|line| line.names_any(&nodes)).collect()
}

/// `None`: this machine is not a client.
pub(crate) fn nodes_of_client() -> Option<NodeList> {
    std::fs::read_to_string(NODES).ok()?.trim().parse().ok()
}

/// The node needs no line in fstab for its mount, but bind mounts in fstab may have their source there.
fn select(text: &str, mount_of_node: Option<PathBuf>) -> Vec<FstabLine> {
    let (mut binds, mut mounts): (Vec<_>, Vec<_>) =
        text.lines().filter_map(FstabLine::parse).partition(FstabLine::is_bind);
    mounts.retain(FstabLine::is_keelfs);
    let points: Vec<_> = mounts.iter().map(|mount| &mount.target).chain(&mount_of_node).collect();
    binds.retain(|bind| points.iter().any(|point| bind.source.starts_with(point)));
    [mounts, binds].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_show_the_tree_are_selected() {
        let text = r"
            /dev/sda1 / ext4 defaults 0 1
            /srv/my\040www/logs /logs none bind,_netdev 0 0
            keel1:/ /srv/my\040www fuse.keelfs _netdev 0 0
            #keel1:/ /old fuse.keelfs _netdev 0 0
            /srv/shared/app /app none rbind
            /srv/shared2 /other none bind";
        let targets: Vec<_> = select(text, Some("/srv/shared".into())).into_iter().map(|line| line.target).collect();
        assert_eq!(targets, ["/srv/my www", "/logs", "/app"].map(PathBuf::from));
    }
}
