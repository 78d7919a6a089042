//! The kernel's table of mounts in the namespace of this thread: `/proc/thread-self/mountinfo` (proc(5)).
//!
//! Reading it does not access the mounts, so it works even if one of them is dead.
//!
//! The parser of the crate procfs does not fit: it leaves the escapes in paths, and one path that is not UTF-8 makes it
//! refuse the whole table.

use super::namespace::Namespace;
use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

pub const FILE_SYSTEM_TYPE: &str = "fuse.keelfs";
/// The table lists only options that the kernel knows, so it cannot show `write-behind`. A mount with write-behind
/// therefore sets this option of the kernel as a mark. It has no other effect, because no read is that large.
pub(super) const WRITE_BEHIND_MARK: &str = "max_read=2147483647";

#[derive(Clone, Debug)]
pub struct MountInfo {
    pub id: u32,
    /// The id of the mount on which this one is mounted.
    pub parent: u32,
    /// The major and minor number of the mounted file system.
    pub device: (u32, u32),
    /// The directory that this mount shows, as a path from the root of the mounted file system.
    pub root: PathBuf,
    /// The mount point, as a path from the root directory of the process whose table this is.
    pub path: PathBuf,
    /// Separated by commas: `rw,nosuid,nodev,relatime`.
    pub flags: String,
    /// Whether the mount takes part in mount propagation, as a shared mount or a slave. Then mounts and unmounts in
    /// other namespaces can reach it.
    pub is_linked: bool,
    /// A mount below this one also appears below all others with the same number, in any namespace.
    pub peer_group: Option<u32>,
    pub fs_type: String,
    /// What is mounted, such as `keel1,keel2:/` for a line of fstab.
    pub source: String,
    /// Separated by commas: `rw,user_id=0,allow_other`.
    fs_options: String,
}

impl MountInfo {
    /// The table of this thread. Empty without `/proc`.
    pub fn own() -> Vec<MountInfo> {
        MountInfo::parse_all(&Namespace::read_proc("thread-self/mountinfo").unwrap_or_default())
    }

    /// The table of the process with this directory in `/proc`. Empty if it cannot be read.
    pub fn all_of(process: &Path) -> Vec<MountInfo> {
        MountInfo::parse_all(&std::fs::read(process.join("mountinfo")).unwrap_or_default())
    }

    pub fn parse_all(text: &[u8]) -> Vec<MountInfo> {
        text.split(|byte| *byte == b'\n').filter_map(MountInfo::parse).collect()
    }

    pub fn is_ours(&self) -> bool {
        self.fs_type == FILE_SYSTEM_TYPE
    }

    /// Whether the kernel lets this user into this FUSE mount.
    pub fn admits(&self, uid: u32) -> bool {
        self.has_fs_option("allow_other") || self.has_fs_option(&format!("user_id={uid}"))
    }

    pub fn has_fs_option(&self, option: &str) -> bool {
        self.fs_options.split(',').any(|own| own == option)
    }

    /// Parse a line such as `36 35 98:0 /root /mount/point rw,noatime master:1 - ext3 /dev/root rw`.
    fn parse(line: &[u8]) -> Option<MountInfo> {
        let text = String::from_utf8_lossy;
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let [id, parent, device, root, path, flags, ref rest @ ..] = fields[..] else { return None };
        // Optional tags come before the dash. The type, the source and the options of the file system follow it.
        let dash = rest.iter().position(|field| *field == b"-")?;
        let tags = &rest[..dash];
        let after_dash = &rest[dash + 1..];
        Some(MountInfo {
            id: text(id).parse().ok()?,
            parent: text(parent).parse().ok()?,
            device: parse_device(&text(device))?,
            root: unescape(root),
            path: unescape(path),
            flags: text(flags).into(),
            is_linked: tags.iter().any(|tag| tag.starts_with(b"shared:") || tag.starts_with(b"master:")),
            peer_group: tags.iter().find_map(|tag| text(tag.strip_prefix(b"shared:")?).parse().ok()),
            fs_type: text(after_dash.first()?).into(),
            source: text(after_dash.get(1)?).into(),
            fs_options: text(after_dash.last()?).into(),
        })
    }
}

/// A mount as `mount(8)` lists it, without its relations to other mounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    /// As `major:minor`.
    pub device: String,
    pub path: PathBuf,
    pub fs_type: String,
    /// The mount options, separated by commas: `rw,nosuid,nodev,relatime`. Of keelfs's own options, only `write-behind`
    /// is listed.
    pub options: String,
}

impl MountEntry {
    pub fn is_ours(&self) -> bool {
        self.fs_type == FILE_SYSTEM_TYPE
    }

    pub fn device_numbers(&self) -> Option<(u32, u32)> {
        parse_device(&self.device)
    }

    fn is_automount_point(&self) -> bool {
        self.fs_type == "autofs"
    }

    pub fn has(&self, option: &str) -> bool {
        self.options.split(',').any(|own| own == option)
    }
}

