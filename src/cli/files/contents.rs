//! `keelfs read`, which prints a file, and `keelfs write` and `keelfs cas`, which replace the whole content of a file.

use super::input::Input;
use super::stat::show_version;
use super::ttl::warn_of_snapshots;
use crate::cli::access::{self, Change};
use crate::cli::args::{CasArgs, ContentArgs, GivenPath, ReadArgs, WriteArgs};
use crate::cli::output::{self, Output, with_path};
use crate::cli::{modes, paths, resolve};
use keelfs_client::{Client, ErrorKind, Reader, TreePath, WriteOptions};
use keelfs_machine::console;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use serde_json::json;
use std::time::Duration;

/// The content is one JSON value, and so is held in memory as a whole.
const JSON_BYTES_MAX: u64 = 64 << 20;

pub async fn read(ReadArgs { at: args, snapshot }: ReadArgs, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.remote, &args.path).await?;
    Box::pin(resolve::check_link(remote, &args.path, path)).await?;
    let read = async |live: &Client| {
        let client = &paths::tree(live, snapshot).await?;
        if output.json { print_json(client, path, output).await } else { print(client, path).await }
    };
    remote.with_tree(read).await
}

/// Most paths have no symbolic links, so they are looked for only after a refusal.
async fn open(client: &Client, path: &TreePath) -> ExitResult<Reader> {
    if !path.spelling().is_directory {
        match client.open(path).await {
            Err(error) if error.kind() != ErrorKind::Unavailable => {}
            opened => return Ok(opened?),
        }
    }
    Ok(client.open(paths::followed(client, "read", path).await?).await?)
}

async fn print(client: &Client, path: &TreePath) -> ExitResult {
    let mut reader = open(client, path).await?;
    while let Some(chunk) = reader.chunk().await.map_err(|error| error.and("the output is incomplete"))? {
        let has_reader = console::raw(&chunk)?;
        if !has_reader {
            break;
        }
    }
    Ok(())
}

async fn print_json(client: &Client, path: &TreePath, output: Output) -> ExitResult {
    let mut reader = open(client, path).await?;
    if reader.size() > JSON_BYTES_MAX {
        let what = format!("{path} has {} bytes, and JSON output is limited to {JSON_BYTES_MAX}", reader.size());
        return Err(ExitError::failed(format!("{what}: read it without --json")));
    }
    let mut content = Vec::new();
    let size = reader.copy_to(&mut content).await?;
    let version = reader.version();
    let object = match String::from_utf8(content) {
        Ok(text) => json!({ "version": version, "size": size, "text": text }),
        Err(binary) => json!({ "version": version, "size": size, "hex": output::hex(binary.as_bytes()) }),
    };
    output.show(&with_path(path, object), String::new)
}

pub async fn write(args: WriteArgs, output: Output) -> ExitResult {
    put(&args.path, &args.content, None, output).await
}

pub async fn cas(args: CasArgs, output: Output) -> ExitResult {
    put(&args.path, &args.content, Some(args.version), output).await
}

async fn put(given: &GivenPath, args: &ContentArgs, if_version: Option<u64>, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.remote, given).await?;
    access::check(remote, given, path, Change::with_ttl(args.ttl)).await?;
    let input = Input::open(&args.file)?;
    remote
        .with_tree(async |client| {
            paths::check_file(client, path).await?;
            Box::pin(write_input(client, path, input, args, if_version, output)).await?;
            Box::pin(warn_of_snapshots(client, path, args.ttl)).await;
            Ok(())
        })
        .await
}

/// Prints the file's new version, or after a mismatch its current one.
async fn write_input(
    client: &Client,
    path: &TreePath,
    input: Input,
    args: &ContentArgs,
    if_version: Option<u64>,
    output: Output,
) -> ExitResult {
    let mut options = WriteOptions::new().new_mode(modes::of_source(&args.file));
    if let Some(ttl) = args.ttl {
        options = options.ttl(Duration::from_nanos(ttl.ns));
    }
    if let Some(version) = if_version {
        options = options.if_version(version);
    }

    match client.write_from(path, input, options).await {
        Ok(file) => show_version(output, path, file.version()),
        Err(error) => {
            let (ErrorKind::VersionMismatch { current }, Some(wanted)) = (error.kind(), if_version) else {
                return Err(error.into());
            };
            show_version(output, path, current)?;
            Err(ExitError::new(Exit::VersionMismatch, format!("cannot cas {path}: {}", mismatch(wanted, current))))
        }
    }
}

/// Version 0 stands for a file that does not exist.
fn mismatch(wanted: u64, current: u64) -> String {
    match (wanted, current) {
        // The current version is looked up after the refusal, so the file may be gone by then.
        (0, 0) => "it existed, and was removed since".into(),
        (0, _) => format!("it exists with version {current}, and version 0 requires that it does not"),
        _ => format!("its version is {current}, not {wanted}; it was changed in the meantime"),
    }
}
