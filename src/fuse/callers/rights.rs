//! A caller's supplementary groups and capabilities, which a FUSE request does not contain.
//!
//! They are read from `/proc/<tid>` while the caller waits for the reply. A caller in a pid namespace that this process
//! cannot see counts as having no supplementary groups and no capabilities.
//!
//! A capability is valid as in the kernel (`capable_wrt_inode_uidgid`): in the caller's user namespace, for files whose
//! owner and group are mapped there. So root in a container may change the files of the container's users.

use keelfs_base::proc::{self, field, status};
use keelfs_fs::{Attributes, Credentials, FileKind};

/// The permission bits of one class of users.
pub const READ: u32 = 0o4;
pub const WRITE: u32 = 0o2;
pub const EXECUTE: u32 = 0o1;

/// capabilities(7): change the owner and group of any file.
const CAP_CHOWN: u64 = 1;
/// capabilities(7): bypass all permission bits; bypass those for reading and searching.
const CAP_DAC_OVERRIDE: u64 = 1 << 1;
const CAP_DAC_READ_SEARCH: u64 = 1 << 2;
/// capabilities(7): perform operations that are reserved for the owner of a file.
const CAP_FOWNER: u64 = 1 << 3;
/// capabilities(7): keep the setuid and setgid bits of a file that is modified.
const CAP_FSETID: u64 = 1 << 4;
/// capabilities(7): among other things, read and write `trusted.*` attributes.
const CAP_SYS_ADMIN: u64 = 1 << 21;

/// Whether the mode, the access list or a capability grants the caller the permission bits `wanted`. A caller whose
/// groups and capabilities are unknown is admitted: the kernel knows them, and has admitted it.
pub fn may_access(tid: u32, credentials: Credentials, file: &Attributes, list: Option<&[u8]>, wanted: u32) -> bool {
    // Reading the groups takes as long as the rest of a request, and mostly they do not matter.
    let grants_if = |is_in_group: bool| file.grants(None, credentials.uid, |_| is_in_group, wanted);
    if list.is_none() && grants_if(false) && grants_if(true) {
        return true;
    }

    let Some(thread) = ThreadRights::with_credentials(tid, credentials) else { return true };
    let is_in_group = |gid| gid == credentials.gid || thread.groups.contains(&gid);
    if file.grants(list, credentials.uid, is_in_group, wanted) {
        return true;
    }

    let only_reads = wanted == READ || (wanted & WRITE == 0 && file.kind == FileKind::Directory);
    let capabilities = if only_reads { CAP_DAC_OVERRIDE | CAP_DAC_READ_SEARCH } else { CAP_DAC_OVERRIDE };
    thread.has(capabilities, credentials, || UserNamespace::of(tid), |namespace| namespace.maps(file))
}

/// Whether the setgid bit of this file stays when the caller changes it: `in_group_or_capable` in the kernel.
pub fn may_keep_setgid(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    if credentials.gid == file.gid {
        return true;
    }
    let Some(thread) = ThreadRights::read(tid) else { return false };
    thread.groups.contains(&file.gid)
        || thread.has(CAP_FSETID, credentials, || UserNamespace::of(tid), |namespace| namespace.maps(file))
}

/// Whether a capability lets the caller do what only the owner of this file may: `inode_owner_or_capable` in the
/// kernel, which does not require that the group is mapped.
pub fn may_act_as_owner(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    has(tid, CAP_FOWNER, credentials, |namespace| namespace.maps_owner(file))
}

/// Whether the caller is root, and its capabilities are unknown. Then it counts as having all.
pub fn is_unknown_root(tid: u32, credentials: Credentials) -> bool {
    credentials.uid == 0 && ThreadRights::read(tid).is_none()
}

/// Whether a capability lets the caller remove this file from a sticky directory of another user.
pub fn may_override_sticky(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    has(tid, CAP_FOWNER, credentials, |namespace| namespace.maps(file))
}

