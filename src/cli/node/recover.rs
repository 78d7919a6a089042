//! `keelfs recover`: a new cluster from one node, when a majority of the old one is lost for good.
//!
//! The stopped node gets a new cluster id, and becomes the only member. Changes that only the lost nodes had are gone.
//!
//! The old and the new cluster must never both accept changes. So the subcommand refuses if a majority of the old
//! cluster still responds, and nodes of the old cluster stop when they reach the new one.

use super::log::open;
use crate::cli::args::RecoverArgs;
use crate::cli::find;
use crate::cli::output::{Output, confirm, with_bytes};
use futures_util::future::join_all;
use keelfs_base::text::printable;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_log::{DirectoryLock, Log};
use keelfs_machine::console::{shell_word, warn};
use keelfs_machine::error::{Context, Exit, ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use keelfs_machine::settings::local::{Local, other_members};
use keelfs_monitor::health::is_witness;
use keelfs_net::{Keys, lineage};
use keelfs_node::{DataDirectory, witness};
use keelfs_proxy::NodeStatus;
use keelfs_raft::{LogEnd, LostData, lead_alone, log_end};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};
use uuid::Uuid;

/// How long another node may take to show that it runs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn recover(args: RecoverArgs, output: Output) -> ExitResult {
    let local = find::node(&args.local)?;
    let data = local.data.display();
    // A directory that this user may not read also seems to be missing. That case keeps the error that advises sudo.
    let is_missing = !DataDirectory::exists(&local.data) && local.check_access().is_ok();
    let mut directory =
        local.open_node().map_err(|why| if is_missing { no_data(&local.data, why.exit) } else { why })?;
    directory.check_member()?;
    if witness::is_marked(&directory.path) {
        return Err(ExitError::failed(format!(
            "cannot recover from {data}: its node is a witness, which lacks the contents of most files. Recover from a \
             data node. If all data nodes are lost, restore a backup"
        )));
    }

    let acquire_lock = if args.dry_run { DirectoryLock::acquire_shared } else { DirectoryLock::acquire };
    let _locked = acquire_lock(&directory.path)?;
    let read_only_log = open(&directory)?;
    let log_end = log_end(&read_only_log).context(|| format!("cannot read the log in {data}"))?;
    let log_end = log_end.ok_or_else(|| no_data(&local.data, Exit::Failed))?;
    let lost = find_lost_data(read_only_log);
    if args.dry_run {
        return report(&directory, &log_end, lost.as_ref(), output);
    }

    let keys_of_flag_or_settings = local.keys(args.tls.as_deref());
    let keys = keelfs_client::keys_directory(keys_of_flag_or_settings.as_deref())?;
    check_other_nodes(&directory, &log_end, keelfs_client::load_keys(keys.as_deref())?).await?;
    if !args.yes {
        output.print_text(&text(&directory, &log_end))?;
        confirm_recovery(&local.data)?;
    }

    // From here on, the data directory is changed.
    let address = directory.address().cloned().ok_or_else(|| ExitError::failed("the node has no address"))?;
    let log = Log::open(&directory.log())?;
    let cannot_write = || format!("cannot write to {data}; try again with the same command");
    if let Some(lost) = &lost {
        // With this record, the node reports the missing data from its next start on.
        lost.record(&log).context(cannot_write)?;
    }
    // First store the new cluster id, and only then make this node the only member. In the other order, a crash between
    // the two would leave a node that commits entries alone under the old id. Those could contradict the entries of the
    // old majority, if that comes back.
    directory.begin_successor(log_end.last.index)?;
    lead_alone(&log, directory.node, &address, log_end.last).await.context(cannot_write)?;

    let DataDirectory { cluster, node, .. } = &directory;
    let damaged_files = lost.as_ref().map(paths_as_json);
    let value = json!({ "data": data.to_string(), "cluster": cluster, "node": node, "damaged_files": damaged_files });
    output.show(&value, || {
        format!(
            "{data} is node {node}, the only one of the new cluster {cluster}. Start it with `{}`. Then add the other \
             machines as new nodes: see --rejoin in `keelfs setup --help`",
            start_command(&local, keys.as_deref())
        )
    })
}

fn no_data(data: &Path, exit: Exit) -> ExitError {
    let advice = "Mount the node's disk, name its directory with --data, or recover on another machine. If no node has \
                  data, restore a backup (docs/recovery.md)";
    ExitError::new(exit, format!("cannot recover from {}: it contains no data. {advice}", data.display()))
}

