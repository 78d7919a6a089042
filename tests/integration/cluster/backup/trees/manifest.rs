//! All that a backup must keep of a tree, read from a cluster or from a local directory.

use super::Tree;
use crate::cluster::backup::round_trips::attributes;
use keelfs_fs::{Answer, Attributes, FileKind, Ino, Query};
use rustix::fs::{SeekFrom, seek};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// How much is compared. Each includes those before it.
#[derive(Clone, Copy)]
pub enum Detail {
    /// Names, kinds, data, and the targets of symbolic links.
    Contents,
    /// Modes, owners, times of change, and which names are those of one file.
    Owners,
    /// Extended attributes, access lists, and times before 1970.
    Attributes,
    /// What only keelfs has: exact holes, expiry and quotas. Also the times of access.
    All,
}

/// By path: the inode, and one text for each [`Detail`].
pub struct Manifest(BTreeMap<PathBuf, (u64, [String; 4])>);

impl Manifest {
    pub fn of_tree(tree: &Tree, path: &str) -> Manifest {
        let Answer::Attributes(top) = tree.ask(Query::Resolve { path: path.to_owned().into() }) else {
            panic!("no {path}")
        };
        let (mut found, mut left) = (BTreeMap::new(), vec![(PathBuf::new(), top)]);
        while let Some((path, inode)) = left.pop() {
            if inode.kind == FileKind::Directory {
                let Answer::Directory { entries, .. } =
                    tree.ask(Query::ReadDirectory { ino: inode.ino, after: 0, limit: 1000 })
                else {
                    panic!()
                };
                let saved = entries.into_iter().filter(|entry| entry.attributes.kind != FileKind::Socket);
                left.extend(saved.map(|entry| (path.join(OsStr::from_bytes(entry.name.as_bytes())), entry.attributes)));
            }
            found.insert(path, (inode.ino.0, of_inode(tree, &inode)));
        }
        Manifest(found)
    }

    pub fn of_directory(top: &Path) -> Manifest {
        let (mut found, mut left) = (BTreeMap::new(), vec![PathBuf::new()]);
        while let Some(path) = left.pop() {
            let whole = top.join(&path);
            let at = whole.symlink_metadata().expect("an entry");
            let content = match at.mode() & libc::S_IFMT {
                libc::S_IFREG => local_content(&File::open(&whole).expect("a file"), at.size()),
                libc::S_IFLNK => whole.read_link().expect("a link").as_os_str().as_bytes().escape_ascii().to_string(),
                libc::S_IFDIR => {
                    left.extend(
                        fs::read_dir(&whole)
                            .expect("a directory")
                            .map(|entry| path.join(entry.expect("a name").file_name())),
                    );
                    String::new()
                }
                libc::S_IFSOCK => continue,
                _ => at.rdev().to_string(),
            };
            let owners = owners(at.mode(), (at.uid(), at.gid()), (at.mtime(), at.mtime_nsec()));
            let texts = [
                format!("{:o} {content}", at.mode() & libc::S_IFMT),
                owners,
                format!("{:?} {:?}", attributes(&whole), (at.mtime(), at.mtime_nsec())),
                String::new(),
            ];
            found.insert(path, (at.ino(), texts));
        }
        Manifest(found)
    }

    /// Check that the paths which both trees have lead to the same inodes.
    pub fn expect_inodes_of(&self, earlier: &Manifest, only_directories: bool) {
        let counts = |texts: &[String; 4]| !only_directories || texts[0] == "40000 ";
        for (path, (ino, _)) in self.0.iter().filter(|(_, (_, texts))| counts(texts)) {
            let old = earlier.0.get(path).filter(|(_, texts)| counts(texts));
            assert!(old.is_none_or(|(old, _)| old == ino), "{path:?} is another inode");
        }
    }

    /// A restore leaves out ephemeral files, which a backup notes as expired in the first second of 1970.
    pub fn without_ephemeral(&self) -> Manifest {
        let (mut kept, mark) = (self.0.clone(), format!("\"user.keelfs.expires\": {:?}", b"1"));
        kept.retain(|_, (_, texts)| !texts[Detail::All as usize].contains(&mark));
        Manifest(kept)
    }

    /// What a snapshot has: nothing ephemeral, unless it is a directory with entries.
    pub fn lasting(&self, tree: &Tree) -> Manifest {
        let has_entries = |ino| {
            let listing = tree.ask(Query::ReadDirectory { ino: Ino(ino), after: 0, limit: 1 });
            matches!(listing, Answer::Directory { entries, .. } if !entries.is_empty())
        };
        let lasting = self.without_ephemeral();
        let mut kept = self.0.clone();
        kept.retain(|path, (ino, texts)| lasting.0.contains_key(path) || texts[0] == "40000 " && has_entries(*ino));
        Manifest(kept)
    }

    /// What a mount shows of a snapshot: no devices, and no set-ID bits of files.
    pub fn harmless(&self) -> Manifest {
        let mut kept = self.0.clone();
        kept.retain(|_, (_, texts)| !texts[0].starts_with(['2', '6']));
        for (_, [_, owners, ..]) in kept.values_mut().filter(|(_, texts)| texts[0] != "40000 ") {
            let (mode, rest) = owners.split_once(' ').expect("a mode");
            *owners = format!("{:o} {rest}", u32::from_str_radix(mode, 8).expect("a mode") & !0o6000);
        }
        Manifest(kept)
    }

