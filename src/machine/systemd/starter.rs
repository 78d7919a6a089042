//! Starts the containers, listed services and bind mounts that could not start for want of the mount, once the mount
//! works. Docker tries only once, and systemd gives up after a few tries, or if a required unit has failed.
//!
//! The starts for one failure are limited while the mount works, so a failure with another cause is not repeated for ever.

use crate::fuse::table;
use crate::machine::error::ExitResult;
use crate::machine::host::engines::{Container, Engine};
use crate::machine::host::fstab::FstabLine;
use crate::machine::host::units::{self, Unit};
use crate::machine::host::{containers, manager, mounts};
use crate::machine::mount::overlap::announcement;
use crate::machine::mount::probe;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);
/// For this long after a mount has changed, the failure of a unit still counts as a result of that change.
const SETTLING_TIME: Duration = Duration::from_secs(15);
/// A start may fail because of a short stall of the mount, which has passed when the mount is asked. systemd repeats
/// the start of a unit by itself.
const CONTAINER_STARTS_MAX: u32 = 3;
/// As in the kernel.
const LINKS_MAX: usize = 40;

/// Runs until the process is ended.
pub fn watch() {
    let mut starter = Starter { identities: identities(), ..Starter::default() };
    loop {
        if containers::are_chosen() {
            starter.look();
        }
        std::thread::sleep(INTERVAL);
    }
}

#[derive(Default)]
struct Starter {
    identities: Vec<(String, Option<String>)>,
    /// When the identities last changed.
    changed_at: Option<Instant>,
    /// The last state of each unit that was judged, as [`Unit::changed_at`].
    judged: BTreeMap<String, String>,
    /// The units that are down for want of a mount.
    waiting: BTreeSet<String>,
    /// By the id of a container and [`Container::started_at`]: the starts that have failed although the mount worked.
    failed_starts: BTreeMap<(String, String), u32>,
    /// Those of the current look. A problem that lasts is logged only once.
    problems: BTreeSet<String>,
}

impl Starter {
    fn look(&mut self) {
        let identities = identities();
        if identities != self.identities {
            self.identities = identities;
            self.changed_at = Some(Instant::now());
            self.failed_starts.clear();
            // If a required unit fails, the state of a unit does not change.
            self.judged.retain(|_, changed_at| changed_at != "inactive");
        }
        let lines = mounts::of_fstab();
        let points: Vec<PathBuf> = lines.iter().map(|line| line.target.clone()).chain(mounts::of_node()).collect();
        let known_problems = std::mem::take(&mut self.problems);
        if let Err(why) = self.start_units(&lines, &points) {
            self.problems.insert(why.message);
        }
        if let Err(why) = self.start_containers(&points) {
            self.problems.insert(why.message);
        }
        for problem in self.problems.difference(&known_problems) {
            tracing::warn!("cannot start all that waits for the mount: {problem}");
        }
    }

    fn start_units(&mut self, lines: &[FstabLine], points: &[PathBuf]) -> ExitResult {
        let mut sources = BTreeMap::new();
        for line in lines.iter().filter(|line| line.is_bind()) {
            sources.insert(manager::mount_unit(&line.target)?, std::slice::from_ref(&line.source));
        }
        let names: Vec<String> = sources.keys().cloned().chain(containers::units()).collect();
        for unit in units::show(&names)? {
            let needed = sources.get(&unit.name).copied().unwrap_or(points);
            if let Err(why) = self.start_unit(&unit, needed) {
                self.problems.insert(why.message);
            }
        }
        Ok(())
    }

    fn start_unit(&mut self, unit: &Unit, needed: &[PathBuf]) -> ExitResult {
        let state = match &*unit.state {
            "failed" => &unit.changed_at,
            "inactive" => &unit.state,
            _ => {
                self.judged.remove(&unit.name);
                self.waiting.remove(&unit.name);
                return Ok(());
            }
        };
        if self.judged.get(&unit.name) != Some(state) {
            let is_settling = self.changed_at.is_some_and(|at| at.elapsed() < SETTLING_TIME);
            if units::is_down_against_orders(unit)? && (is_settling || !self.all_work(needed)) {
                self.waiting.insert(unit.name.clone());
            } else {
                self.waiting.remove(&unit.name);
            }
            self.judged.insert(unit.name.clone(), state.clone());
        }
        if !self.waiting.contains(&unit.name) || !self.all_work(needed) {
            return Ok(());
        }
        self.waiting.remove(&unit.name);
        // A stop does not change the state of a unit that is down.
        if !units::is_down_against_orders(unit)? {
            return Ok(());
        }
        tracing::warn!("{} had failed without the mount: starting it", unit.name);
        units::begin_anew(&unit.name)
    }

