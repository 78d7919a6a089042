//! `keelfs sessions`: the connected mounts and other clients, and what they hold.

use crate::cli::args::RemoteArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, duration, for_stdout};
use crate::fs::{DelegationEntry, Refusal, SessionEntry};
use crate::limits::SESSION_FILES_COUNTED_MAX;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote::all_sessions;
use crate::monitor::health::clients::{self, ChangeRates, ClientReport};
use crate::proxy::Failure;
use crate::text::size;
use serde_json::{Value, json};
use std::time::Duration;

/// `keelfs sessions`
pub async fn sessions(args: RemoteArgs, output: Output) -> ExitResult {
    let tree = find::cluster(&args)?.tree().await?;
    let sessions = all_sessions(&tree).await.map_err(|failure| cannot_list("sessions", &failure))?;
    let lent = tree.delegations().await.map_err(|failure| cannot_list("sessions", &failure))?;
    // Nodes of earlier releases do not tell.
    let active = clients::clients(&tree.proxy.nodes().activity(tree.deadline()).await.unwrap_or_default());
    output.show(&sessions.iter().map(|entry| object(entry, &lent, &active)).collect::<Vec<_>>(), || {
        if sessions.is_empty() { "no client is connected".into() } else { table(&sessions, &lent, &active) }
    })
}

/// For a cell of a table.
pub fn or_dash(text: Option<String>) -> String {
    text.filter(|text| !text.is_empty()).unwrap_or("-".into())
}

/// The changes and the bytes of a second.
pub fn rate_cells(ChangeRates { changes_per_second: changes, bytes_per_second: bytes }: ChangeRates) -> [String; 2] {
    let digits = usize::from(changes > 0.0 && changes < 10.0);
    [format!("{changes:.digits$}"), size(bytes as u64)]
}

/// The error of a query that nodes of earlier releases do not know.
pub fn cannot_list(what: &str, failure: &Failure) -> ExitError {
    match failure {
        Failure::Refused(Refusal::Unsupported) => ExitError::failed(format!(
            "cannot list the {what}: the node that was asked runs an earlier release; upgrade it, or name an upgraded one with --node"
        )),
        failure => ExitError::call("list the", what, failure),
    }
}

fn object(entry: &SessionEntry, lent: &[DelegationEntry], active: &[ClientReport]) -> Value {
    let report = active.iter().find(|client| client.session == entry.session.0);
    let rates = report.map(|report| report.rates).unwrap_or_default();
    let borrowed = lent.iter().find(|delegation| delegation.session == entry.session).map(|delegation| {
        let awaited = delegation.awaited.as_deref().map(String::from_utf8_lossy);
        json!({ "inodes": delegation.inodes, "path": String::from_utf8_lossy(&delegation.path), "awaited": awaited })
    });
    json!({
        "session": entry.session.0, "client": entry.label, "idle_seconds": entry.idle_ns as f64 / 1e9,
        "locked_files": entry.locked, "ephemeral_files": entry.ephemeral, "deleted_files": entry.nameless,
        "borrowed": borrowed, "machine": clients::parts_of(&entry.label).0,
        "release": report.and_then(|report| report.release.as_ref()),
        "options": report.and_then(|report| report.options.as_ref()),
        "changes_per_second": rates.changes_per_second, "bytes_per_second": rates.bytes_per_second,
    })
}

fn table(sessions: &[SessionEntry], lent: &[DelegationEntry], active: &[ClientReport]) -> String {
    let number = |files: u32| match files {
        0 => "-".into(),
        many if many as usize >= SESSION_FILES_COUNTED_MAX => format!("{many} or more"),
        few => few.to_string(),
    };
    let row = |entry: &SessionEntry| {
        let borrowed = lent.iter().find(|delegation| delegation.session == entry.session);
        let report = active.iter().find(|client| client.session == entry.session.0);
        let [changes, bytes] = report.map_or(["-".into(), "-".into()], |report| rate_cells(report.rates));
        [
            entry.session.0.to_string(),
            format!("{} ago", duration(Duration::from_secs(entry.idle_ns / 1_000_000_000))),
            number(entry.locked),
            number(entry.ephemeral),
            number(entry.nameless),
            borrowed.map_or("-".into(), |delegation| match delegation.inodes {
                ..=1 => for_stdout(&delegation.path),
                all => format!("{} and {} more", for_stdout(&delegation.path), all - 1),
            }),
            borrowed.and_then(|delegation| delegation.awaited.as_deref()).map_or("-".into(), for_stdout),
            changes,
            bytes,
            or_dash(report.and_then(|report| report.release.clone())),
            or_dash(report.and_then(|report| report.options.clone())),
            for_stdout(entry.label.as_bytes()),
        ]
    };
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
    columns(heads, sessions.iter().map(row).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::SessionId;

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
