//! The changes of a scene. A scene begins with the directory `d`, which has the files `f` and `g`, and the directory
//! `e`.

use super::mounts::{Mounts, text};
use super::observe::{ACCESS_LIST, ATTRIBUTE, Mapping, SET_TIMES_END, STRANGER};
use crate::common::random::{Choose, Rng};
use crate::common::{skip, wait_for};
use rustix::fs::{self as calls, AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags, RenameFlags, XattrFlags};
use std::fs::{self, File, FileTimes};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Once;
use std::time::{Duration, UNIX_EPOCH};

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::VariantArray)]
pub enum Kind {
    // The content.
    Write,
    Append,
    WriteWithoutTrace,
    Truncate,
    Rewrite,
    PunchHole,
    Allocate,
    CopyRange,
    StoreAndSetTime,
    Cas,
    // Attributes.
    SetTime,
    Chmod,
    ChmodDirectory,
    Chown,
    SetAccessList,
    SetAccessListOfDirectory,
    SetAttribute,
    RemoveAttribute,
    Invisible,
    // Names.
    Link,
    UnlinkOther,
    Unlink,
    Rename,
    Replace,
    ReplaceIf,
    Exchange,
    RenameDirectory,
    MakeOthers,
    LinkNameless,
    Expire,
    // These are refused.
    RemoveFullDirectory,
    CreateExisting,
    StaleCas,
}

pub const KINDS: &[Kind] = strum::VariantArray::VARIANTS;

/// Those that change who may use the file.
pub const OF_PERMISSIONS: [Kind; 5] =
    [Kind::Chmod, Kind::ChmodDirectory, Kind::Chown, Kind::SetAccessList, Kind::SetAccessListOfDirectory];

/// Those that the command line can make.
pub const OF_COMMANDS: [Kind; 8] = {
    use Kind::*;
    [Rewrite, Cas, StaleCas, Unlink, Rename, Replace, RenameDirectory, RemoveFullDirectory]
};

#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub kind: Kind,
    offset: u64,
    length: u64,
    byte: u8,
    mode: u32,
}

/// A size that was chosen for pages of 4 KiB, enlarged so that it crosses as many pages of this machine. The factor is
/// at most four, because a compare-and-swap must fit into an extended attribute.
pub fn scaled(bytes: u64) -> u64 {
    // SAFETY: the call takes only a number.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
    bytes * (page_bytes / 4096).min(4)
}

/// The size of `d/f` in a new scene.
pub fn first_size() -> u64 {
    scaled(5000)
}

/// Create a scene. `variant` chooses the owner, which decides whether the kernel asks for access lists, and the links.
pub fn make_scene(scene: &Path, variant: u64) -> io::Result<()> {
    fs::create_dir_all(scene.join("d/e"))?;
    let file = File::create(scene.join("d/f"))?;
    file.write_all_at(&vec![b'a'; first_size() as usize], 0)?;
    file.set_times(time(0))?;
    fs::write(scene.join("d/g"), [b'b'; 300])?;
    if variant & 1 == 1 {
        std::os::unix::fs::fchown(&file, Some(1000), Some(1000))?;
    }
    if variant & 2 == 2 {
        fs::hard_link(scene.join("d/f"), scene.join("other"))?;
    }
    Ok(())
}

impl Change {
    pub fn random(kinds: &[Kind], rng: &mut Rng) -> Change {
        Change {
            kind: *rng.pick(kinds),
            offset: rng.u64(..scaled(10_000)),
            length: rng.u64(1..=scaled(9000)),
            byte: b'c' + rng.u8(..24),
            mode: *rng.pick(&[0o600, 0o700, 0o750, 0o644, 0o755, 0o666, 0o777]),
        }
    }

    fn bytes(&self) -> Vec<u8> {
        vec![self.byte; self.length as usize]
    }