fn confirm_recovery(data: &Path) -> ExitResult {
    let data = data.display();
    let question = "create a new cluster from this node? Newer changes on lost nodes are lost, and nodes of the old \
                    cluster stop when they reach this one. To get only the files, use `keelfs backup --data`";
    match confirm(question)? {
        Some(true) => Ok(()),
        Some(false) => Err(ExitError::failed(format!("{data} was not changed"))),
        None => Err(ExitError::usage(format!("this creates a new cluster from {data}: confirm with --yes"))),
    }
}

/// `None`: the search has failed. That does not fail the subcommand, because a dry run must still show how recent the
/// log is.
fn find_lost_data(log: Log) -> Option<LostData> {
    let lost = match LostData::find(&log) {
        Ok(lost) => lost,
        Err(why) => {
            warn(&format!("cannot tell whether all files have their data: {why}; prefer another node"));
            return None;
        }
    };
    for path in &lost.paths {
        warn(&format!("data is missing: {}", printable(path)));
    }
    if !lost.paths.is_empty() {
        warn(
            "this node lacks data of these files, usually because it was catching up. Another node may have it. After a \
             recovery from this node, restore or delete the files, and delete the named snapshots. Until then, backups \
             fail, and new nodes cannot catch up (docs/recovery.md)",
        );
    }
    Some(lost)
}

fn paths_as_json(lost: &LostData) -> Value {
    lost.paths.iter().map(|path| with_bytes("path", path, json!({}))).collect()
}

fn start_command(local: &Local, keys: Option<&Path>) -> String {
    match (local.settings_of_service(), keys) {
        // `keelfs setup` is best, because it starts the service and waits for the mount. But it needs the package's
        // settings, with a certificate.
        (Some(settings), _) if settings.tls.is_some() => "keelfs setup".into(),
        (_, Some(keys)) if local.needs_tls_flag() => format!("{} --tls {}", local.start_command(), shell_word(keys)),
        _ => local.start_command(),
    }
}

/// Fails if the other nodes show that this one is the wrong one to recover from, or that no recovery is needed.
async fn check_other_nodes(directory: &DataDirectory, log_end: &LogEnd, keys: Option<Keys>) -> ExitResult {
    let others = other_members(directory);
    // The host names of lost machines may no longer exist. The lookup fails only if no name is left.
    let Ok(addresses) = others.resolve_blocking() else { return Ok(()) };
    if addresses.is_empty() {
        return Ok(());
    }

    // Somebody may have recovered the cluster on another machine, whose node then has a new cluster id.
    let any_cluster = Remote::to(addresses.clone(), Uuid::nil(), keys.clone(), RESPONSE_TIMEOUT)?;
    let running = running_nodes(&any_cluster, &addresses).await;
    if let Some(new) = running.iter().find(|other| lineage::supersedes(other.cluster, directory.cluster)) {
        return Err(ExitError::failed(format!(
            "this cluster was recovered already, as cluster {} at {}: join it as a new node (docs/recovery.md)",
            new.cluster, new.address
        )));
    }

    // This timeout covers both steps of the check: reaching the nodes, and then `MAJORITY_TIMEOUT` for their majority.
    let old_cluster = Remote::to(addresses, directory.cluster, keys, 2 * MAJORITY_TIMEOUT)?;
    check_majority_is_lost(directory, old_cluster).await?;

    // The old cluster's running nodes may still forbid the recovery. A data node may have newer data, whereas a witness
    // is never the better one to recover from. A node that does not prove to be a witness is compared too.
    let survivors: Vec<_> = running.iter().filter(|other| other.cluster == directory.cluster).collect();
    let mut names = Vec::new();
    for survivor in &survivors {
        let NodeStatus { node, address, .. } = survivor;
        let metrics = any_cluster.client().metrics_of(*node, *address, Instant::now() + RESPONSE_TIMEOUT).await;
        if metrics.is_some_and(|metrics| is_witness(&metrics, *node)) {
            names.push(format!("the witness at {address}"));
        } else {
            check_survivor(survivor, log_end)?;
            names.push(format!("node {node} at {address}"));
        }
    }
    if names.is_empty() {
        return Ok(());
    }

    // All survivors vote, so this refusal does not depend on their kinds.
    let names = names.join(" and ");
    let is_majority_with_this_node = survivors.len() + 1 > directory.members.len() / 2;
    if is_majority_with_this_node {
        return Err(ExitError::failed(format!(
            "the old cluster has a majority with this node: start this node again. If the node cannot start, because \
             its data is old or damaged, stop {names}, and repeat this command. That gives up all changes after entry {}",
            log_end.last.index
        )));
    }
    warn(&format!("the old cluster still runs {names}; its nodes stop when they reach the new cluster"));
    Ok(())
}

