//! The kernel's table of mounts in the namespace of this thread: `/proc/thread-self/mountinfo` (proc(5)).
//!
//! Reading it does not access the mounts, so it works even if one of them is dead.

use std::collections::HashMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

/// The file system type of keelfs mounts.
pub const FILE_SYSTEM_TYPE: &str = "fuse.keelfs";
/// Marks a mount with `write-behind`, because the kernel lists only its own options. No read is that large.
pub(super) const WRITE_BEHIND_MARK: &str = "max_read=2147483647";

/// One line of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    /// The device number of the mounted file system, as `major:minor`.
    pub device: String,
    pub path: PathBuf,
    pub fs_type: String,
    /// The mount options, separated by commas: `rw,nosuid,nodev,relatime`. Of those of keelfs, only `write-behind`.
    pub options: String,
}

impl MountEntry {
    pub fn is_ours(&self) -> bool {
        self.fs_type == FILE_SYSTEM_TYPE
    }

    /// The major and minor device number.
    pub fn device_numbers(&self) -> Option<(u32, u32)> {
        let (major, minor) = self.device.split_once(':')?;
        major.parse().ok().zip(minor.parse().ok())
    }

    /// The mount point of an automounter, at which the real mount appears on first access.
    fn is_automount_point(&self) -> bool {
        self.fs_type == "autofs"
    }

    pub fn has(&self, option: &str) -> bool {
        self.options.split(',').any(|own| own == option)
    }

    /// `36 35 98:0 /root /mount/point rw,noatime master:1 - ext3 /dev/root rw`
    fn parse(line: &[u8]) -> Option<MountEntry> {
        let mut fields = line.split(|byte| *byte == b' ');
        let device = fields.nth(2)?;
        let path = unescape(fields.nth(1)?);
        let options = fields.next()?;
        fields.find(|field| *field == b"-")?;
        let fs_type = fields.next()?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let mut entry = MountEntry { device: text(device), path, fs_type: text(fs_type), options: text(options) };
        if entry.is_ours() && fields.next_back().is_some_and(|of_fuse| text(of_fuse).contains(WRITE_BEHIND_MARK)) {
            entry.options.push_str(",write-behind");
        }
        Some(entry)
    }
}

/// On what the other mounts in the namespace of a process are mounted, within the file system with this device. Each
/// is a path from the root of that file system; only a name, if the process cannot see that far.
pub fn mount_points_in(device: Option<(u32, u32)>, process: &Path) -> Vec<PathBuf> {
    let text = std::fs::read(process.join("mountinfo")).unwrap_or_default();
    let lines = text.split(|byte| *byte == b'\n').filter_map(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        Some((fields.next()?, (fields.next()?, unescape(fields.nth(1)?), MountEntry::parse(line)?)))
    });
    let mounts: HashMap<_, _> = lines.collect();
    let points = mounts.values().filter_map(|(parent, _, entry)| match mounts.get(parent) {
        Some((_, root, below)) if below.device_numbers() == device => {
            Some(root.join(entry.path.strip_prefix(&below.path).ok()?))
        }
        Some(_) => None,
        None => entry.path.file_name().map(PathBuf::from),
    });
    points.collect()
}

/// The same for all namespaces that this process can see.
pub fn all_mount_points_in(device: Option<(u32, u32)>) -> Vec<PathBuf> {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    let namespaces = processes.filter_map(|process| Some((process.join("ns/mnt").read_link().ok()?, process)));
    namespaces.collect::<HashMap<_, _>>().values().flat_map(|process| mount_points_in(device, process)).collect()
}

/// Spaces, tabs, newlines and backslashes are escaped in octal: `\040`.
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
    mounts_of(Path::new("/proc/thread-self"))
}

/// The same for the process with this directory in `/proc`.
pub fn mounts_of(process: &Path) -> Vec<MountEntry> {
    let text = std::fs::read(process.join("mountinfo")).unwrap_or_default();
    text.split(|byte| *byte == b'\n').filter_map(MountEntry::parse).collect()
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
        let read = |line: &str| MountEntry::parse(line.as_bytes());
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