    /// Make the change with system calls. `is_oracle`: the directory is local, so what only keelfs offers is imitated.
    pub fn apply(&self, scene: &Path, is_oracle: bool) -> io::Result<()> {
        let Change { kind, offset, length, byte, mode } = *self;
        let [d, f, g, other] = ["d", "d/f", "d/g", "other"].map(|name| scene.join(name));
        let open = || File::options().read(true).write(true).open(&f);
        let set = |path: &Path, name: &str, value: &[u8]| calls::setxattr(path, name, value, XattrFlags::empty());
        match kind {
            Kind::Write => open()?.write_all_at(&self.bytes(), offset)?,
            Kind::Append => File::options().append(true).open(&f)?.write_all(&self.bytes())?,
            Kind::WriteWithoutTrace => {
                let file = open()?;
                let before = file.metadata()?;
                file.write_all_at(&vec![byte; before.size() as usize], 0)?;
                file.set_modified(before.modified()?)?;
            }
            Kind::Truncate => open()?.set_len(offset)?,
            Kind::Rewrite => fs::write(&f, self.bytes())?,
            Kind::PunchHole => {
                let file = open()?;
                calls::fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset / 4, length)?;
                // File systems disagree on whether a hole after the end, or an allocation within the file, sets the
                // time.
                file.set_times(time(offset))?;
            }
            Kind::Allocate => {
                let file = open()?;
                calls::fallocate(&file, FallocateFlags::empty(), offset, length)?;
                file.set_times(time(offset))?;
            }
            Kind::CopyRange => {
                calls::copy_file_range(File::open(&g)?, None, open()?, Some(&mut { offset }), 300)?;
            }
            Kind::StoreAndSetTime => self.store_and_set_time(&open()?)?,
            Kind::Cas if is_oracle => open().and_then(|_| fs::write(&f, self.bytes()))?,
            Kind::Cas => set(&f, "user.keelfs.cas", &[&version(&f)?[..], b"\n", &self.bytes()].concat())?,
            Kind::SetTime => open()?.set_times(time(offset))?,
            Kind::Chmod => fs::set_permissions(&f, PermissionsExt::from_mode(mode))?,
            Kind::ChmodDirectory => fs::set_permissions(&d, PermissionsExt::from_mode(mode))?,
            Kind::Chown => {
                let id = |number: u64| Some([0, 1000, STRANGER][number as usize % 3]);
                std::os::unix::fs::chown(&f, id(offset), id(length))?;
            }
            Kind::SetAccessList => set(&f, ACCESS_LIST, &self.access_list())?,
            Kind::SetAccessListOfDirectory => set(&d, ACCESS_LIST, &self.access_list())?,
            Kind::SetAttribute => set(&f, ATTRIBUTE, &[byte; 3])?,
            Kind::RemoveAttribute => calls::removexattr(&f, ATTRIBUTE)?,
            Kind::Invisible if is_oracle => drop(open()?),
            Kind::Invisible => {
                open()?.lock()?;
                // A file with several names gets no expiry.
                if fs::metadata(&f)?.nlink() == 1 {
                    set(&f, "user.keelfs.ttl", b"1d")?;
                    set(&f, "user.keelfs.ephemeral", b"session")?;
                }
                set(&d, "user.keelfs.default-ttl", b"1d own")?;
                // A file with its own expiry could not be linked into another directory, as the oracle's file can.
                calls::removexattr(&f, "user.keelfs.ttl")?;
                calls::removexattr(&f, "user.keelfs.ephemeral")?;
                calls::removexattr(&d, "user.keelfs.default-ttl")?;
            }
            Kind::Link => fs::hard_link(&f, &other)?,
            Kind::UnlinkOther => fs::remove_file(&other)?,
            Kind::Unlink => fs::remove_file(&f)?,
            Kind::Rename => fs::rename(&f, d.join("h"))?,
            Kind::Replace | Kind::ReplaceIf => {
                if kind == Kind::ReplaceIf && fs::metadata(&f).is_ok() && !is_oracle {
                    set(&g, "user.keelfs.replace-if", &version(&f)?)?;
                }
                fs::rename(&g, &f)?;
            }
            Kind::Exchange => calls::renameat_with(CWD, &f, CWD, &g, RenameFlags::EXCHANGE)?,
            Kind::RenameDirectory => fs::rename(&d, scene.join("moved"))?,
            Kind::MakeOthers => {
                fs::remove_dir(d.join("e"))?;
                std::os::unix::fs::symlink("f", d.join("e"))?;
                calls::mknodat(CWD, d.join("fifo"), FileType::Fifo, Mode::RUSR, 0)?;
            }
            Kind::LinkNameless => {
                let file = calls::open(&d, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR)?;
                let path = format!("/proc/self/fd/{}", file.as_raw_fd());
                calls::linkat(CWD, path, CWD, d.join("named"), AtFlags::SYMLINK_FOLLOW)?;
            }
            Kind::Expire => {
                // A file with several names gets no expiry.
                let ino = fs::metadata(&f)?.ino();
                let further_names = [g, other, d.join("h")].into_iter();
                further_names
                    .filter(|name| fs::metadata(name).is_ok_and(|found| found.ino() == ino))
                    .try_for_each(fs::remove_file)?;
                if is_oracle {
                    fs::remove_file(&f)?;
                } else {
                    set(&f, "user.keelfs.ttl", b"1s")?;
                    wait_for("an expiry", || (!f.exists()).then_some(()));
                }
            }
            Kind::RemoveFullDirectory => fs::remove_dir(&d)?,
            Kind::CreateExisting => drop(File::create_new(&f)?),
            Kind::StaleCas if is_oracle => open().and(Err(io::Error::from_raw_os_error(libc::EBUSY)))?,
            Kind::StaleCas => set(&f, "user.keelfs.cas", b"1\nstale")?,
        }
        Ok(())
    }

    /// The time is set while the pages are still dirty.
    fn store_and_set_time(&self, file: &File) -> io::Result<()> {
        file.set_len(self.length)?;
        let mapping = Mapping::to_write(file, self.length as usize);
        match &mapping {
            Some(mapping) => mapping.fill(self.byte),
            None => {
                static REPORTED: Once = Once::new();
                REPORTED.call_once(|| skip("kernel: no shared mappings before Linux 6.6"));
                file.write_all_at(&self.bytes(), 0)?;
            }
        }
        file.set_times(time(self.offset))
    }

    /// The stranger gets some permissions, and other users the opposite ones. The format is that of
    /// linux/posix_acl_xattr.h.
    fn access_list(&self) -> Vec<u8> {
        let own = [0, 5, 7][self.offset as usize % 3];
        let entries =
            [(1, 7, u32::MAX), (2, own, STRANGER), (4, 0, u32::MAX), (16, 7, u32::MAX), (32, 7 - own, u32::MAX)];
        let entry = |(tag, bits, id): (u16, u16, u32)| {
            [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat()
        };
        2_u32.to_le_bytes().into_iter().chain(entries.into_iter().flat_map(entry)).collect()
    }

    /// Make one of [`OF_COMMANDS`] with the command line. `scene` is a path in the tree. Returns whether it succeeded.
    pub fn command(&self, mounts: &Mounts, scene: &str) -> bool {
        let [d, f, g, h, moved] = ["d", "d/f", "d/g", "d/h", "moved"].map(|name| format!("{scene}/{name}"));
        // A new file gets the mode of its source, so that is created like the oracle's file.
        let directory = tempfile::tempdir().expect("a directory");
        let content = directory.path().join("content");
        fs::write(&content, self.bytes()).expect("its content");
        let content = text(&content);
        let run = |words: &[&str]| mounts.command(words).succeeded();
        match self.kind {
            Kind::Rewrite => run(&["write", &f, content]),
            Kind::Cas => version(&mounts.cluster.at(1).join(&f[1..]))
                .is_ok_and(|version| run(&["cas", &f, &String::from_utf8_lossy(&version), content])),
            Kind::StaleCas => run(&["cas", &f, "1", content]),
            Kind::Unlink => run(&["rm", &f]),
            Kind::Rename => run(&["mv", &f, &h]),
            Kind::Replace => run(&["mv", &g, &f]),
            Kind::RenameDirectory => run(&["mv", &d, &moved]),
            Kind::RemoveFullDirectory => run(&["rm", "--directory", &d]),
            other => panic!("the command line cannot make the change {other:?}"),
        }
    }
}

fn time(earlier: u64) -> FileTimes {
    FileTimes::new().set_modified(UNIX_EPOCH + Duration::from_secs(SET_TIMES_END as u64 - 1 - earlier))
}

fn version(path: &Path) -> io::Result<Vec<u8>> {
    let mut buffer = [0; 32];
    let length = calls::getxattr(path, "user.keelfs.version", &mut buffer[..])?;
    Ok(buffer[..length].to_vec())
}
