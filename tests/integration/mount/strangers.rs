//! Setuid programs, device nodes, and users other than the one who mounted. These cases need root.

use super::Mounted;
use std::ffi::CString;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

const OTHER_USER: u32 = 65_003;

pub fn all(mounted: &mut Mounted) {
    if !rustix::process::geteuid().is_root() {
        return crate::common::skip("only root can make setuid programs and device nodes, and become another user");
    }
    a_setuid_program_gives_no_rights_unless_asked_for(mounted);
    a_device_is_inert_unless_asked_for(mounted);
    a_mount_for_one_user_is_closed_to_others(mounted);
}

fn a_setuid_program_gives_no_rights_unless_asked_for(mounted: &mut Mounted) {
    let (inert, _) = mounted.both("whoami");
    fs::copy("/usr/bin/id", &inert).expect("a copy of id");
    fs::set_permissions(&inert, PermissionsExt::from_mode(0o4755)).expect("a mode");
    let permissive = mounted.mount_with("permissive", &["allow_suid"]);
    assert_eq!(effective_user(&inert), OTHER_USER.to_string());
    assert_eq!(effective_user(&permissive.path().join("whoami")), "0", "the bit has no effect with allow_suid");
    permissive.unmount().expect("an unmount");
    fs::remove_file(inert).expect("an unlink");
}

fn a_device_is_inert_unless_asked_for(mounted: &mut Mounted) {
    let (inert, _) = mounted.both("zero");
    let path = CString::new(inert.as_os_str().as_bytes()).expect("a path");
    // SAFETY: mknod(2) reads the path, which ends with its NUL.
    let made = unsafe { libc::mknod(path.as_ptr(), libc::S_IFCHR | 0o666, libc::makedev(1, 5)) };
    assert_eq!(made, 0, "mknod: {}", std::io::Error::last_os_error());
    let permissive = mounted.mount_with("permissive", &["allow_dev"]);
    let refused = fs::File::open(&inert).expect_err("a device on a mount with nodev");
    assert_eq!(refused.raw_os_error(), Some(libc::EACCES));
    fs::File::open(permissive.path().join("zero")).expect("a device on a mount with allow_dev");
    permissive.unmount().expect("an unmount");
    fs::remove_file(inert).expect("an unlink");
}

fn a_mount_for_one_user_is_closed_to_others(mounted: &mut Mounted) {
    let (shared, _) = mounted.both(".");
    let closed = mounted.mount_for_one_user("closed");
    let list = |path: &Path| as_other_user(Command::new("ls").arg(path));
    assert!(list(&shared).status.success());
    let refused = list(closed.path());
    let message = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(!refused.status.success() && message.contains("Permission denied"), "{message}");
    closed.unmount().expect("an unmount");
}

fn effective_user(program: &Path) -> String {
    let output = as_other_user(Command::new(program).arg("-u"));
    assert!(output.status.success(), "{}: {}", program.display(), String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub fn as_other_user(command: &mut Command) -> Output {
    command.uid(OTHER_USER).gid(OTHER_USER).current_dir("/").output().expect("a program")
}
