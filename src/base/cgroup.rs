//! The cgroup of a process, and what its path says about the process.

use super::proc;
use procfs_core::{ProcessCGroup, ProcessCGroups};

const CONTAINER_ID_DIGITS: usize = 64;

/// The path of a thread's cgroup in the unified hierarchy.
pub fn of(tid: u32) -> Option<String> {
    memberships(tid).find(|cgroup| cgroup.hierarchy == 0).map(|cgroup| cgroup.pathname)
}

/// The same for each hierarchy, including those of cgroup v1.
pub fn all_of(tid: u32) -> Vec<String> {
    memberships(tid).map(|cgroup| cgroup.pathname).collect()
}

fn memberships(tid: u32) -> impl Iterator<Item = ProcessCGroup> {
    proc::parse::<ProcessCGroups>(tid, "cgroup").into_iter().flatten()
}

/// All OCI engines put the id of a container into the name of its cgroup. Podman and CRI-O also name the cgroups of
/// their monitor and of their health checks after the container.
pub fn container_id(name: &str) -> Option<&str> {
    if name.contains("conmon") || name.ends_with(".service") || name.ends_with(".mount") {
        return None;
    }
    name.split(|letter: char| !letter.is_ascii_hexdigit()).find(|digits| digits.len() == CONTAINER_ID_DIGITS)
}

/// Whether the path is that of a service or a container, and not that of a login or of the whole machine. Rootless
/// containers are in the slice of their user.
pub fn is_service(path: &str) -> bool {
    let is_container = path.split('/').any(|name| container_id(name).is_some());
    is_container || (path != "/" && !path.contains("/user.slice/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rootless_container_is_no_login() {
        let id = "ab".repeat(32);
        assert!(is_service("/system.slice/cron.service"));
        assert!(is_service(&format!("/user.slice/user@1000.service/user.slice/libpod-{id}.scope/container")));
        assert!(!is_service(&format!("/user.slice/user@1000.service/user.slice/libpod-conmon-{id}.scope")));
        assert!(!is_service("/user.slice/user-1000.slice/session-1.scope"));
        assert!(!is_service("/"));
    }
}
