//! Checks of permissions that need a caller's supplementary groups or capabilities, which only `/proc` shows.
//!
//! As in the kernel (`capable_wrt_inode_uidgid`), a capability applies only to files whose owner and group are mapped
//! in the caller's user namespace.
//!
//! In two cases, the caller's rights stay *unknown*. Unless a function says otherwise, it then assumes the following:
//!
//! * `/proc` does not show the thread. The caller has no supplementary groups and no capabilities.
//! * The request has another user's credentials, as from overlayfs, which acts as the user who has mounted the overlay.
//!   That user has all capabilities if it is root in the thread's user namespace, and otherwise none.

use keelfs_base::proc::{self, field, status};
use keelfs_fs::{Attributes, Credentials, FileKind};

pub const READ: u32 = 0o4;
pub const WRITE: u32 = 0o2;
pub const EXECUTE: u32 = 0o1;

/// These bits are described in capabilities(7).
const CAP_CHOWN: u64 = 1;
const CAP_DAC_OVERRIDE: u64 = 1 << 1;
const CAP_DAC_READ_SEARCH: u64 = 1 << 2;
const CAP_FOWNER: u64 = 1 << 3;
const CAP_FSETID: u64 = 1 << 4;
const CAP_SYS_ADMIN: u64 = 1 << 21;

/// This repeats a check that the kernel has already passed. So a caller whose rights are unknown is admitted.
pub fn may_access(tid: u32, credentials: Credentials, file: &Attributes, acl: Option<&[u8]>, wanted: u32) -> bool {
    // Reading the groups takes as long as the rest of a request, so avoid it where they cannot matter.
    if acl.is_none() && mode_grants_in_any_group(file, credentials.uid, wanted) {
        return true;
    }

    let Some(thread) = ThreadRights::read_if_own(tid, credentials) else { return true };
    let is_in_group = |gid| gid == credentials.gid || thread.groups.contains(&gid);
    if file.grants(acl, credentials.uid, is_in_group, wanted) {
        return true;
    }

    let capabilities = capabilities_that_grant(file, wanted);
    thread.has(capabilities, credentials, || UserNamespace::of(tid), |namespace| namespace.maps(file))
}

fn mode_grants_in_any_group(file: &Attributes, uid: u32, wanted: u32) -> bool {
    let grants_to_non_member = file.grants(None, uid, |_| false, wanted);
    grants_to_non_member && file.grants(None, uid, |_| true, wanted)
}

/// Any one of these capabilities is enough.
fn capabilities_that_grant(file: &Attributes, wanted: u32) -> u64 {
    let only_reads = wanted == READ;
    let reads_or_searches_directory = file.kind == FileKind::Directory && wanted & WRITE == 0;
    if only_reads || reads_or_searches_directory { CAP_DAC_OVERRIDE | CAP_DAC_READ_SEARCH } else { CAP_DAC_OVERRIDE }
}

/// As `in_group_or_capable` in the kernel. The thread's supplementary groups count even if the request has another
/// user's credentials.
pub fn may_keep_setgid(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    if credentials.gid == file.gid {
        return true;
    }
    let Some(thread) = ThreadRights::read(tid) else { return false };
    thread.groups.contains(&file.gid)
        || thread.has(CAP_FSETID, credentials, || UserNamespace::of(tid), |namespace| namespace.maps(file))
}

/// As `inode_owner_or_capable` in the kernel, which does not require that the group is mapped.
pub fn may_act_as_owner(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    caller_has(tid, CAP_FOWNER, credentials, |namespace| namespace.maps_owner(file))
}

/// Such a caller is assumed to have all capabilities.
pub fn is_unknown_root(tid: u32, credentials: Credentials) -> bool {
    credentials.uid == 0 && ThreadRights::read(tid).is_none()
}

pub fn may_override_sticky(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    caller_has(tid, CAP_FOWNER, credentials, |namespace| namespace.maps(file))
}

/// Whether the thread may modify files without clearing their setuid and setgid bits. The capability counts only in a
/// user namespace in which this machine's root is mapped, and so not in a rootless container.
///
/// The answer is no if the request has another user's credentials: a user's write through overlayfs must clear the
/// bits, although it comes as root.
pub fn may_keep_setuid(tid: u32, credentials: Credentials) -> bool {
    let Some(thread) = ThreadRights::read_if_own(tid, credentials) else { return false };
    let maps_root = |namespace: &UserNamespace| namespace.uids.inside(0).is_some();
    thread.has(CAP_FSETID, credentials, || UserNamespace::of(tid), maps_root)
}