    pub fn expect(&self, what: &str, copy: &Manifest, detail: Detail) {
        assert_eq!(copy.0.keys().collect::<Vec<_>>(), self.0.keys().collect::<Vec<_>>(), "{what}");
        for path in self.0.keys() {
            assert_eq!(copy.row(path, detail), self.row(path, detail), "{what}: {path:?}");
        }
    }

    fn row(&self, path: &Path, detail: Detail) -> (&[String], Option<&PathBuf>) {
        let (ino, texts) = &self.0[path];
        let first_name = self.0.iter().find(|(_, other)| other.0 == *ino).map(|(path, _)| path);
        (&texts[..=detail as usize], first_name.filter(|_| !matches!(detail, Detail::Contents)))
    }
}

fn of_inode(tree: &Tree, inode: &Attributes) -> [String; 4] {
    let Attributes { ino, mode, uid, gid, mtime, atime, .. } = *inode;
    let pieces = if inode.kind == FileKind::File { pieces(tree, ino) } else { Vec::new() };
    let (kind, content) = match inode.kind {
        FileKind::File => (
            libc::S_IFREG,
            content(inode.size, pieces.iter().map(|(at, end)| (*at, tree.read(ino, *at, end - at).into()))),
        ),
        FileKind::Symlink => match tree.ask(Query::ReadLink { ino }) {
            Answer::Bytes(target) => (libc::S_IFLNK, target.escape_ascii().to_string()),
            other => panic!("{other:?}"),
        },
        FileKind::Directory => (libc::S_IFDIR, String::new()),
        FileKind::CharDevice => (libc::S_IFCHR, inode.rdev.to_string()),
        FileKind::BlockDevice => (libc::S_IFBLK, inode.rdev.to_string()),
        FileKind::Fifo | FileKind::Socket => (libc::S_IFIFO, "0".into()),
    };
    let Answer::Details(details) = tree.ask(Query::Details { ino }) else { panic!("no details") };
    let xattrs =
        details.xattrs.into_iter().map(|(name, value)| (String::from_utf8_lossy(&name).into_owned(), value.to_vec()));
    let (mut own, stored): (BTreeMap<_, _>, BTreeMap<_, _>) =
        xattrs.partition(|(name, _)| name.starts_with("user.keelfs."));
    // A copy outside a folder for temporary files need not say that it is permanent.
    own.retain(|name, value| name != "user.keelfs.expires" || value != b"0");
    // It is rounded to a second, by a clock that may be adjusted.
    if let Some(last_digits) = own.get_mut("user.keelfs.expires").and_then(|seconds| seconds.get_mut(8..10)) {
        last_digits.fill(b'0');
    }
    let owners = owners(kind | mode, (uid, gid), (mtime.seconds, mtime.nanos.into()));
    [
        format!("{kind:o} {content}"),
        owners,
        format!("{stored:?} {:?}", (mtime.seconds, mtime.nanos)),
        format!("{mode:o} {atime:?} {pieces:?} {own:?}"),
    ]
}

/// On Linux, a symbolic link has no mode. bsdtar gives the fraction of a time before 1970 the wrong sign.
fn owners(mode: u32, ids: (u32, u32), mtime: (i64, i64)) -> String {
    let mtime = Some(mtime).filter(|(seconds, _)| *seconds >= 0);
    format!("{:o} {ids:?} {mtime:?}", if mode & libc::S_IFMT == libc::S_IFLNK { 0 } else { mode })
}

/// Where the data of a file begins and ends.
fn pieces(tree: &Tree, ino: Ino) -> Vec<(u64, u64)> {
    let seek = |offset, hole| match tree.ask(Query::Seek { ino, offset, hole }) {
        Answer::Offset(found) => found,
        other => panic!("{other:?}"),
    };
    let next = |from| seek(from, false).and_then(|at| Some((at, seek(at, true)?)));
    std::iter::successors(next(0), |(_, end)| next(*end)).collect()
}

fn local_content(file: &File, size: u64) -> String {
    let next = |from| seek(file, SeekFrom::Data(from)).and_then(|at| Ok((at, seek(file, SeekFrom::Hole(at))?))).ok();
    let read = |(at, end): (u64, u64)| {
        let mut bytes = vec![0; (end - at) as usize];
        file.read_exact_at(&mut bytes, at).expect("data");
        (at, bytes)
    };
    content(size, std::iter::successors(next(0), |(_, end)| next(*end)).map(read))
}

/// The same whether zeros are data or holes.
fn content(size: u64, pieces: impl Iterator<Item = (u64, Vec<u8>)>) -> String {
    let bytes = pieces.flat_map(|(at, bytes)| (at..).zip(bytes)).filter(|(_, byte)| *byte != 0);
    let all: Vec<u8> = bytes.flat_map(|(at, byte)| at.to_le_bytes().into_iter().chain([byte])).collect();
    format!("{size} bytes, {:016x}", xxhash_rust::xxh3::xxh3_64(&all))
}
