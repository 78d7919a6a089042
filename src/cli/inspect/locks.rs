//! `keelfs locks`: who holds or waits for which lock, on which file.

use super::sessions::cannot_list;
use crate::cli::args::LocksArgs;
use crate::cli::output::{Output, columns, for_stdout, hex};
use crate::cli::resolve;
use bytes::Bytes;
use keelfs_client::Client;
use keelfs_fs::{Ino, LockEntry, LockMode, LockOwner, LockRange, LockStatus, LockedFile, SessionId};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote;
use keelfs_proxy::Failure;
use keelfs_proxy::ask::{self, LockedFiles};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const PAGE_LOCKS: u32 = 1000;
const END_OF_FILE: u64 = u64::MAX;

type SessionLabels = BTreeMap<SessionId, String>;

pub async fn locks(args: LocksArgs, output: Output) -> ExitResult {
    let (remote, paths) = resolve::all(&args.remote, &args.path).await?;
    let tree = remote.tree().await?;
    let under = match args.path.as_ref().zip(paths.first()) {
        None => Ino::ROOT,
        Some((given, path)) => {
            let target = resolve::examined(&remote, given, path).await?;
            let found = tree.resolve(&target).await;
            found.map_err(|failure| ExitError::call("list the locks of", path, &failure))?.ino
        }
    };
    let (files, clients) = fetch(&tree, under).await.map_err(|failure| cannot_list("locks", &failure))?;
    output.show(&files.iter().map(|file| json_of(file, &clients)).collect::<Vec<_>>(), || {
        if files.is_empty() { "no locks".into() } else { table(&files, &clients) }
    })
}

async fn fetch(tree: &Client, under: Ino) -> Result<(Vec<LockedFile>, SessionLabels), Failure> {
    let mut all = Vec::new();
    let mut after = Ino(0);
    loop {
        let LockedFiles { files, next } = tree.ask(ask::locks(under, after, PAGE_LOCKS)).await?;
        all.extend(files);
        let Some(next) = next else { break };
        after = next;
    }
    let sessions = remote::all_sessions(tree).await?;
    Ok((all, sessions.into_iter().map(|entry| (entry.session, entry.label)).collect()))
}

/// `names` is the number of all the file's names, of which the paths may show only some.
fn json_of(file: &LockedFile, clients: &SessionLabels) -> Value {
    let (text, binary): (Vec<&Bytes>, Vec<&Bytes>) =
        file.paths.iter().partition(|path| std::str::from_utf8(path).is_ok());
    let locks = file.locks.iter().map(|LockEntry { lock, standing: status }| {
        let last_byte = if lock.range.end == END_OF_FILE { None } else { Some(lock.range.end) };
        let fencing_token = if let LockStatus::Held { generation } = status { Some(generation) } else { None };
        json!({
            "state": state(*status), "mode": mode(lock.mode), "kind": kind(lock.owner),
            "start": lock.range.start, "end": last_byte, "generation": fencing_token,
            "process": lock.pid, "session": lock.session.0, "client": clients.get(&lock.session),
        })
    });
    json!({
        "ino": file.ino.0, "names": file.names,
        "paths": text.iter().map(|path| String::from_utf8_lossy(path)).collect::<Vec<_>>(),
        "paths_hex": binary.iter().map(|path| hex(path)).collect::<Vec<_>>(),
        "locks": locks.collect::<Vec<_>>(),
    })
}

fn table(files: &[LockedFile], clients: &SessionLabels) -> String {
    let rows = files.iter().flat_map(|file| file.locks.iter().map(|entry| row(file, entry, clients)));
    columns(["FILE", "STATE", "MODE", "KIND", "BYTES", "PROCESS", "CLIENT"], rows.collect())
}

fn row(file: &LockedFile, LockEntry { lock, standing: status }: &LockEntry, clients: &SessionLabels) -> [String; 7] {
    let client = clients.get(&lock.session).map(|label| for_stdout(label.as_bytes()));
    [
        name(file),
        state(*status).into(),
        mode(lock.mode).into(),
        kind(lock.owner).into(),
        range(lock.range),
        lock.pid.to_string(),
        client.unwrap_or_else(|| format!("session {}", lock.session.0)),
    ]
}

fn name(file: &LockedFile) -> String {
    match (file.paths.first(), file.names) {
        (Some(path), ..=1) => for_stdout(path),
        (Some(path), names) => format!("{} (1 of {names} names)", for_stdout(path)),
        (None, 0) => format!("<deleted, inode {}>", file.ino.0),
        // The node sends no path that is very long.
        (None, _) => format!("<inode {}>", file.ino.0),
    }
}

fn range(LockRange { start, end }: LockRange) -> String {
    match (start, end) {
        (0, END_OF_FILE) => "-".into(),
        (start, END_OF_FILE) => format!("{start}-"),
        (start, end) => format!("{start}-{end}"),
    }
}

/// A listing has only held locks and waiting requests, so `Gone` does not occur.
fn state(status: LockStatus) -> &'static str {
    match status {
        LockStatus::Held { .. } => "held",
        LockStatus::Waiting | LockStatus::Gone => "waiting",
    }
}

/// `Unlock` is only a mode of requests, and does not occur in a listing.
fn mode(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Shared => "shared",
        LockMode::Exclusive | LockMode::Unlock => "exclusive",
    }
}

fn kind(owner: LockOwner) -> &'static str {
    match owner {
        LockOwner::Posix(_) => "fcntl",
        LockOwner::Flock(_) => "flock",
    }
}
