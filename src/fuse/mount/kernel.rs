//! Warnings about a kernel that is too old or configured in a way that breaks mounts.

use std::fs;

/// The oldest Linux that allows shared mappings of files that are open for direct IO.
const MAPS_SINCE: (u32, u32) = (6, 6);
/// Sysctls of Linux 6.15 and later: if a request takes longer than this number of seconds, the kernel ends the whole
/// mount. 0 means no limit.
const REQUEST_TIMEOUTS: [&str; 2] = ["default_request_timeout", "max_request_timeout"];
/// The sandbox gVisor imitates Linux. Its `/proc/version` always contains this made-up time of a build.
const GVISOR_BUILD: &str = "#1 SMP Sun Jan 10 15:06:54 PST 2016";

/// Why no mount may be tried on this kernel.
///
/// The only known obstacle is gVisor, which lacks parts of FUSE. The FUSE handshake would show that, but the mount
/// would hang before it: from `mount(2)` until the handshake, gVisor blocks each process that reads the table of
/// mounts, as the mount does.
pub(crate) fn obstacle() -> Option<String> {
    let is_gvisor = fs::read_to_string("/proc/version").ok()?.contains(GVISOR_BUILD);
    is_gvisor.then(|| "the sandbox gVisor lacks parts of FUSE that keelfs needs; mount outside the sandbox".into())
}

/// One message for each problem, with its solution.
pub fn warnings() -> Vec<String> {
    let sysctl = |name: &str| fs::read_to_string(format!("/proc/sys/{name}")).unwrap_or_default().trim().to_owned();
    let seconds = |name: &str| sysctl(&format!("fs/fuse/{name}")).parse().ok();
    let mut warnings = Vec::from_iter(old_kernel(&sysctl("kernel/osrelease")));
    warnings.extend(request_timeouts(seconds));
    warnings.extend(obstacle());
    warnings
}

/// A release looks like `6.1.0-18-amd64`.
fn old_kernel(release: &str) -> Option<String> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let major = numbers.next()?.ok()?;
    let minor = numbers.next()?.ok()?;
    ((major, minor) < MAPS_SINCE).then(|| {
        format!(
            "Linux {release} does not support shared memory mappings of files on this mount: programs that need them, such as \
             LMDB, fail with \"No such device\", but SQLite's WAL mode works; for those programs, upgrade to Linux 6.6 or later"
        )
    })
}

/// `seconds` returns the value of the sysctl with a given name.
fn request_timeouts(seconds: impl Fn(&str) -> Option<u64>) -> impl Iterator<Item = String> {
    REQUEST_TIMEOUTS.into_iter().filter_map(move |name| {
        let seconds = seconds(name).filter(|seconds| *seconds > 0)?;
        Some(format!(
            "fs.fuse.{name} is {seconds} s: the kernel ends the whole mount if a program waits longer than that for a lock; set \
             it to 0 (sysctl fs.fuse.{name}=0) and mount again"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_kernels_cause_a_warning() {
        for old in ["6.5.13", "5.15.0-91-generic", "6.1.0-18-amd64"] {
            assert!(old_kernel(old).is_some_and(|warning| warning.contains(old) && warning.contains("6.6")), "{old}");
        }
        for fine in ["6.6.0", "6.12", "6.18.44-fc", "7.0-rc1", "strange"] {
            assert_eq!(old_kernel(fine), None);
        }
    }

    #[test]
    fn a_request_timeout_causes_a_warning_that_names_the_sysctl() {
        let set = |name: &str| (name == "max_request_timeout").then_some(120);
        let warnings: Vec<_> = request_timeouts(set).collect();
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].contains("120 s") && warnings[0].contains("fs.fuse.max_request_timeout=0"));
        assert_eq!(request_timeouts(|_| Some(0)).count() + request_timeouts(|_| None).count(), 0);
    }
}
