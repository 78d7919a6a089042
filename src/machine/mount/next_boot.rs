//! Finds the mounts that the next boot or remount would refuse. They may still run, with an earlier release.

use super::options::mount_options;
use super::overlap::MountedDirectory;
use crate::console::shell_word;
use crate::error::{ExitError, ExitResult};
use crate::host::export::TLS_OPTION;
use crate::host::fstab::{self, FstabLine};
use crate::host::mounts;
use crate::remote::Remote;
use crate::settings::local::Local;
use futures_util::future::join_all;
use keelfs_fuse::MountOptions;
use keelfs_net::Keys;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the lookup of a line's nodes may take, and then again their response.
const TIMEOUT: Duration = Duration::from_secs(3);

pub fn failure(point: &Path, why: &ExitError) -> String {
    format!("the next mount of {} will fail: {why}", shell_word(point))
}

pub fn bad_options() -> Vec<String> {
    lines().iter().filter_map(bad_option).collect()
}

fn bad_option(line: &FstabLine) -> Option<String> {
    Some(failure(&line.target, &options_of(line).err()?))
}

/// With such an option, the node does not start either.
pub fn bad_option_of_node(local: &Local) -> Option<String> {
    let has_node = local.open_node().is_ok_and(|node| !node.removed);
    let (file, settings) = local.settings_of_node().filter(|_| has_node)?;
    let why = mount_options(&settings.options).err()?;
    Some(format!("{} has an option that keeps the node from starting: {why}", shell_word(file)))
}

/// What could leave the machine without its node or its main mount after a boot. Of two mounts that overlap, either
/// may come first.
pub async fn danger(local: &Local) -> Option<String> {
    let mut lines = lines();
    lines.retain(|line| !line.has("noauto"));
    if let Some(refusal) = bad_option_of_node(local).or_else(|| lines.iter().find_map(bad_option)) {
        return Some(refusal);
    }
    overlaps_of_lines(lines, local).await.pop()
}

pub async fn overlaps(local: &Local) -> Vec<String> {
    let lines = lines();
    // An earlier release has allowed overlapping mounts by hand, which fstab does not show.
    let targets: Vec<PathBuf> = lines.iter().map(|line| line.target.clone()).collect();
    let mut failures = Vec::new();
    if let Some(directory) = directory_of_node(local)
        && let Err(why) = directory.check_remount(&targets)
    {
        failures.push(failure(directory.point(), &why));
    }
    failures.extend(overlaps_of_lines(lines, local).await);
    failures
}

/// Only the nodes can tell whether two lines name one cluster, so a line whose nodes do not respond is left out.
async fn overlaps_of_lines(mut lines: Vec<FstabLine>, local: &Local) -> Vec<String> {
    let of_node = directory_of_node(local);
    let mut failures = Vec::new();
    if lines.len() + usize::from(of_node.is_some()) < 2 {
        return failures;
    }
    // Lines with `noauto` come last, and do not exclude each other: the user may mount one at a time.
    lines.sort_by_key(|line| line.has("noauto"));
    let directories = join_all(lines.iter().map(|line| directory_of_line(line, local))).await;

    let mut mounted = Vec::from_iter(of_node);
    for (line, directory) in lines.iter().zip(directories) {
        let Some(directory) = directory else { continue };
        match mounted.iter().try_for_each(|earlier| directory.check_beside(earlier)) {
            Err(why) => failures.push(failure(&line.target, &why)),
            Ok(()) if line.has("noauto") => {}
            Ok(()) => mounted.push(directory),
        }
    }
    failures
}

/// The lines that start a process of keelfs.
fn lines() -> Vec<FstabLine> {
    fstab::lines().into_iter().filter(|line| !line.is_bind()).collect()
}

fn options_of(line: &FstabLine) -> ExitResult<MountOptions> {
    let mut options = keelfs_fuse::split(&line.options);
    options.retain(|option| !option.starts_with(TLS_OPTION));
    mount_options(&options)
}

fn directory_of_node(local: &Local) -> Option<MountedDirectory> {
    let (_, settings) = local.settings_of_node()?;
    let options = mount_options(&settings.options).ok()?;
    let node = local.open_node().ok().filter(|node| !node.removed)?;
    Some(MountedDirectory::new(node.cluster, b"", "/", settings.mount.as_ref()?).with_options(&options))
}

async fn directory_of_line(line: &FstabLine, local: &Local) -> Option<MountedDirectory> {
    let export = line.export().ok()?;
    let remote = connect(line.clone(), local.keys_for(&export.nodes)).await?;
    let cluster = remote.cluster().await.ok()?;
    let scope = remote.keys().and_then(Keys::limit);
    let options = options_of(line).unwrap_or_default();
    let scope_path = scope.map(|scope| scope.path.clone()).unwrap_or_default();
    Some(MountedDirectory::new(cluster, &scope_path, &export.path, &line.target).with_options(&options))
}

/// Uses another thread, because the lookup of names may hang.
async fn connect(line: FstabLine, own_keys: Option<PathBuf>) -> Option<Remote> {
    let look_up = tokio::task::spawn_blocking(move || mounts::cluster_of(&line, |_| own_keys.clone(), TIMEOUT));
    tokio::time::timeout(TIMEOUT, look_up).await.ok()?.ok()?.ok()
}