pub fn may_change_owner(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    caller_has(tid, CAP_CHOWN, credentials, |namespace| namespace.maps(file))
}

/// Whether the caller may read `trusted.*` attributes and change quotas. The kernel refuses this to root without
/// `CAP_SYS_ADMIN` (as in most containers) and to root in a user namespace.
pub fn is_administrator(tid: u32, credentials: Credentials) -> bool {
    match ThreadRights::read_if_own(tid, credentials) {
        Some(thread) => thread.capabilities & CAP_SYS_ADMIN != 0 && is_in_our_namespace(tid),
        None => credentials.uid == 0,
    }
}

/// Whether the caller may remove every file. Root may, even in an ordinary container, but not in a user namespace.
pub fn may_remove_anything(tid: u32, credentials: Credentials) -> bool {
    let needed = CAP_DAC_OVERRIDE | CAP_FOWNER;
    match ThreadRights::read_if_own(tid, credentials) {
        Some(thread) => thread.capabilities & needed == needed && is_in_our_namespace(tid),
        None => credentials.uid == 0,
    }
}

fn caller_has(
    tid: u32,
    capability: u64,
    credentials: Credentials,
    is_valid_in: impl FnOnce(&UserNamespace) -> bool,
) -> bool {
    let Some(thread) = ThreadRights::read(tid) else { return false };
    thread.has(capability, credentials, || UserNamespace::of(tid), is_valid_in)
}

/// The fields of `/proc/<tid>/status` that matter here.
#[derive(Debug, PartialEq, Eq)]
struct ThreadRights {
    /// The user id with which the thread accesses files.
    uid: u32,
    groups: Vec<u32>,
    /// The effective capabilities, valid in the thread's user namespace.
    capabilities: u64,
}

impl ThreadRights {
    fn read(tid: u32) -> Option<ThreadRights> {
        ThreadRights::parse(&status(tid)?)
    }

    fn read_if_own(tid: u32, credentials: Credentials) -> Option<ThreadRights> {
        ThreadRights::read(tid).filter(|thread| thread.owns(credentials))
    }

    fn parse(status: &str) -> Option<ThreadRights> {
        let value = |key| field(status, key);
        let groups = value("Groups:")?.split_whitespace().map(str::parse).collect::<Result<_, _>>().ok()?;
        // The fields are the real, effective, saved and file system uid.
        let uid = value("Uid:")?.split_whitespace().nth(3)?.parse().ok()?;
        let capabilities = u64::from_str_radix(value("CapEff:")?, 16).ok()?;
        Some(ThreadRights { uid, groups, capabilities })
    }

    fn owns(&self, credentials: Credentials) -> bool {
        self.uid == credentials.uid
    }

    /// Whether the caller has one of the bits in `capability`, and may use it for the file in question.
    /// `read_namespace` is called only if needed, because most callers have no capability.
    fn has(
        &self,
        capability: u64,
        credentials: Credentials,
        read_namespace: impl FnOnce() -> Option<UserNamespace>,
        is_valid_in: impl FnOnce(&UserNamespace) -> bool,
    ) -> bool {
        if self.owns(credentials) {
            let has_bit = self.capabilities & capability != 0;
            return has_bit && read_namespace().is_some_and(|namespace| is_valid_in(&namespace));
        }
        // For another user's credentials, `/proc` shows no bits to test.
        let Some(namespace) = read_namespace() else { return false };
        let is_root_there = namespace.uids.inside(credentials.uid) == Some(0);
        is_valid_in(&namespace) && is_root_there
    }
}

struct UserNamespace {
    uids: IdMap,
    gids: IdMap,
}

impl UserNamespace {
    fn of(tid: u32) -> Option<UserNamespace> {
        if is_in_our_namespace(tid) {
            return Some(UserNamespace { uids: IdMap::all(), gids: IdMap::all() });
        }
        let map = |which: &str| IdMap::parse(&proc::read(tid, which)?);
        Some(UserNamespace { uids: map("uid_map")?, gids: map("gid_map")? })
    }

    fn maps_owner(&self, file: &Attributes) -> bool {
        self.uids.inside(file.uid).is_some()
    }

    fn maps(&self, file: &Attributes) -> bool {
        self.maps_owner(file) && self.gids.inside(file.gid).is_some()
    }
}

fn is_in_our_namespace(tid: u32) -> bool {
    let namespace = |tid| proc::path(tid, "ns/user")?.read_link().ok();
    namespace(std::process::id()).is_some_and(|ours| namespace(tid) == Some(ours))
}

