//! `keelfs locks`: who holds or waits for which lock, on which file.

use super::sessions::cannot_list;
use crate::cli::args::LocksArgs;
use crate::cli::output::{Output, columns, for_stdout, hex};
use crate::cli::resolve;
use crate::client::Client;
use crate::fs::{Ino, LockEntry, LockMode, LockOwner, LockRange, LockStatus, LockedFile, SessionId};
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote;
use crate::proxy::Failure;
use crate::proxy::ask::{self, LockedFiles};
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// How many locks are requested at a time.
const PAGE_LOCKS: u32 = 1000;

/// The label of each session, which names its client.
type SessionLabels = BTreeMap<SessionId, String>;

/// `keelfs locks`
pub async fn locks(args: LocksArgs, output: Output) -> ExitResult {
    let (remote, paths) = resolve::all(&args.remote, &args.path).await?;
    let tree = remote.tree().await?;
    let under = match args.path.as_ref().zip(paths.first()) {
        None => Ino::ROOT,
        Some((given, path)) => {
            let found = tree.resolve(&resolve::examined(&remote, given, path).await?).await;
            found.map_err(|failure| ExitError::call("list the locks of", path, &failure))?.ino
        }
    };
    let (files, clients) = all(&tree, under).await.map_err(|failure| cannot_list("locks", &failure))?;
    output.show(&files.iter().map(|file| object(file, &clients)).collect::<Vec<_>>(), || {
        if files.is_empty() { "no locks".into() } else { table(&files, &clients) }
    })
}

/// The locked files at or below `under`, and the labels of all sessions.
async fn all(tree: &Client, under: Ino) -> Result<(Vec<LockedFile>, SessionLabels), Failure> {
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

/// A file and its locks as JSON. Paths that are not UTF-8 are listed in hexadecimal, because JSON has only text.
fn object(file: &LockedFile, clients: &SessionLabels) -> Value {
    let (text, binary): (Vec<&Bytes>, Vec<&Bytes>) =
        file.paths.iter().partition(|path| std::str::from_utf8(path).is_ok());
    let locks = file.locks.iter().map(|LockEntry { lock, standing }| {
        json!({
            "state": state(*standing), "mode": mode(lock.mode), "kind": kind(lock.owner),
            "start": lock.range.start, "end": Some(lock.range.end).filter(|end| *end != u64::MAX),
            "generation": if let LockStatus::Held { generation } = standing { Some(generation) } else { None },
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

fn row(file: &LockedFile, LockEntry { lock, standing }: &LockEntry, clients: &SessionLabels) -> [String; 7] {
    let client = clients.get(&lock.session).map(|label| for_stdout(label.as_bytes()));
    [
        name(file),
        state(*standing).into(),
        mode(lock.mode).into(),
        kind(lock.owner).into(),
        range(lock.range),
        lock.pid.to_string(),
        client.unwrap_or_else(|| format!("session {}", lock.session.0)),
    ]
}

/// One of the file's paths, and how many other names it has.
fn name(file: &LockedFile) -> String {
    match (file.paths.first(), file.names) {
        (Some(path), ..=1) => for_stdout(path),
        (Some(path), names) => format!("{} (1 of {names} names)", for_stdout(path)),
        (None, 0) => format!("<deleted, inode {}>", file.ino.0),
        (None, _) => format!("<inode {}>", file.ino.0),
    }
}

/// The column `BYTES`: the first and the last locked byte, or `-` for the whole file.
fn range(LockRange { start, end }: LockRange) -> String {
    match (start, end) {
        (0, u64::MAX) => "-".into(),
        (start, u64::MAX) => format!("{start}-"),
        (start, end) => format!("{start}-{end}"),
    }
}

fn state(standing: LockStatus) -> &'static str {
    match standing {
        LockStatus::Held { .. } => "held",
        LockStatus::Waiting | LockStatus::Gone => "waiting",
    }
}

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
