//! Who uses the tree: mounts and other clients, their locks, and quotas. A path is shown only if every user could list
//! it.

use super::files::{Denied, is_listed_for_all};
use super::json::{encoded, json};
use crate::client::Client;
use crate::fs::{Ino, LockEntry, LockMode, LockStatus, SessionId};
use crate::monitor::health;
use crate::monitor::silence::is_silent;
use crate::proxy::ask::{self, LockedFiles};
use crate::text::printable;
use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

/// The most rows of each table. The commands `sessions`, `locks` and `quota` list all.
const ROWS_MAX: usize = 100;

pub async fn clients(State(tree): State<Client>) -> Result<Response, Denied> {
    let limit = ROWS_MAX as u32 + 1;
    let sessions = tree.ask(ask::sessions(SessionId(0), limit)).await?;
    let LockedFiles { files, next } = tree.ask(ask::locks(Ino::ROOT, Ino(0), limit)).await?;
    let quotas = tree.ask(ask::quotas(Ino::ROOT, Ino(0), limit)).await?;
    let shown = async |path: &[u8]| is_listed_for_all(&tree, path).await.then(|| printable(path));
    let client = |id: SessionId| {
        let session = sessions.iter().find(|session| session.session == id);
        session.map_or_else(|| format!("session {}", id.0), |session| printable(session.label.as_bytes()))
    };
    let mut locks = Vec::new();
    for file in &files {
        let path = shown(file.paths.first().map_or(&[], |path| &path[..])).await;
        locks.extend(file.locks.iter().take(ROWS_MAX + 1).map(|LockEntry { lock, standing }| {
            let (is_exclusive, waits) = (lock.mode == LockMode::Exclusive, *standing == LockStatus::Waiting);
            json!({ "path": path, "client": client(lock.session), "exclusive": is_exclusive, "waits": waits })
        }));
    }
    let mut limited = Vec::new();
    for quota in &quotas {
        limited.push(json!({
            "path": shown(&quota.path).await, "bytes": quota.bytes, "bytes_max": quota.quota.bytes,
            "files": quota.files, "files_max": quota.quota.files,
        }));
    }
    let mut borrowed = Vec::new();
    for it in tree.delegations().await? {
        // The check of a path would wait for a holder that hangs.
        borrowed.push(json!({ "client": client(it.session), "inodes": it.inodes, "awaited": it.awaited.is_some() }));
    }
    let active = health::clients::clients(&tree.proxy.nodes().activity(tree.deadline()).await.unwrap_or_default());
    let clients = sessions.iter().map(|session| {
        let report = active.iter().find(|client| client.session == session.session.0);
        let rates = report.map(|report| report.rates).unwrap_or_default();
        json!({
            "client": client(session.session), "idle_seconds": session.idle_ns / 1_000_000_000, "locked_files": session.locked,
            "silent": is_silent(session),
            "release": report.and_then(|report| report.release.as_ref()),
            "options": report.and_then(|report| report.options.as_ref()),
            "changes_per_second": rates.changes_per_second, "bytes_per_second": rates.bytes_per_second,
        })
    });
    let (clients, locks, quotas) =
        (table(clients.collect(), false), table(locks, next.is_some()), table(limited, false));
    Ok(json(encoded(
        &json!({ "clients": clients, "locks": locks, "quotas": quotas, "borrowed": table(borrowed, false) }),
    )))
}

fn table(mut rows: Vec<Value>, has_more: bool) -> Value {
    let more = has_more || rows.len() > ROWS_MAX;
    rows.truncate(ROWS_MAX);
    json!({ "rows": rows, "more": more })
}
