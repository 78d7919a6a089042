//! The status page's tables of who uses the tree: clients, locks, quotas and delegations.
//!
//! The page does not know who its visitor is. So it shows a path only if every user could find that path by listing
//! directories.

use super::files::{Denied, is_listed_for_all};
use super::json::{encoded, json};
use crate::health::{self, clients::ClientReport};
use crate::silence::is_silent;
use axum::extract::State;
use axum::response::Response;
use keelfs_base::text::printable;
use keelfs_client::Client;
use keelfs_fs::{Ino, LockEntry, LockMode, LockStatus, SessionEntry, SessionId};
use keelfs_proxy::ask::{self, LockedFiles};
use serde_json::{Value, json};

/// The most rows of each table. The commands `sessions`, `locks` and `quota` list all.
const ROWS_MAX: usize = 100;

pub async fn clients(State(tree): State<Client>) -> Result<Response, Denied> {
    // Each query asks for one row more than is shown, to learn whether there are more.
    let limit = ROWS_MAX as u32 + 1;
    let after_session = SessionId(0);
    let after_ino = Ino(0);
    let whole_tree = Ino::ROOT;
    let sessions = tree.ask(ask::sessions(after_session, limit)).await?;
    let LockedFiles { files, next } = tree.ask(ask::locks(whole_tree, after_ino, limit)).await?;
    let quotas = tree.ask(ask::quotas(whole_tree, after_ino, limit)).await?;

    let mut lock_rows = Vec::new();
    for file in &files {
        // A deleted file has no path, and the empty path is never shown.
        let first_path = file.paths.first().map_or(&[][..], |path| &path[..]);
        let path = public_path(&tree, first_path).await;
        // An answer never splits the locks of a file, so one file can have far more than `limit`.
        for LockEntry { lock, standing } in file.locks.iter().take(ROWS_MAX + 1) {
            lock_rows.push(json!({
                "path": path,
                "client": label_of(lock.session, &sessions),
                "exclusive": lock.mode == LockMode::Exclusive,
                "waits": *standing == LockStatus::Waiting,
            }));
        }
    }

    let mut quota_rows = Vec::new();
    for quota in &quotas {
        quota_rows.push(json!({
            "path": public_path(&tree, &quota.path).await,
            "bytes": quota.bytes,
            "bytes_max": quota.quota.bytes,
            "files": quota.files,
            "files_max": quota.quota.files,
        }));
    }

    // These rows have no paths. The lookup of a delegated path would wait for the borrower, which may hang.
    let mut delegation_rows = Vec::new();
    for delegation in tree.ask(ask::delegations()).await? {
        delegation_rows.push(json!({
            "client": label_of(delegation.session, &sessions),
            "inodes": delegation.inodes,
            "awaited": delegation.awaited.is_some(),
        }));
    }

    let activity = tree.proxy.nodes().activity(tree.deadline()).await.unwrap_or_default();
    let reports = health::clients::clients(&activity);
    let client_rows = sessions.iter().map(|session| client_row(session, &reports)).collect();

    let tables = json!({
        "clients": table(client_rows),
        "locks": partial_table(lock_rows, next.is_some()),
        "quotas": table(quota_rows),
        "borrowed": table(delegation_rows),
    });
    Ok(json(encoded(&tables)))
}

fn client_row(session: &SessionEntry, reports: &[ClientReport]) -> Value {
    let report = reports.iter().find(|report| report.session == session.session.0);
    let rates = report.map(|report| report.rates).unwrap_or_default();
    json!({
        "client": printable(session.label.as_bytes()),
        "idle_seconds": session.idle_ns / 1_000_000_000,
        "locked_files": session.locked,
        "silent": is_silent(session),
        "release": report.and_then(|report| report.release.as_ref()),
        "options": report.and_then(|report| report.options.as_ref()),
        "changes_per_second": rates.changes_per_second,
        "bytes_per_second": rates.bytes_per_second,
    })
}

fn label_of(id: SessionId, sessions: &[SessionEntry]) -> String {
    match sessions.iter().find(|session| session.session == id) {
        Some(session) => printable(session.label.as_bytes()),
        None => format!("session {}", id.0),
    }
}

/// `None`: not every user could list the path.
async fn public_path(tree: &Client, path: &[u8]) -> Option<String> {
    is_listed_for_all(tree, path).await.then(|| printable(path))
}

fn table(rows: Vec<Value>) -> Value {
    let has_unfetched_rows = false;
    partial_table(rows, has_unfetched_rows)
}

/// The query of locks also ends a page when it has examined many inodes, so the number of rows does not tell whether
/// more follow.
fn partial_table(mut rows: Vec<Value>, has_unfetched_rows: bool) -> Value {
    let more = has_unfetched_rows || rows.len() > ROWS_MAX;
    rows.truncate(ROWS_MAX);
    json!({ "rows": rows, "more": more })
}