/// A `uid_map` or `gid_map` of user_namespaces(7). Each range is the first id inside the namespace, the first id
/// outside, and the number of ids. "Outside" is the namespace of the mount's process, which reads the map.
struct IdMap(Vec<[u32; 3]>);

impl IdMap {
    fn all() -> IdMap {
        IdMap(vec![[0, 0, u32::MAX]])
    }

    fn parse(text: &str) -> Option<IdMap> {
        let range = |line: &str| {
            let numbers: Vec<u32> = line.split_whitespace().map(str::parse).collect::<Result<_, _>>().ok()?;
            numbers.try_into().ok()
        };
        text.lines().map(range).collect::<Option<_>>().map(IdMap)
    }

    /// `None`: the id is not mapped.
    fn inside(&self, id: u32) -> Option<u32> {
        self.0.iter().find_map(|[inside, outside, count]| {
            let offset = id.checked_sub(*outside).filter(|offset| offset < count)?;
            inside.checked_add(offset)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::attributes;

    const USER: Credentials = Credentials { uid: 5, gid: 5 };

    fn file(uid: u32, gid: u32) -> Attributes {
        Attributes { uid, gid, ..attributes() }
    }

    #[test]
    fn a_status_file_is_parsed() {
        let status =
            "Name:\tsetfacl\nUid:\t1\t2\t3\t4\nGid:\t5\t5\t5\t5\nGroups:\t100 4294967294 \nCapEff:\t0000000000000010\n";
        let thread = ThreadRights { uid: 4, groups: vec![100, 4_294_967_294], capabilities: CAP_FSETID };
        assert_eq!(ThreadRights::parse(status), Some(thread));
        assert_eq!(ThreadRights::parse("Name:\tcat\n"), None);
    }

    #[test]
    fn a_thread_whose_name_is_cut_within_a_character_is_known() {
        let named = std::thread::spawn(|| {
            rustix::thread::set_name(c"резервное-копирование").unwrap();
            ThreadRights::read(rustix::thread::gettid().as_raw_nonzero().get() as u32)
        });
        assert!(named.join().unwrap().is_some());
    }

    #[test]
    fn a_capability_is_valid_for_the_ids_of_its_namespace() {
        // Uids 0 to 9 inside are 100 to 109 outside, uid 10 is 5; gids 0 to 9 are 200 to 209.
        let namespace = || {
            let (uids, gids) = (IdMap::parse("  0   100   10\n 10 5 1\n")?, IdMap::parse("0 200 10\n")?);
            Some(UserNamespace { uids, gids })
        };
        let root = Credentials { uid: 100, gid: 200 };
        let thread = |uid, capabilities| ThreadRights { uid, groups: vec![], capabilities };
        let may = |thread: ThreadRights, credentials, file| {
            thread.has(CAP_FOWNER, credentials, namespace, |namespace| namespace.maps(&file))
        };
        for (uid, gid, expected) in
            [(100, 200, true), (109, 209, true), (5, 205, true), (110, 200, false), (0, 0, false)]
        {
            assert_eq!(may(thread(100, CAP_FOWNER), root, file(uid, gid)), expected, "{uid}:{gid}");
        }
        assert!(!may(thread(100, !CAP_FOWNER), root, file(105, 205)), "another capability");
        assert!(namespace().is_some_and(|inside| inside.maps_owner(&file(105, 0)) && !inside.maps(&file(105, 0))));
        // An unprivileged thread that uses the credentials of the namespace's root, as through overlayfs; then of
        // another user.
        assert!(may(thread(105, 0), root, file(107, 207)));
        assert!(!may(thread(105, 0), root, file(0, 0)));
        assert!(!may(thread(105, 0), Credentials { uid: 106, gid: 200 }, file(107, 207)));
        assert!(IdMap::parse("0 1\n").is_none() && IdMap::parse("a b c\n").is_none());
        // The kernel shows this for a range that is not mapped in the reader's namespace.
        assert_eq!(IdMap(vec![[0, u32::MAX, u32::MAX]]).inside(7), None);
    }

    #[test]
    fn an_unknown_thread_has_no_capabilities_and_only_the_group_of_the_request() {
        assert!(may_keep_setgid(0, USER, &file(1, 5)));
        assert!(!may_keep_setgid(0, USER, &file(1, 8)));
        assert!(!may_keep_setgid(u32::MAX, USER, &file(1, 8)));
        assert!(!may_act_as_owner(0, USER, &file(1, 1)) && !may_change_owner(0, USER, &file(1, 1)));
        assert!(UserNamespace::of(std::process::id()).is_some_and(|ours| ours.uids.inside(7) == Some(7)));
    }
}
