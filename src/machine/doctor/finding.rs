//! What `keelfs doctor` checks, and the result of a check: good, bad (with what to change), or skipped.

use serde::Serialize;

/// What is checked, in the order of importance: first what may lose data or stops the work, then what makes it slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Check {
    Service,
    Nodes,
    DiskSpace,
    Backup,
    Keys,
    Mounts,
    Cluster,
    Fuse,
    Memory,
    Clock,
    OpenFiles,
    DiskSync,
    RoundTrips,
    Versions,
    Snapshots,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub check: Check,
    /// What the check has found, or why it was skipped.
    pub found: String,
    /// What the user should change.
    pub change: Option<String>,
    pub skipped: bool,
}

impl Finding {
    pub fn needs_change(&self) -> bool {
        self.change.is_some()
    }
}

impl Check {
    pub fn good(self, found: impl Into<String>) -> Finding {
        Finding { check: self, found: found.into(), change: None, skipped: false }
    }

    pub fn bad(self, found: impl Into<String>, change: impl Into<String>) -> Finding {
        Finding { change: Some(change.into()), ..self.good(found) }
    }

    pub fn skipped(self, why: impl Into<String>) -> Finding {
        Finding { skipped: true, ..self.good(why) }
    }

    pub(crate) fn good_if(self, is_good: bool, found: String, change: &str) -> Finding {
        if is_good { self.good(found) } else { self.bad(found, change) }
    }

    pub fn name(self) -> &'static str {
        match self {
            Check::Service => "service",
            Check::Nodes => "nodes",
            Check::DiskSpace => "disk space",
            Check::Backup => "backup",
            Check::Keys => "keys",
            Check::Mounts => "mounts",
            Check::Cluster => "cluster",
            Check::Fuse => "FUSE",
            Check::Memory => "memory",
            Check::Clock => "clock",
            Check::OpenFiles => "open files",
            Check::DiskSync => "disk sync",
            Check::RoundTrips => "round trips",
            Check::Versions => "versions",
            Check::Snapshots => "snapshots",
        }
    }
}
