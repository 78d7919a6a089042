//! The cgroup of a process, and what its path says about the process.
//!
//! For example, a process in `/system.slice/cron.service` belongs to a service, and one in
//! `/user.slice/user-1000.slice/session-1.scope` to a login.

use super::proc;
use procfs_core::{ProcessCGroup, ProcessCGroups};

const CONTAINER_ID_DIGITS: usize = 64;

/// The path of a thread's cgroup in the unified hierarchy (cgroup v2), which has the number 0.
pub fn of(tid: u32) -> Option<String> {
    memberships(tid).find(|cgroup| cgroup.hierarchy == 0).map(|cgroup| cgroup.pathname)
}

/// The paths of a thread's cgroups in all hierarchies, including those of cgroup v1.
pub fn all_of(tid: u32) -> Vec<String> {
    memberships(tid).map(|cgroup| cgroup.pathname).collect()
}

fn memberships(tid: u32) -> impl Iterator<Item = ProcessCGroup> {
    proc::parse::<ProcessCGroups>(tid, "cgroup").unwrap_or(ProcessCGroups(Vec::new())).into_iter()
}

/// The id of the container whose cgroup has this name, as in `libpod-ID.scope`. All OCI engines put the id into the
/// name.
pub fn container_id(name: &str) -> Option<&str> {
    // Podman and CRI-O also put the id into the names of cgroups that are outside the container, such as those of the
    // container's monitor process, conmon, and of its health checks.
    let is_outside_container = name.contains("conmon") || name.ends_with(".service") || name.ends_with(".mount");
    if is_outside_container {
        return None;
    }
    name.split(|letter: char| !letter.is_ascii_hexdigit()).find(|digits| digits.len() == CONTAINER_ID_DIGITS)
}

/// Whether the cgroup with this path belongs to a service or a container, and not to a login or the whole machine.
///
/// Logins are below `user.slice`. But rootless containers are there too, so containers are recognized by their id.
pub fn is_service(path: &str) -> bool {
    let is_container = path.split('/').any(|name| container_id(name).is_some());
    let is_system_service = path != "/" && !path.contains("/user.slice/");
    is_container || is_system_service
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