    fn start_containers(&mut self, points: &[PathBuf]) -> ExitResult {
        let mut failed = Vec::new();
        for engine in Engine::running()? {
            match engine.containers("exited") {
                Ok(exited) => failed.extend(exited),
                Err(why) => _ = self.problems.insert(why.message),
            }
        }
        // A container that somebody has stopped has no error.
        failed.retain(|container| container.has_restart_policy && !container.error.is_empty());
        self.failed_starts.retain(|key, _| failed.iter().any(|container| key_of(container) == *key));
        for container in &failed {
            self.start_container(container, points);
        }
        Ok(())
    }

    fn start_container(&mut self, container: &Container, points: &[PathBuf]) {
        let needed = points_of(container, points);
        let is_given_up = self.failed_starts.get(&key_of(container)) == Some(&CONTAINER_STARTS_MAX);
        if needed.is_empty() || is_given_up || !self.all_work(&needed) {
            return;
        }
        tracing::warn!("the container {} could not start without the mount: starting it", container.name);
        if let Err(why) = container.start() {
            tracing::warn!("{why}");
            if self.all_work(&needed) {
                *self.failed_starts.entry(key_of(container)).or_default() += 1;
            }
        }
    }

    /// A mount that comes during a look counts from the next look on, which would otherwise repeat the starts.
    fn all_work(&mut self, paths: &[PathBuf]) -> bool {
        paths.iter().all(|path| probe::works(path)) && identities() == self.identities
    }
}

/// Stays the same until the container has run again.
fn key_of(container: &Container) -> (String, String) {
    (container.id.clone(), container.started_at.clone())
}

/// These differ after a mount has come or gone. The device alone would not do, because the kernel reuses its number.
fn identities() -> Vec<(String, Option<String>)> {
    let ours = table::mounts().into_iter().filter(table::MountEntry::is_ours);
    let distinct: BTreeSet<_> = ours.map(|mount| (mount.device.clone(), announcement(&mount))).collect();
    distinct.into_iter().collect()
}

/// The mount points that the container needs. A named volume that binds a directory shows its source only in the error.
fn points_of(container: &Container, points: &[PathBuf]) -> Vec<PathBuf> {
    let is_needed = |point: &&PathBuf| {
        container.error.contains(&format!(" {}/", point.display()))
            || container.sources.iter().any(|source| leads_into(source, point, points))
    };
    points.iter().filter(is_needed).cloned().collect()
}

/// Follows symbolic links, but accesses nothing in any of the mount points.
fn leads_into(path: &Path, point: &Path, points: &[PathBuf]) -> bool {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        if points.iter().any(|point| path.starts_with(point)) {
            return path.starts_with(point);
        }
        match without_first_link(&path) {
            Some(next) => path = next,
            None => break,
        }
    }
    false
}

/// The same path, with its first symbolic link or `..` resolved. `None`: it has neither.
fn without_first_link(path: &Path) -> Option<PathBuf> {
    let mut resolved = PathBuf::new();
    let mut steps = path.components();
    while let Some(step) = steps.next() {
        if step == std::path::Component::ParentDir {
            resolved.pop();
            return Some(resolved.join(steps));
        }
        if let Ok(link) = resolved.join(step).read_link() {
            return Some(resolved.join(link).join(steps));
        }
        resolved.push(step);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_source_is_followed_through_links_into_a_mount_that_is_missing() {
        let tmp = tempfile::tempdir().unwrap();
        let root = tmp.path().canonicalize().unwrap();
        let points = [root.join("shared")];
        std::fs::create_dir(root.join("opt")).unwrap();
        symlink("../shared/app", root.join("opt/data")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        let leads = |path| leads_into(&root.join(path), &points[0], &points);
        assert!(leads("shared/app") && leads("opt/data") && leads("opt/data/below"));
        assert!(!leads("shared2") && !leads("opt") && !leads("loop"));
    }
}
