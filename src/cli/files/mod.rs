//! The verbs on files: `read`, `write`, `cas`, `rm`, `stat`, `ttl`. [`names`](names) has the others.
//!
//! They use the cluster directly, without a mount. So the kernel checks no permissions: anybody who can connect to a node may
//! read and change everything. New files belong to the user who runs the verb.

pub mod backup;
pub mod cp;
pub mod names;
pub mod quota;
pub mod restore;

use crate::cli::args::values::Ttl;
use crate::cli::args::{CasArgs, ContentArgs, PathArgs, RmArgs, StatArgs, TtlArgs, WriteArgs};
use crate::cli::error::{CliResult, Exit, ExitError};
use crate::cli::output::{self, Output};
use crate::cli::remote::Remote;
use crate::client::calls::{Tree, own_credentials};
use crate::client::path::TreePath;
use crate::client::remove::remove_all;
use crate::client::write::{self, Content, Target};
use crate::fs::*;
use crate::volume::{Failure, Freshness};
use bytes::Bytes;
use serde_json::json;
use std::time::Instant;

/// How much of a file is read in one step, in bytes.
const READ_STEP: u32 = 4 << 20;
/// The largest file that can be printed as JSON, which is one value and held in memory as a whole.
const JSON_BYTES_MAX: u64 = 64 << 20;

/// `keelfs read`
pub async fn read(args: PathArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.remote)?).await?;
    let result = read_file(&tree, &args.path, output).await;
    tree.close().await;
    result
}

async fn read_file(tree: &Tree, path: &TreePath, output: Output) -> CliResult {
    let failed = |failure: Failure| ExitError::call("read", path, &failure);
    let file = tree.resolve(path.as_bytes()).await.map_err(failed)?;
    check_is_file(&file, "read", path)?;
    if file.size <= u64::from(READ_STEP) {
        return copy_out(tree, &file, path, output).await;
    }
    // An open file keeps its content when it is removed or replaced. Only a session can have open files.
    tree.volume.session(tree.deadline()).await.map_err(failed)?;
    let counted = tree.volume.opened(file.ino);
    let result = copy_out(tree, &file, path, output).await;
    if counted {
        tree.volume.closed(file.ino);
    }
    result
}

/// Each step reads a single version. If the file changes between two steps, this fails: the output so far is the beginning of an
/// older version.
async fn copy_out(tree: &Tree, file: &Attributes, path: &TreePath, output: Output) -> CliResult {
    let (mut collected, mut offset, mut first) = (Vec::new(), 0, None);
    loop {
        let step = tree.volume.read_as(file.ino, offset, READ_STEP, Freshness::Linearizable, tree.deadline()).await;
        let (head, piece) = step.map_err(|failure| ExitError::call("read", path, &failure))?;
        let version = *first.get_or_insert(head.version);
        if head.version != version {
            let (seen, now) = (version.0, head.version.0);
            let what = format!("{path} changed while it was read, from version {seen} to {now}");
            return Err(ExitError::failed(format!("{what}: the output is incomplete; read it again")));
        }
        if output.json && head.size > JSON_BYTES_MAX {
            let what = format!("{path} has {} bytes, and JSON output is limited to {JSON_BYTES_MAX}", head.size);
            return Err(ExitError::failed(format!("{what}: read it without --json")));
        }
        offset += piece.len() as u64;
        if output.json {
            collected.extend_from_slice(&piece)
        } else if !output::raw(&piece)? {
            return Ok(());
        }
        if offset >= head.size || piece.is_empty() {
            return if output.json {
                output.show(&content_json(path, version, collected), String::new)
            } else {
                Ok(())
            };
        }
    }
}

fn content_json(path: &TreePath, version: LogIndex, content: Vec<u8>) -> serde_json::Value {
    let size = content.len();
    match String::from_utf8(content) {
        Ok(text) => path.with(json!({ "version": version.0, "size": size, "text": text })),
        Err(binary) => path.with(json!({ "version": version.0, "size": size, "hex": output::hex(binary.as_bytes()) })),
    }
}

fn check_is_file(file: &Attributes, action: &str, path: &TreePath) -> CliResult {
    match file.kind {
        FileKind::File => Ok(()),
        FileKind::Directory => Err(ExitError::failed(format!("cannot {action} {path}: is a directory"))),
        FileKind::Symlink => Err(ExitError::failed(format!(
            "cannot {action} {path}: is a symbolic link, and this command does not follow links"
        ))),
        _ => Err(ExitError::failed(format!("cannot {action} {path}: is not a regular file"))),
    }
}

/// `keelfs write`
pub async fn write(args: WriteArgs, output: Output) -> CliResult {
    let (tree, content) = prepare(&args.content).await?;
    let target = Target::new(&args.path, Expected::Anything, expiry(args.content.ttl))?;
    let result = write::put(&tree, &target, content).await;
    let result = result.map_err(|error| error.into_exit_error("write", &args.path));
    let shown = match result {
        Ok(version) => show_version(output, &args.path, version),
        Err(error) => Err(error),
    };
    tree.close().await;
    shown
}

