//! Pipes, sockets, devices, running programs, files without names, and inotify.

use crate::common::system::code;
use crate::common::wait_for;
use crate::fixture::Fixture;
use rustix::fs::inotify::{CreateFlags, ReadFlags, Reader, WatchFlags};
use rustix::fs::{AtFlags, CWD, FileType, Mode, StatVfsMountFlags, linkat, makedev, mknodat};
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub fn a_fifo_transfers_data(fixture: &Fixture) {
    let (here, there) = fixture.both("fifo");
    mknodat(CWD, &here, FileType::Fifo, Mode::from_raw_mode(0o600), 0).expect("a fifo");
    assert!(fs::symlink_metadata(&there).expect("a stat").file_type().is_fifo());
    std::thread::scope(|scope| {
        scope.spawn(|| fs::write(&here, "through the pipe").expect("a write"));
        assert_eq!(fs::read_to_string(&here).expect("a read"), "through the pipe");
    });
    assert_eq!(fs::symlink_metadata(&there).expect("a stat").len(), 0, "the data was stored");
}

pub fn a_socket_accepts_connections(fixture: &Fixture) {
    // The path of a socket may have 108 bytes; that of a directory is not limited.
    let directory = File::open(&fixture.here).expect("the directory");
    let path = PathBuf::from(format!("/proc/self/fd/{}/socket", directory.as_raw_fd()));
    let listener = UnixListener::bind(&path).expect("a socket");
    assert!(fs::symlink_metadata(fixture.there.join("socket")).expect("a stat").file_type().is_socket());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut peer, _) = listener.accept().expect("a connection");
            peer.write_all(b"hello").expect("a word");
        });
        let mut word = String::new();
        let mut socket = UnixStream::connect(&path).expect("a connection");
        socket.read_to_string(&mut word).expect("a word");
        assert_eq!(word, "hello");
    });
    if !fixture.is_alone() {
        let other = File::open(&fixture.there).expect("the directory");
        let refused = UnixStream::connect(format!("/proc/self/fd/{}/socket", other.as_raw_fd()));
        let kind = refused.expect_err("the listener is on the other mount").kind();
        assert_eq!(kind, ErrorKind::ConnectionRefused);
    }
}

/// Holds [N5].
pub fn devices_are_stored(fixture: &Fixture) {
    if !rustix::process::geteuid().is_root() {
        return fixture.skip("only root can create device nodes");
    }
    let (here, there) = fixture.both("null");
    let (mode, number) = (Mode::from_raw_mode(0o666), makedev(1, 3));
    mknodat(CWD, &here, FileType::CharacterDevice, mode, number).expect("a device node");
    let seen = fs::symlink_metadata(&there).expect("a stat");
    assert!(seen.file_type().is_char_device() && seen.rdev() == number);
    let large = makedev(4000, 1_000_000);
    mknodat(CWD, fixture.here.join("large"), FileType::BlockDevice, mode, large).expect("a large number");
    assert_eq!(fs::symlink_metadata(fixture.there.join("large")).expect("a stat").rdev(), large);
    let opened = File::open(&there);
    if rustix::fs::statvfs(&there).expect("statfs").f_flag.contains(StatVfsMountFlags::NODEV) {
        assert_eq!(code(&opened.expect_err("a device on a mount with nodev")), libc::EACCES)
    } else {
        assert_eq!(opened.and_then(|mut null| null.read(&mut [0])).expect("a read of /dev/null"), 0)
    }
}

