//! The restart loop's access to its mount.
//!
//! The *restart loop* restarts the containers and services that a dead mount or a lost lock has broken. It calls each
//! of them a *subject*, and the running processes of a subject a *workload*.
//!
//! The loop runs in a thread of its own, because it waits for Docker, Podman and systemd. From there it asks the
//! mount's proxy about the cluster, and leaves its [`Findings`] for the task that reports them to the cluster.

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
    /// The present problems. Each text says what is wrong, and after a semicolon what to do.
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
    /// Knows the programs that the mount has *fenced*: they have lost a lock or changes, so their changes fail.
    pub fences: Fences,
    /// The findings are dropped when the mount has ended, which ends the loop.
    pub findings: Weak<Mutex<Findings>>,
}

impl WatchedMount {
    /// The workloads with a process that the mount has fenced, and what each has lost.
    pub fn fenced(&self) -> BTreeMap<Workload, Harm> {
        let processes = self.fences.processes().into_iter();
        processes.filter_map(|process| Some((Workload::of_process(process.pid)?, process.program.harm))).collect()
    }

    /// Whether a majority of the nodes works, which shows in a timely answer to a query.
    pub fn has_majority(&self) -> bool {
        let tree = Client::new(self.proxy.clone(), MAJORITY_TIMEOUT);
        let answers = async move {
            let answer = tokio::time::timeout(MAJORITY_TIMEOUT, tree.ask(ask::resolve(b"/"))).await;
            matches!(answer, Ok(Ok(_)))
        };
        // The runtime may shut down during the query. So the query runs as a spawned task, which a shutdown merely
        // cancels. That counts as no answer.
        self.runtime.block_on(self.runtime.spawn(answers)).unwrap_or(false)
    }

    /// Whether an inode, such as the directory that a container has as its volume, has no name any more. `false` if the
    /// cluster has not answered by the deadline.
    pub fn is_deleted(&self, ino: Ino, deadline: Instant) -> bool {
        let proxy = self.proxy.clone();
        let is_gone = |answer| match answer {
            Ok(Answer::Attributes(attributes)) => attributes.nlink == 0,
            other => matches!(other, Err(Failure::Refused(Refusal::NoSuchInode))),
        };
        let query = Query::Attributes { ino };
        // The loop calls this again and again, and the inode nearly always exists. So ask in two steps:
        //
        // 1. A peek is cheap: it reads the state of the nearest node, however old, and takes no inode back from a mount
        //    with write-behind. The peek uses a sibling, a proxy without the mount's cache, because regular use of that
        //    cache would make an idle mount keep renewing the cache's lease.
        // 2. The nearest node may not have a new inode yet, which then looks deleted. So if the peek finds the inode
        //    gone, a linearizable query must confirm that.
        let answer = async move {
            is_gone(proxy.sibling().peek(query.clone(), deadline).await) && is_gone(proxy.query(query, deadline).await)
        };
        self.runtime.block_on(self.runtime.spawn(answer)).unwrap_or(false)
    }

    /// Whether this mount, and not an earlier or a later one, is at this path.
    pub fn is_mounted_at(&self, path: &Path) -> bool {
        mounted_at(path).is_some_and(|mount| mount.device_numbers() == Some(self.device))
    }

    /// The lines of fstab that bind a directory of this mount elsewhere.
    pub fn binds(&self) -> Vec<FstabLine> {
        mounts::of_fstab().into_iter().filter(|line| line.is_bind() && line.source.starts_with(&self.path)).collect()
    }

    /// Logs that the loop has ended a subject. The cluster is told too if the subject had lost a lock, changes or open
    /// files, or if its volume was not on the live mount.
    pub fn note_restart(&self, subject: &Subject, action: Action) {
        let verb = if action == Action::Kill { "killed" } else { "stopped" };
        tracing::warn!("{verb} {} for a restart: it {}", subject.name, subject.trouble());
        let harm = match subject.state {
            SubjectState::Faulty(Fault::Loss(harm)) => harm,
            SubjectState::Faulty(Fault::Volume) => Harm::DeadMount,
            // The loop ends a subject for only one other fault: it shares a namespace, such as the network, with a
            // container that has restarted. `Harm` has no variant by which to report that.
            _ => return,
        };
        self.update_findings(|findings| findings.restarted.push(HitProgram { name: subject.name.clone(), harm }));
    }

    /// Changes the findings, unless the mount has ended.
    pub fn update_findings(&self, change: impl FnOnce(&mut Findings)) {
        if let Some(findings) = self.findings.upgrade() {
            change(&mut findings.lock());
        }
    }
}
