//! The loop's access to its mount. The loop runs in a thread of its own, because it waits for Docker, Podman and
//! systemd.

use super::rules::{Action, Fault, SubjectState};
use super::subject::Subject;
use crate::host::fstab::FstabLine;
use crate::host::mount_table::Device;
use crate::host::mounts;
use crate::host::workloads::Workload;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_client::Client;
use keelfs_fs::{Answer, Harm, HitProgram, Ino, Query, Refusal};
use keelfs_fuse::Fences;
use keelfs_fuse::table::mounted_at;
use keelfs_proxy::{Failure, Proxy, ask};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Instant;
use tokio::runtime::Handle;

/// What the loop has to tell the cluster.
#[derive(Default)]
pub struct Findings {
    /// Each text says what is wrong, and after a semicolon what to do.
    pub problems: Vec<String>,
    /// The subjects that the loop has ended for a restart. The reporting task empties this list.
    pub restarted: Vec<HitProgram>,
}

/// The mount that this process serves.
pub struct WatchedMount {
    pub path: PathBuf,
    pub device: Device,
    /// Whether the mount has the option `restart`.
    pub restart: bool,
    pub proxy: Proxy,
    pub runtime: Handle,
    pub fences: Fences,
    pub findings: Weak<Mutex<Findings>>,
}

impl WatchedMount {
    pub fn fenced(&self) -> BTreeMap<Workload, Harm> {
        let processes = self.fences.processes().into_iter();
        processes.filter_map(|process| Some((Workload::of_process(process.pid)?, process.program.harm))).collect()
    }

    pub fn has_majority(&self) -> bool {
        let tree = Client::new(self.proxy.clone(), MAJORITY_TIMEOUT);
        let answers = async move {
            let answer = tokio::time::timeout(MAJORITY_TIMEOUT, tree.ask(ask::resolve(b"/"))).await;
            matches!(answer, Ok(Ok(_)))
        };
        // The runtime may shut down during the query, which merely cancels a spawned task.
        self.runtime.block_on(self.runtime.spawn(answers)).unwrap_or(false)
    }

    /// Whether an inode has no name any more. `false` if the cluster has not answered by the deadline.
    pub fn is_deleted(&self, ino: Ino, deadline: Instant) -> bool {
        let proxy = self.proxy.clone();
        let is_gone = |answer| match answer {
            Ok(Answer::Attributes(attributes)) => attributes.nlink == 0,
            other => matches!(other, Err(Failure::Refused(Refusal::NoSuchInode))),
        };
        let query = Query::Attributes { ino };
        // The inode nearly always exists, so peek first: that is cheap, and takes no inode back from a mount with
        // write-behind. The peek uses a proxy without the mount's cache, so that an idle mount does not keep renewing
        // its lease. But the nearest node may not have a new inode yet, so a linearizable query must confirm a
        // deletion.
        let answer = async move {
            is_gone(proxy.sibling().peek(query.clone(), deadline).await) && is_gone(proxy.query(query, deadline).await)
        };
        self.runtime.block_on(self.runtime.spawn(answer)).unwrap_or(false)
    }

    /// Whether this mount, and not an earlier or a later one, is at this path.
    pub fn is_mounted_at(&self, path: &Path) -> bool {
        mounted_at(path).is_some_and(|mount| mount.device_numbers() == Some(self.device))
    }

    pub fn binds(&self) -> Vec<FstabLine> {
        mounts::of_fstab().into_iter().filter(|line| line.is_bind() && line.source.starts_with(&self.path)).collect()
    }

    pub fn note_restart(&self, subject: &Subject, action: Action) {
        let verb = if action == Action::Kill { "killed" } else { "stopped" };
        tracing::warn!("{verb} {} for a restart: it {}", subject.name, subject.trouble());
        let harm = match subject.state {
            SubjectState::Faulty(Fault::Loss(harm)) => harm,
            SubjectState::Faulty(Fault::Volume) => Harm::DeadMount,
            // The only other fault is `Namespace`, for which `Harm` has no variant.
            _ => return,
        };
        self.update_findings(|findings| findings.restarted.push(HitProgram { name: subject.name.clone(), harm }));
    }

    pub fn update_findings(&self, change: impl FnOnce(&mut Findings)) {
        if let Some(findings) = self.findings.upgrade() {
            change(&mut findings.lock());
        }
    }
}