impl From<MountInfo> for MountEntry {
    fn from(mount: MountInfo) -> MountEntry {
        let (major, minor) = mount.device;
        let writes_behind = mount.is_ours() && mount.has_fs_option(WRITE_BEHIND_MARK);
        let mut options = mount.flags;
        if writes_behind {
            options.push_str(",write-behind");
        }
        MountEntry { device: format!("{major}:{minor}"), path: mount.path, fs_type: mount.fs_type, options }
    }
}

pub fn parse_device(text: &str) -> Option<(u32, u32)> {
    let (major, minor) = text.split_once(':')?;
    major.parse().ok().zip(minor.parse().ok())
}

/// The places in the file system with this device on which something else is mounted, as this `process` sees them. Each
/// is a path from the root of that file system: if it is mounted at `/srv`, a mount at `/srv/a/b` gives `/a/b`.
///
/// After `chroot`, the table may list a mount without its parent. To be safe, the result includes that mount point, but
/// only as its last name: `b`. If `device` is unknown, the result has only such names.
pub fn mount_points_in(device: Option<(u32, u32)>, process: &Path) -> Vec<PathBuf> {
    let mounts: HashMap<u32, MountInfo> =
        MountInfo::all_of(process).into_iter().map(|mount| (mount.id, mount)).collect();
    let points = mounts.values().filter_map(|mount| match mounts.get(&mount.parent) {
        Some(parent) if Some(parent.device) == device => {
            let within_parent = mount.path.strip_prefix(&parent.path).ok()?;
            Some(parent.root.join(within_parent))
        }
        Some(_) => None,
        None => mount.path.file_name().map(PathBuf::from),
    });
    points.collect()
}

/// As [`mount_points_in`], for all namespaces that this process can see.
pub fn all_mount_points_in(device: Option<(u32, u32)>) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir("/proc") else { return Vec::new() };
    let processes = entries.filter_map(Result::ok).map(|entry| entry.path());
    // Entries of `/proc` that are no processes lack this link.
    let with_namespace = |process: PathBuf| Some((process.join("ns/mnt").read_link().ok()?, process));
    let one_per_namespace: HashMap<PathBuf, PathBuf> = processes.filter_map(with_namespace).collect();
    one_per_namespace.values().flat_map(|process| mount_points_in(device, process)).collect()
}

/// The path in a field of the table, where spaces, tabs, newlines and backslashes are escaped in octal: `\040`.
pub fn unescape(field: &[u8]) -> PathBuf {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((&first, tail)) = rest.split_first() {
        let octal = tail.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        match octal.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(byte) if first == b'\\' => {
                bytes.push(byte);
                rest = &tail[3..];
            }
            _ => {
                bytes.push(first);
                rest = tail;
            }
        }
    }
    PathBuf::from(OsString::from_vec(bytes))
}

/// All mounts. Of several mounts at one path, the uppermost comes last. Empty without /proc.
pub fn mounts() -> Vec<MountEntry> {
    MountInfo::own().into_iter().map(MountEntry::from).collect()
}

pub fn mounts_of(process: &Path) -> Vec<MountEntry> {
    MountInfo::all_of(process).into_iter().map(MountEntry::from).collect()
}

/// The mount at exactly this path, which must be absolute and without symbolic links. The mount point of an automounter
/// does not count, because the real mount goes on top of it.
pub fn mounted_at(path: &Path) -> Option<MountEntry> {
    uppermost(&mounts(), path).filter(|entry| !entry.is_automount_point()).cloned()
}

/// Whether an automounter waits for a mount here. Then every process that opens the directory blocks until the mount
/// exists, including the one that mounts.
pub fn is_automounted(path: &Path) -> bool {
    uppermost(&mounts(), path).is_some_and(MountEntry::is_automount_point)
}

fn uppermost<'t>(table: &'t [MountEntry], path: &Path) -> Option<&'t MountEntry> {
    table.iter().rfind(|entry| entry.path == path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_optional_fields_and_escapes_are_parsed() {
        let read = |line: &str| MountInfo::parse(line.as_bytes()).map(MountEntry::from);
        let entry = |device: &str, path: &str, fs_type: &str, options: &str| {
            let [device, fs_type, options] = [device, fs_type, options].map(String::from);
            Some(MountEntry { device, path: path.into(), fs_type, options })
        };
        let with_fields = r"36 35 0:98 / /mnt/a\040b\134 rw,noatime shared:1 master:2 - fuse.keelfs n1 rw,user_id=0";
        assert_eq!(read(with_fields), entry("0:98", r"/mnt/a b\", FILE_SYSTEM_TYPE, "rw,noatime"));
        assert!(read(with_fields).is_some_and(|entry| entry.has("noatime") && !entry.has("atime")));
        assert_eq!(read("22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw"), entry("8:1", "/", "ext4", "rw,relatime"));
        assert_eq!(read("36 35"), None);
        assert!(mounted_at(Path::new("/proc")).is_some_and(|entry| entry.fs_type == "proc" && !entry.is_ours()));
    }
}
