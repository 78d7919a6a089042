//! Ends the mounts and the nodes of a cluster that `keelfs cluster` has started on this machine, and deletes its files.

use super::directory::{ClusterDir, NodeConfig};
use super::status::{is_foreign_mount, mount_server, server};
use crate::console::warn;
use crate::error::{Context, ExitError, ExitResult};
use crate::mount::points::{self, Afterwards, Found, Unmount};
use crate::process::children;
use keelfs_fuse::table;
use keelfs_log::{DirectoryLock, StorageError};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MOUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns how many of these nodes were running.
pub fn end_nodes(cluster: &ClusterDir, nodes: &[&NodeConfig], show: impl Fn(&str) -> ExitResult) -> ExitResult<usize> {
    let servers: Vec<_> = nodes.iter().filter_map(|node| server(cluster, node)).collect();
    let killed = children::end(&servers, STOP_TIMEOUT)?;
    for pid in killed {
        show(&format!("process {pid} did not end within {} s and was killed", STOP_TIMEOUT.as_secs()))?;
    }
    // A running node locks its data directory. So taking that lock for a moment proves that no process of it is left.
    for node in nodes {
        lock_data(cluster, node, STOP_TIMEOUT)?;
    }
    for node in nodes {
        remove_if_there(&cluster.pid_file(node.id))?;
    }
    Ok(servers.len())
}

/// `None`: the directory is missing, or cannot be locked although no process uses it.
///
/// Fails if another process keeps the lock. That may be a node that was never told to end: the search for processes
/// goes by the name of the program, and can miss a renamed copy of keelfs.
fn lock_data(cluster: &ClusterDir, node: &NodeConfig, limit: Duration) -> ExitResult<Option<DirectoryLock>> {
    let data = cluster.data(node.id);
    let deadline = Instant::now() + limit;
    if !data.exists() {
        return Ok(None);
    }
    loop {
        match DirectoryLock::acquire(&data) {
            Ok(lock) => return Ok(Some(lock)),
            // A process can seem to have ended shortly before the kernel releases its files, and with them the lock.
            Err(StorageError::InUse { .. }) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            Err(StorageError::InUse { holder, .. }) => {
                return Err(ExitError::failed(format!(
                    "node {} is still running, as process {holder}: it has locked {}; end that process, then try again",
                    node.id,
                    data.display()
                )));
            }
            Err(_) => return Ok(None),
        }
    }
}

/// Call this before the nodes end, so that programs do not see a mount without a cluster.
pub fn end_mounts(cluster: &ClusterDir) -> ExitResult {
    let paths: Vec<_> = cluster.config.nodes.iter().filter_map(|node| node.mount.as_deref()).collect();
    for path in &paths {
        unmount(cluster, path)?;
    }

    // After the unmount, a mount's process ends by itself, unless programs have files open in the mount.
    let deadline = Instant::now() + MOUNT_TIMEOUT;
    for path in paths {
        let Some(server) = mount_server(cluster, path) else { continue };
        let has_ended = server.wait_ended(deadline);
        if !has_ended {
            children::end(&[server], MOUNT_TIMEOUT)?;
        }
    }
    Ok(())
}

fn unmount(cluster: &ClusterDir, path: &Path) -> ExitResult {
    let is_keelfs_mount = points::found(path) == Found::Ours;
    if !is_keelfs_mount {
        // After a failed mount, the mount point is still closed.
        points::reopen(path);
        return Ok(());
    }
    if is_foreign_mount(cluster, path) {
        warn(&format!("{} is a mount that this cluster has not made: it is left alone", path.display()));
        return Ok(());
    }
    if let Err(why) = points::sync(path) {
        warn(&format!("the last changes in {} may be lost: {why}", path.display()));
    }
    match points::release(path, Unmount::Clean, Afterwards::Open) {
        Ok(()) => Ok(()),
        Err(_) => {
            points::release(path, Unmount::Lazy, Afterwards::Open)?;
            warn(&format!(
                "{} was in use and has been detached: programs with open files in it get errors",
                path.display()
            ));
            Ok(())
        }
    }
}

fn remove_if_there(file: &Path) -> ExitResult {
    match fs::remove_file(file) {
        Err(why) if why.kind() != std::io::ErrorKind::NotFound => {
            Err(why).context(|| format!("cannot remove {}", file.display()))
        }
        _ => Ok(()),
    }
}

/// Deletes what `keelfs cluster start` has created, and the directory itself if nothing else is in it. cluster.toml
/// goes last, so that the deletion can be repeated after a failure.
pub fn remove_cluster(cluster: &ClusterDir) -> ExitResult {
    let inside = table::mounts().into_iter().find(|mount| mount.path.starts_with(&cluster.dir));
    if let Some(mount) = inside {
        return Err(ExitError::failed(format!(
            "cannot delete {}: {} is mounted in it; unmount that first",
            cluster.dir.display(),
            mount.path.display()
        )));
    }

    // The locks keep the nodes from starting while their files are deleted.
    let nodes = &cluster.config.nodes;
    let _locked = nodes.iter().map(|node| lock_data(cluster, node, Duration::ZERO)).collect::<ExitResult<Vec<_>>>()?;
    for node in nodes {
        let data = cluster.data(node.id);
        if data.exists() {
            fs::remove_dir_all(&data).context(|| format!("cannot delete {}", data.display()))?;
        }
        remove_if_there(&cluster.log(node.id))?;
        remove_if_there(&cluster.mount_log(node.id))?;
        remove_if_there(&cluster.pid_file(node.id))?;
    }

    // Without TLS, a directory of that name is the user's own.
    if cluster.all_keys().exists() && cluster.config.tls {
        fs::remove_dir_all(cluster.all_keys()).context(|| format!("cannot delete {}", cluster.all_keys().display()))?;
    }
    remove_if_there(&cluster.config_file())?;
    match fs::remove_dir(&cluster.dir) {
        Err(why) if why.kind() != std::io::ErrorKind::DirectoryNotEmpty => {
            Err(why).context(|| format!("cannot remove {}", cluster.dir.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::directory::ClusterConfig;

    #[test]
    fn only_files_of_the_cluster_are_deleted() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().canonicalize().unwrap().join("cluster");
        let node =
            NodeConfig { id: 1, address: "127.0.0.1:1".parse().unwrap(), cs733: None, metrics: None, mount: None };
        let cluster = ClusterDir { dir: dir.clone(), config: ClusterConfig::new(uuid::Uuid::nil(), vec![node], true) };
        fs::create_dir_all(cluster.data(1).join("log")).unwrap();
        fs::write(dir.join("mine"), "precious").unwrap();
        cluster.make_keys().unwrap();
        cluster.save().unwrap();
        let in_use = DirectoryLock::acquire(&cluster.data(1)).unwrap();
        let refused = remove_cluster(&cluster).unwrap_err().to_string();
        assert!(refused.contains(&format!("as process {}:", std::process::id())), "{refused}");
        assert!(cluster.data(1).join("log").exists() && cluster.config_file().exists());
        drop(in_use);
        // A child that another test has forked holds a copy of the lock until its `exec`. This waits for that.
        let lock = fs::File::open(cluster.data(1).join("lock")).unwrap();
        lock.lock().unwrap();
        lock.unlock().unwrap();
        remove_cluster(&cluster).unwrap();
        let left: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["mine"]);
        fs::remove_file(dir.join("mine")).unwrap();
        remove_cluster(&cluster).unwrap();
        assert!(!dir.exists());
    }
}