/// Holds [N11].
pub fn a_running_program_cannot_be_written(fixture: &Fixture) {
    let program = fixture.here.join("program");
    fs::copy("/bin/sleep", &program).expect("a copy");
    let mut running = Command::new(&program).arg("600").stdin(Stdio::null()).spawn().expect("a program");
    let write = OpenOptions::new().write(true).open(&program);
    let shorten = rustix::fs::open(&program, rustix::fs::OFlags::RDWR, Mode::empty());
    running.kill().and_then(|()| running.wait()).expect("its end");
    assert_eq!(code(&write.expect_err("a program that runs")), libc::ETXTBSY);
    assert_eq!(shorten.err(), Some(rustix::io::Errno::TXTBSY));
    let writer = OpenOptions::new().write(true).open(&program).expect("an open after the program ended");
    let refused = Command::new(&program).arg("0").status().expect_err("a program that is being written");
    assert_eq!(code(&refused), libc::ETXTBSY);
    drop(writer);
    assert!(Command::new(&program).arg("0").status().expect("a run").success());
}

/// `O_TMPFILE`, and a name given later.
/// Holds [C5].
pub fn a_file_can_be_created_without_a_name(fixture: &Fixture) {
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags(libc::O_TMPFILE).mode(0o600);
    let is_missing = |error: &std::io::Error| error.raw_os_error() == Some(libc::EOPNOTSUPP);
    if !fixture.is_fuse() && options.open(&fixture.here).is_err_and(|error| is_missing(&error)) {
        return fixture.note("O_TMPFILE: EOPNOTSUPP");
    }
    // A cluster supports it as soon as the leader knows that all nodes do.
    let mut file = wait_for("a file without a name", || match options.open(&fixture.here) {
        Err(error) if is_missing(&error) => None,
        opened => Some(opened.expect("a file without a name")),
    });
    file.write_all(b"finished").expect("a write");
    assert_eq!(fs::read_dir(&fixture.there).expect("a listing").count(), 0);
    let (here, there) = fixture.both("named");
    linkat(CWD, format!("/proc/self/fd/{}", file.as_raw_fd()), CWD, &here, AtFlags::SYMLINK_FOLLOW).expect("a name");
    assert_eq!(fs::read(&there).expect("a read"), b"finished");
    assert_eq!(fs::metadata(&there).expect("a stat").nlink(), 1);
}

/// Holds [V8].
pub fn inotify_reports_local_changes(fixture: &Fixture) {
    let watch = rustix::fs::inotify::init(CreateFlags::NONBLOCK).expect("inotify");
    rustix::fs::inotify::add_watch(&watch, &fixture.here, WatchFlags::ALL_EVENTS).expect("a watch");
    let at = |name: &str| fixture.here.join(name);
    fs::write(at("file"), "x").expect("a write");
    fs::set_permissions(at("file"), fs::Permissions::from_mode(0o600)).expect("chmod");
    fs::rename(at("file"), at("moved")).expect("a rename");
    fs::remove_file(at("moved")).expect("an unlink");
    fs::create_dir(at("directory")).expect("a directory");
    let expected = [
        (ReadFlags::CREATE, "file"),
        (ReadFlags::MODIFY, "file"),
        (ReadFlags::CLOSE_WRITE, "file"),
        (ReadFlags::ATTRIB, "file"),
        (ReadFlags::MOVED_FROM, "file"),
        (ReadFlags::MOVED_TO, "moved"),
        (ReadFlags::DELETE, "moved"),
        (ReadFlags::CREATE | ReadFlags::ISDIR, "directory"),
    ];
    let found = events(&watch);
    let mut rest = found.iter();
    for (flags, name) in expected {
        let is_next = rest.any(|(seen, of)| *seen == flags && of == Path::new(name));
        assert!(is_next, "{flags:?} for {name} is missing or out of order in {found:?}");
    }
}

fn events(watch: &impl std::os::fd::AsFd) -> Vec<(ReadFlags, PathBuf)> {
    let mut space = [MaybeUninit::uninit(); 8192];
    let (mut reader, mut found) = (Reader::new(watch, &mut space), Vec::new());
    loop {
        match reader.next() {
            Ok(event) => {
                let name = event.file_name().map(|name| OsString::from_vec(name.to_bytes().to_vec()));
                found.push((event.events(), PathBuf::from(name.unwrap_or_default())));
            }
            Err(rustix::io::Errno::AGAIN) => return found,
            Err(error) => panic!("inotify: {error}"),
        }
    }
}
