//! What the loop asks of its mount, and what it tells the mount.

use super::rules::{Action, Fault, State};
use super::subject::Subject;
use crate::client::Client;
use crate::fs::{Answer, Harm, HitProgram, Ino, Query, Refusal};
use crate::fuse::Fences;
use crate::fuse::table::mounted_at;
use crate::machine::host::fstab::FstabLine;
use crate::machine::host::mount_table::Device;
use crate::machine::host::mounts;
use crate::machine::host::workloads::Workload;
use crate::proxy::{Failure, Proxy, ask};
use crate::timing::MAJORITY_TIMEOUT;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Instant;
use tokio::runtime::Handle;

/// What the loop has to tell the cluster.
#[derive(Default)]
pub struct Findings {
    /// Each says what is wrong now, and after a semicolon what to do.
    pub problems: Vec<String>,
    /// The reader removes these.
    pub restarted: Vec<HitProgram>,
}

pub struct Watched {
    pub path: PathBuf,
    pub device: Device,
    /// The mount option.
    pub restart: bool,
    pub proxy: Proxy,
    pub runtime: Handle,
    pub fences: Fences,
    /// Gone when the mount has ended.
    pub findings: Weak<Mutex<Findings>>,
}

impl Watched {
    pub fn fenced(&self) -> BTreeMap<Workload, Harm> {
        let processes = self.fences.processes().into_iter();
        processes.filter_map(|process| Some((Workload::of_process(process.pid)?, process.program.harm))).collect()
    }

    pub fn has_majority(&self) -> bool {
        let tree = Client::new(self.proxy.clone(), MAJORITY_TIMEOUT);
        let answer = async move { tokio::time::timeout(MAJORITY_TIMEOUT, tree.ask(ask::resolve(b"/"))).await };
        // In a task, because the runtime may end meanwhile.
        matches!(self.runtime.block_on(self.runtime.spawn(answer)), Ok(Ok(Ok(_))))
    }

    /// `false` if the cluster has not answered by the deadline.
    pub fn is_deleted(&self, ino: Ino, deadline: Instant) -> bool {
        let proxy = self.proxy.clone();
        let is_gone = |answer| match answer {
            Ok(Answer::Attributes(attributes)) => attributes.nlink == 0,
            other => matches!(other, Err(Failure::Refused(Refusal::NoSuchInode))),
        };
        let query = Query::Attributes { ino };
        // The first query neither recalls a delegation nor keeps a lease alive, but may miss a new directory.
        let answer = async move {
            is_gone(proxy.sibling().peek(query.clone(), deadline).await) && is_gone(proxy.query(query, deadline).await)
        };
        self.runtime.block_on(self.runtime.spawn(answer)).unwrap_or(false)
    }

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
            State::Faulty(Fault::Loss(harm)) => harm,
            State::Faulty(Fault::Volume) => Harm::DeadMount,
            _ => return,
        };
        self.tell(|findings| findings.restarted.push(HitProgram { name: subject.name.clone(), harm }));
    }

    pub fn tell(&self, change: impl FnOnce(&mut Findings)) {
        if let Some(findings) = self.findings.upgrade() {
            change(&mut findings.lock());
        }
    }
}