/// `keelfs cas`
pub async fn cas(args: CasArgs, output: Output) -> CliResult {
    let (tree, content) = prepare(&args.content).await?;
    let expected = Expected::Version(LogIndex(args.version));
    let target = Target::new(&args.path, expected, expiry(args.content.ttl))?;
    let result = match write::put(&tree, &target, content).await {
        Ok(version) => show_version(output, &args.path, version),
        Err(error) => explain_mismatch(&tree, &args, error, output).await,
    };
    tree.close().await;
    result
}

async fn prepare(args: &ContentArgs) -> CliResult<(Tree, Content)> {
    let remote = Remote::new(&args.remote)?;
    let content = Content::open(&args.file)?;
    Ok((Tree::connect(&remote).await?, content))
}

/// Without a new expiry, `write` and `cas` clear the old one.
fn expiry(ttl: Option<Ttl>) -> ExpiryChange {
    match ttl {
        Some(Ttl { ns }) if ns > 0 => ExpiryChange::After { ns },
        _ => ExpiryChange::Clear,
    }
}

fn show_version(output: Output, path: &TreePath, version: LogIndex) -> CliResult {
    output.show(&path.with(json!({ "version": version.0 })), || version.0.to_string())
}

/// The error of a failed `cas`. If the version differs, the current one is printed.
async fn explain_mismatch(tree: &Tree, args: &CasArgs, error: write::Error, output: Output) -> CliResult {
    let current = match error {
        write::Error::Call(Failure::Refused(Refusal::VersionMismatch { current })) => current,
        write::Error::Call(Failure::Refused(Refusal::NameTaken)) => {
            let now = tree.resolve(args.path.as_bytes()).await;
            now.map_err(|failure| ExitError::call("cas", &args.path, &failure))?.version
        }
        other => return Err(other.into_exit_error("cas", &args.path)),
    };
    show_version(output, &args.path, current)?;
    let (path, wanted, current) = (&args.path, args.version, current.0);
    Err(ExitError::new(
        Exit::VersionMismatch,
        match (wanted, current) {
            (_, 0) => format!("cannot cas {path}: it does not exist, and version {wanted} was expected"),
            (0, _) => {
                format!("cannot cas {path}: it exists with version {current}, and version 0 requires that it does not")
            }
            _ => format!("cannot cas {path}: its version is {current}, not {wanted}; it was changed in the meantime"),
        },
    ))
}

/// `keelfs rm`
pub async fn rm(args: RmArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.at.remote)?).await?;
    let result = match args.recursive {
        true => remove_with_entries(&tree, &args.at.path).await,
        false => remove(&tree, &args.at.path, args.directory).await,
    };
    tree.close().await;
    result?;
    if output.json { output.show(&args.at.path.with(json!({ "removed": true })), String::new) } else { Ok(()) }
}

async fn remove_with_entries(tree: &Tree, path: &TreePath) -> CliResult {
    let failed = |failure: Failure| ExitError::call("remove", path, &failure);
    let (parent, name) = write::place(path, "remove")?;
    let parent = tree.resolve(parent).await.map_err(failed)?.ino;
    let attributes = tree.resolve(path.as_bytes()).await.map_err(failed)?;
    remove_all(tree, parent, &DirectoryEntry { name, cookie: 0, attributes }).await.map_err(failed)
}

async fn remove(tree: &Tree, path: &TreePath, directory: bool) -> CliResult {
    let failed = |failure: Failure| ExitError::call("remove", path, &failure);
    let (parent, name) = write::place(path, "remove")?;
    let parent = tree.resolve(parent).await.map_err(failed)?.ino;
    let deadline = tree.deadline();
    // After `Raced` the name stands for another file than before: remove that one instead.
    loop {
        let seen = tree.resolve(path.as_bytes()).await.map_err(failed)?;
        let (name, expected) = (name.clone(), Some(seen.ino));
        let command = match seen.kind {
            FileKind::Directory if !directory => {
                let why = "is a directory; use --directory to remove an empty directory";
                return Err(ExitError::failed(format!("cannot remove {path}: {why}")));
            }
            FileKind::Directory => Command::RemoveDirectory { parent, name, expected },
            _ => Command::Unlink { parent, name, expected },
        };
        match tree.submit(command, Bytes::new()).await {
            Err(Failure::Refused(Refusal::Raced)) if Instant::now() < deadline => continue,
            result => return result.map(drop).map_err(failed),
        }
    }
}

/// `keelfs stat`
pub async fn stat(args: StatArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.at.remote)?).await?;
    let path = &args.at.path;
    let failed = |failure: Failure| ExitError::call("stat", path, &failure);
    let file = tree.resolve(path.as_bytes()).await.map_err(failed)?;
    if args.version_only {
        return show_version(output, path, file.version);
    }
    let ttl = tree.ttl(file.ino).await.map_err(failed)?;
    output.show(&stat_json(path, &file, ttl.as_deref()), || stat_text(path, &file, ttl.as_deref()))
}

