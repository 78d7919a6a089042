//! What mounts can do only on newer kernels (docs/mounting.md, "Kernel versions").
//!
//! The version of the kernel decides. A probe of the mount would also skip a check when keelfs has lost the feature.

use super::skip;

pub struct Feature {
    name: &'static str,
    since: (u32, u32),
}

/// LMDB needs them too. SQLite's `-shm` file can be mapped on all kernels.
pub const SHARED_MAPPINGS: Feature = Feature { name: "shared mappings", since: (6, 6) };
#[allow(dead_code, reason = "only tests/posix uses it")]
pub const BIRTH_TIMES: Feature = Feature { name: "birth times", since: (6, 6) };
/// A working directory, an `O_PATH` descriptor or a bind mount keeps an inode that another mount has removed.
pub const REMOVED_INODES: Feature = Feature { name: "use of inodes that another mount has removed", since: (6, 18) };

impl Feature {
    pub fn is_missing(&self) -> bool {
        version() < self.since
    }

    /// The reason to skip a check, if this kernel lacks the feature.
    pub fn reason_to_skip(&self) -> Option<String> {
        let (major, minor) = self.since;
        self.is_missing().then(|| format!("kernel: no {} before Linux {major}.{minor}", self.name))
    }
}

/// Run the check if the kernel has the feature, or else report the check as skipped.
pub fn with(feature: Feature, check: impl FnOnce()) {
    match feature.reason_to_skip() {
        Some(reason) => skip(&reason),
        None => check(),
    }
}

/// For a shell script of which only a part needs [`SHARED_MAPPINGS`]. Returns the script with `$HAS_SHARED_MAPPINGS`
/// set to `yes` or `no`. With `no`, that part is reported as skipped.
pub fn with_optional_mappings(script: &str) -> String {
    let mut has_mappings = "no";
    with(SHARED_MAPPINGS, || has_mappings = "yes");
    format!("export HAS_SHARED_MAPPINGS={has_mappings}\n{script}")
}

fn version() -> (u32, u32) {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("the release of the kernel");
    let mut numbers = release.split(|character: char| !character.is_ascii_digit()).flat_map(str::parse::<u32>);
    let major = numbers.next().expect("a major version");
    let minor = numbers.next().expect("a minor version");
    (major, minor)
}