/// Whether a capability lets the thread itself modify files without clearing their setuid and setgid bits. The rights
/// that overlayfs lends do not count, and neither does a user namespace without this machine's root.
pub fn may_keep_setuid(tid: u32, credentials: Credentials) -> bool {
    let has_root = |namespace: &UserNamespace| namespace.uids.inside(0).is_some();
    ThreadRights::with_credentials(tid, credentials)
        .is_some_and(|thread| thread.has(CAP_FSETID, credentials, || UserNamespace::of(tid), has_root))
}

/// Whether a capability lets the caller change the owner and group of this file.
pub fn may_change_owner(tid: u32, credentials: Credentials, file: &Attributes) -> bool {
    has(tid, CAP_CHOWN, credentials, |namespace| namespace.maps(file))
}

/// Whether the caller administers this machine, and so may read `trusted.*` attributes and change quotas. The kernel
/// refuses this to root without the capability `CAP_SYS_ADMIN` (as in most containers) and to root in a user namespace.
/// Where the capabilities are unknown ([`ThreadRights::uses_other_credentials`]), root counts as having it.
pub fn is_administrator(tid: u32, credentials: Credentials) -> bool {
    match ThreadRights::with_credentials(tid, credentials) {
        Some(thread) => thread.capabilities & CAP_SYS_ADMIN != 0 && is_in_our_namespace(tid),
        None => credentials.uid == 0,
    }
}

/// [`ThreadRights::has`] for a caller. An unknown thread has no capability.
fn has(tid: u32, capability: u64, credentials: Credentials, reaches: impl FnOnce(&UserNamespace) -> bool) -> bool {
    ThreadRights::read(tid)
        .is_some_and(|thread| thread.has(capability, credentials, || UserNamespace::of(tid), reaches))
}

/// The fields of `/proc/<tid>/status` that matter here.
#[derive(Debug, PartialEq, Eq)]
struct ThreadRights {
    uid: u32,
    groups: Vec<u32>,
    /// The effective capabilities, valid in the thread's user namespace.
    capabilities: u64,
}

impl ThreadRights {
    /// `None`: the thread is unknown here.
    fn read(tid: u32) -> Option<ThreadRights> {
        ThreadRights::parse(&status(tid)?)
    }

    /// As [`ThreadRights::read`], but `None` also if the request does not carry the thread's own credentials.
    fn with_credentials(tid: u32, credentials: Credentials) -> Option<ThreadRights> {
        ThreadRights::read(tid).filter(|thread| !thread.uses_other_credentials(credentials))
    }

    fn parse(status: &str) -> Option<ThreadRights> {
        let value = |key| field(status, key);
        let groups = value("Groups:")?.split_whitespace().map(str::parse).collect::<Result<_, _>>().ok()?;
        // The fields are the real, effective, saved and file system uid.
        let uid = value("Uid:")?.split_whitespace().nth(3)?.parse().ok()?;
        Some(ThreadRights { uid, groups, capabilities: u64::from_str_radix(value("CapEff:")?, 16).ok()? })
    }

    /// Whether the request carries the credentials of another user than the thread's. overlayfs sends those of the user
    /// who mounted it. That user's capabilities are unknown; only root is assumed to have them.
    fn uses_other_credentials(&self, credentials: Credentials) -> bool {
        self.uid != credentials.uid
    }

    /// Whether the caller has one of the bits in `capability`, in a user namespace that `reaches` the file in question.
    /// The `namespace` is read only if it matters, because most callers have no capability.
    fn has(
        &self,
        capability: u64,
        credentials: Credentials,
        namespace: impl FnOnce() -> Option<UserNamespace>,
        reaches: impl FnOnce(&UserNamespace) -> bool,
    ) -> bool {
        let is_other = self.uses_other_credentials(credentials);
        if !is_other && self.capabilities & capability == 0 {
            return false;
        }
        let Some(namespace) = namespace() else { return false };
        // Of other users, only the root of the namespace is assumed to have the capability.
        let is_capable = !is_other || namespace.uids.inside(credentials.uid) == Some(0);
        reaches(&namespace) && is_capable
    }
}

/// The user and group ids that are mapped in a user namespace.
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

/// `uid_map` of user_namespaces(7): the first id inside, the first id outside, and the length of each range. "Outside"
/// is the namespace of the process that reads the map, which is this one.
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

    /// The id inside of the user or group that has this id outside.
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