/// A node counts as lost only if it has missed two requests, because a busy node may be late.
async fn running_nodes(remote: &Remote, addresses: &[SocketAddr]) -> Vec<NodeStatus> {
    let ask = async |address| remote.status_of(address, Instant::now() + RESPONSE_TIMEOUT).await.ok();
    let statuses = addresses.iter().map(async |address| match ask(*address).await {
        None => ask(*address).await,
        status => status,
    });
    join_all(statuses).await.into_iter().flatten().collect()
}

async fn check_majority_is_lost(directory: &DataDirectory, remote: Remote) -> ExitResult {
    match remote.check_access().await {
        // No node responds, so the majority is lost. Other errors, such as a refused certificate, prove nothing.
        Err(why) if why.exit == Exit::Unavailable => return Ok(()),
        checked => checked?,
    }
    if remote.has_majority(MAJORITY_TIMEOUT).await {
        Err(ExitError::failed(format!(
            "a majority of cluster {} responds, so it needs no recovery: start this node again, or replace it \
             (docs/membership.md)",
            directory.cluster
        )))
    } else {
        Ok(())
    }
}

/// A longer log need not be newer: that depends on the term of its last entry, which a running node does not report. So
/// the error advises a dry run on that node.
fn check_survivor(NodeStatus { node, address, replica, .. }: &NodeStatus, log_end: &LogEnd) -> ExitResult {
    let own = log_end.last.index;
    // `last_log` is from openraft's metrics, and `applied` from the node's state, so either may be the more recent one.
    let other = replica.last_log.max(replica.applied);
    let advice = "stop it, compare both with `keelfs recover --dry-run`, and recover from the one with the newer data";
    if other > own {
        return Err(ExitError::failed(format!(
            "node {node} at {address} is running and has newer data: entry {other}, and this node only {own}; {advice}"
        )));
    }
    Ok(())
}

fn report(directory: &DataDirectory, log_end: &LogEnd, lost: Option<&LostData>, output: Output) -> ExitResult {
    let value = json!({
        "node": directory.node, "cluster": directory.cluster, "members": directory.members.len(),
        "term": log_end.last.term, "index": log_end.last.index, "changed": time_of_last_change(log_end),
        "damaged_files": lost.map(paths_as_json),
    });
    output.show(&value, || text(directory, log_end))
}

fn text(directory: &DataDirectory, log_end: &LogEnd) -> String {
    let changed = time_of_last_change(log_end).map(|time| format!(", last change {time}")).unwrap_or_default();
    let node = directory.node;
    let members = directory.members.len();
    format!("node {node} of {members}: term {}, entry {}{changed}", log_end.last.term, log_end.last.index)
}

fn time_of_last_change(log_end: &LogEnd) -> Option<String> {
    // RFC 3339 has no years after 9999, and formatting a later time fails.
    const START_OF_YEAR_10000: u64 = 253_402_300_800;
    let seconds = u64::try_from(log_end.changed?.seconds).ok()?;
    let time = UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?;
    (seconds < START_OF_YEAR_10000).then(|| humantime::format_rfc3339_seconds(time).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_machine::settings::{SETTINGS, Settings};

    #[test]
    fn setup_is_advised_where_it_can_start_the_node() {
        let advice = |file: &str, tls: Option<&str>| {
            let settings = Settings {
                data: "/data".into(),
                listen: None,
                tls: tls.map(Into::into),
                mount: None,
                options: Vec::new(),
            };
            start_command(&Local { data: "/data".into(), settings: Some((file.into(), settings)) }, None)
        };
        assert_eq!(advice(SETTINGS, Some("/keys")), "keelfs setup");
        assert_ne!(advice(SETTINGS, None), "keelfs setup");
        assert_eq!(advice("my own.toml", Some("/keys")), "keelfs serve --config 'my own.toml'");
    }
}
