//! `keelfs stat`, and the forms in which all subcommands print a file's version, kind and times.

use crate::cli::args::StatArgs;
use crate::cli::output::{self, Output, with_path};
use crate::cli::{paths, resolve};
use keelfs_client::TreePath;
use keelfs_fs::{Attributes, FileKind, Timestamp};
use keelfs_machine::error::{ExitError, ExitResult};
use serde_json::json;

pub async fn stat(args: StatArgs, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.at.remote, &args.at.path).await?;
    let client = &remote.tree().await?;
    // As with stat(1), a link at the end of the path is shown itself.
    let resolved = &paths::followed_above(client, "stat", path).await?;
    if args.version_only {
        return show_version(output, path, client.metadata(resolved).await?.version());
    }

    let found = client.on_file(resolved, |file| async move { Ok((file, client.seconds_left(file.ino).await?)) }).await;
    let (file, ttl_seconds) = found.map_err(|failure| ExitError::call("stat", path, &failure))?;
    output.show(&stat_json(path, &file, ttl_seconds), || stat_text(path, &file, ttl_seconds))
}

pub fn show_version(output: Output, path: &TreePath, version: u64) -> ExitResult {
    output.show(&with_path(path, json!({ "version": version })), || version.to_string())
}

fn stat_json(path: &TreePath, file: &Attributes, ttl_seconds: Option<u64>) -> serde_json::Value {
    with_path(
        path,
        json!({
            "kind": kind(file.kind), "ino": file.ino.0, "size": file.size,
            "allocated": file.allocated, "mode": format!("{:04o}", file.mode), "nlink": file.nlink,
            "uid": file.uid, "gid": file.gid, "version": file.version.0, "change": file.change.0,
            "ttl_seconds": ttl_seconds,
            "mtime": rfc3339(file.mtime), "ctime": rfc3339(file.ctime), "btime": rfc3339(file.btime),
        }),
    )
}

fn stat_text(path: &TreePath, file: &Attributes, ttl_seconds: Option<u64>) -> String {
    let ttl = ttl_seconds.map_or("none".into(), |seconds| format!("{seconds} s left"));
    let links = if file.nlink == 1 { "1 link".into() } else { format!("{} links", file.nlink) };
    [
        format!("path     {}", output::for_stdout(path.as_bytes())),
        format!("kind     {}, {} bytes", kind(file.kind), file.size),
        format!("version  {}", file.version.0),
        format!("change   {}", file.change.0),
        format!("expiry   {ttl}"),
        format!("mode     {:04o}, uid {}, gid {}, {links}", file.mode, file.uid, file.gid),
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

/// humantime prints only the years 1970 to 9999, so other times are in seconds.
pub fn rfc3339(time: Timestamp) -> String {
    const YEAR_10000_SECONDS: i64 = 253_402_300_800;
    if !(0..YEAR_10000_SECONDS).contains(&time.seconds) {
        return format!("{} s since 1970", time.seconds);
    }
    let since_1970 = std::time::Duration::new(time.seconds.unsigned_abs(), time.nanos);
    humantime::format_rfc3339_millis(std::time::UNIX_EPOCH + since_1970).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_outside_the_calendar_are_printed_as_seconds() {
        assert_eq!(rfc3339(Timestamp { seconds: 0, nanos: 1_000_000 }), "1970-01-01T00:00:00.001Z");
        for seconds in [i64::MIN, -1, i64::MAX, 253_402_300_800] {
            assert_eq!(rfc3339(Timestamp { seconds, nanos: 999_999_999 }), format!("{seconds} s since 1970"));
        }
    }
}