fn stat_json(path: &TreePath, file: &Attributes, ttl: Option<&str>) -> serde_json::Value {
    path.with(json!({
        "kind": kind(file.kind), "ino": file.ino.0, "size": file.size,
        "allocated": file.allocated, "mode": format!("{:04o}", file.mode), "nlink": file.nlink,
        "uid": file.uid, "gid": file.gid, "version": file.version.0, "change": file.change.0,
        "ttl_seconds": ttl.and_then(|seconds| seconds.parse::<u64>().ok()),
        "mtime": rfc3339(file.mtime), "ctime": rfc3339(file.ctime), "btime": rfc3339(file.btime),
    }))
}

fn stat_text(path: &TreePath, file: &Attributes, ttl: Option<&str>) -> String {
    let ttl = ttl.map_or("none".into(), |seconds| format!("{seconds} s left"));
    [
        format!("path     {}", output::for_stdout(path.as_bytes())),
        format!("kind     {}, {} bytes", kind(file.kind), file.size),
        format!("version  {}", file.version.0),
        format!("change   {}", file.change.0),
        format!("expiry   {ttl}"),
        format!("mode     {:04o}, uid {}, gid {}, {} links", file.mode, file.uid, file.gid, file.nlink),
        format!("modified {}", rfc3339(file.mtime)),
        format!("inode    {}", file.ino.0),
    ]
    .join("\n")
}

pub fn kind(kind: FileKind) -> &'static str {
    match kind {
        FileKind::File => "file",
        FileKind::Directory => "directory",
        FileKind::Symlink => "symbolic link",
        FileKind::Fifo => "fifo",
        FileKind::Socket => "socket",
        FileKind::CharDevice => "character device",
        FileKind::BlockDevice => "block device",
    }
}

fn rfc3339(time: Timestamp) -> String {
    let since = std::time::Duration::new(time.seconds.unsigned_abs(), if time.seconds < 0 { 0 } else { time.nanos });
    let at = match time.seconds {
        0.. => std::time::UNIX_EPOCH.checked_add(since),
        _ => None,
    };
    match at {
        // humantime prints the years 1970 to 9999.
        Some(at) if time.seconds < 253_402_300_800 => humantime::format_rfc3339_millis(at).to_string(),
        _ => format!("{} s since 1970", time.seconds),
    }
}

/// `keelfs ttl`
pub async fn ttl(args: TtlArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.at.remote)?).await?;
    let result = show_or_set_ttl(&tree, &args, output).await;
    tree.close().await;
    result
}

async fn show_or_set_ttl(tree: &Tree, args: &TtlArgs, output: Output) -> CliResult {
    let path = &args.at.path;
    let action = if args.duration.is_some() { "set the expiry of" } else { "read the expiry of" };
    let failed = |failure: Failure| ExitError::call(action, path, &failure);
    let ino = tree.resolve(path.as_bytes()).await.map_err(failed)?.ino;
    if let Some(ttl) = args.duration {
        let command = Command::SetExpiry { ino, expiry: expiry(Some(ttl)) };
        tree.submit(command, Bytes::new()).await.map_err(failed)?;
    }
    let left = tree.ttl(ino).await.map_err(failed)?;
    let seconds = left.as_deref().and_then(|seconds| seconds.parse::<u64>().ok());
    output.show(&path.with(json!({ "ttl_seconds": seconds })), || left.unwrap_or_else(|| "none".into()))
}

/// Give the root directory of a new tree, which belongs to root, to the current user. Otherwise a user who is not root could not
/// write to the mount of a cluster that he started.
pub async fn take_root_directory(remote: &Remote) -> CliResult {
    let tree = Tree::connect(remote).await?;
    let failed = |failure: Failure| ExitError::call("take over", "/", &failure);
    let root = tree.resolve(b"/").await.map_err(failed)?;
    if root.uid == 0 {
        let Credentials { uid, gid } = own_credentials();
        let changes = AttributeChanges { uid: Some(uid), gid: Some(gid), ..AttributeChanges::default() };
        tree.submit(Command::SetAttributes { ino: root.ino, changes }, Bytes::new()).await.map_err(failed)?;
    }
    tree.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_of_zero_clears_the_expiry() {
        assert_eq!(expiry(Some(Ttl { ns: 5 })), ExpiryChange::After { ns: 5 });
        assert_eq!(expiry(Some(Ttl { ns: 0 })), ExpiryChange::Clear);
        assert_eq!(expiry(None), ExpiryChange::Clear);
    }

    #[test]
    fn times_outside_the_calendar_are_printed_as_seconds() {
        assert_eq!(rfc3339(Timestamp { seconds: 0, nanos: 1_000_000 }), "1970-01-01T00:00:00.001Z");
        for seconds in [i64::MIN, -1, i64::MAX, 253_402_300_800] {
            assert_eq!(rfc3339(Timestamp { seconds, nanos: 999_999_999 }), format!("{seconds} s since 1970"));
        }
    }
}
