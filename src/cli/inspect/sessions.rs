//! `keelfs sessions`: the connected mounts and other clients, and what they hold.

use crate::cli::args::RemoteArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, duration, for_stdout};
use keelfs_base::limits::SESSION_FILES_COUNTED_MAX;
use keelfs_base::text::size;
use keelfs_fs::{DelegationEntry, SessionEntry};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote::all_sessions;
use keelfs_monitor::health::clients::{self, ChangeRates, ClientReport};
use keelfs_proxy::{Failure, ask};
use serde_json::{Value, json};
use std::time::Duration;

pub async fn sessions(args: RemoteArgs, output: Output) -> ExitResult {
    let tree = find::cluster(&args)?.tree().await?;
    let sessions = all_sessions(&tree).await.map_err(|failure| cannot_list("sessions", &failure))?;
    let delegations = tree.ask(ask::delegations()).await.map_err(|failure| cannot_list("sessions", &failure))?;
    let activity = tree.proxy.nodes().activity(tree.deadline()).await.unwrap_or_default();
    let reports = clients::clients(&activity);

    let objects: Vec<_> = sessions.iter().map(|entry| json_of(entry, &delegations, &reports)).collect();
    output.show(&objects, || {
        if sessions.is_empty() { "no client is connected".into() } else { table(&sessions, &delegations, &reports) }
    })
}

pub fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or("-".into())
}

pub fn rate_cells(ChangeRates { changes_per_second: changes, bytes_per_second: bytes }: ChangeRates) -> [String; 2] {
    let decimals = if changes > 0.0 && changes < 10.0 { 1 } else { 0 };
    [format!("{changes:.decimals$}"), size(bytes as u64)]
}

pub fn cannot_list(what: &str, failure: &Failure) -> ExitError {
    ExitError::call("list the", what, failure)
}

fn json_of(entry: &SessionEntry, delegations: &[DelegationEntry], reports: &[ClientReport]) -> Value {
    let (machine, _purpose) = clients::parts_of(&entry.label);
    let report = reports.iter().find(|client| client.session == entry.session.0);
    let rates = report.map(|report| report.rates).unwrap_or_default();
    let borrowed = delegations.iter().find(|delegation| delegation.session == entry.session).map(|delegation| {
        let awaited = delegation.awaited.as_deref().map(String::from_utf8_lossy);
        json!({ "inodes": delegation.inodes, "path": String::from_utf8_lossy(&delegation.path), "awaited": awaited })
    });
    json!({
        "session": entry.session.0, "client": entry.label, "idle_seconds": entry.idle_ns as f64 / 1e9,
        "locked_files": entry.locked, "ephemeral_files": entry.ephemeral, "deleted_files": entry.nameless,
        "borrowed": borrowed, "machine": machine,
        "release": report.and_then(|report| report.release.as_ref()),
        "options": report.and_then(|report| report.options.as_ref()),
        "changes_per_second": rates.changes_per_second, "bytes_per_second": rates.bytes_per_second,
    })
}

fn table(sessions: &[SessionEntry], delegations: &[DelegationEntry], reports: &[ClientReport]) -> String {
    let heads = [
        "SESSION",
        "LAST SEEN",
        "LOCKED FILES",
        "EPHEMERAL FILES",
        "DELETED FILES",
        "BORROWED",
        "OTHERS WAIT FOR",
        "CHANGES/S",
        "WRITTEN/S",
        "RELEASE",
        "OPTIONS",
        "CLIENT",
    ];
    columns(heads, sessions.iter().map(|entry| row(entry, delegations, reports)).collect())
}

fn row(entry: &SessionEntry, delegations: &[DelegationEntry], reports: &[ClientReport]) -> [String; 12] {
    let delegation = delegations.iter().find(|delegation| delegation.session == entry.session);
    let awaited_path = delegation.and_then(|delegation| delegation.awaited.as_deref());
    let report = reports.iter().find(|client| client.session == entry.session.0);
    let [changes, bytes] = report.map_or(["-".into(), "-".into()], |report| rate_cells(report.rates));
    [
        entry.session.0.to_string(),
        format!("{} ago", duration(Duration::from_secs(entry.idle_ns / 1_000_000_000))),
        count_cell(entry.locked),
        count_cell(entry.ephemeral),
        count_cell(entry.nameless),
        delegation.map_or("-".into(), borrowed_cell),
        awaited_path.map_or("-".into(), for_stdout),
        changes,
        bytes,
        or_dash(report.and_then(|report| report.release.clone())),
        or_dash(report.and_then(|report| report.options.clone())),
        for_stdout(entry.label.as_bytes()),
    ]
}

/// The node reports the path of only the oldest inode of a delegation.
fn borrowed_cell(delegation: &DelegationEntry) -> String {
    match delegation.inodes {
        ..=1 => for_stdout(&delegation.path),
        all => format!("{} and {} more", for_stdout(&delegation.path), all - 1),
    }
}

/// Nodes count files only up to a limit.
fn count_cell(files: u32) -> String {
    match files {
        0 => "-".into(),
        many if many as usize >= SESSION_FILES_COUNTED_MAX => format!("{many} or more"),
        few => few.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::SessionId;

    #[test]
    fn a_table_shows_only_what_somebody_holds() {
        let entry = |session, locked| SessionEntry {
            session: SessionId(session),
            label: "keel1, process 7, mount".into(),
            idle_ns: 2_900_000_000,
            locked,
            ephemeral: 0,
            nameless: 0,
        };
        let shown = table(&[entry(9, 0), entry(12, 1000)], &[], &[]);
        let lines: Vec<_> = shown.lines().collect();
        assert_eq!(lines[0], "SESSION  LAST SEEN  LOCKED FILES  CLIENT");
        assert_eq!(lines[2], "12       2s ago     1000 or more  keel1, process 7, mount");
    }
}
