//! `keelfs update` and `keelfs sync`, which work on files of a mount, and need no connection to the nodes.

use crate::cli::args::{SyncArgs, UpdateArgs};
use crate::cli::output::{Output, with_bytes};
use keelfs_machine::error::ExitResult;
use keelfs_machine::files::{self, update::Update};
use serde_json::{Value, json};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub fn update(args: UpdateArgs, output: Output) -> ExitResult {
    let UpdateArgs { file, create, rename, ttl, timeout, ignore_input, command } = args;
    let update = Update {
        path: file,
        command,
        ttl_ns: ttl.map(|ttl| ttl.ns),
        may_create: create,
        renames: rename,
        timeout,
        ignores_input: ignore_input,
    };
    let tries = update.run()?;
    if output.json {
        // An error in printing is ignored: the update is made, and a failure would tell the caller to repeat it.
        _ = output.show(&with_path(&update.path, json!({ "tries": tries })), String::new);
    }
    Ok(())
}

pub fn sync(SyncArgs { paths }: SyncArgs, output: Output) -> ExitResult {
    for path in &paths {
        files::sync::sync(path)?;
    }
    if output.json {
        output.show(&Vec::from_iter(paths.iter().map(|path| with_path(path, json!({})))), String::new)?;
    }
    Ok(())
}

fn with_path(path: &Path, object: Value) -> Value {
    with_bytes("path", path.as_os_str().as_bytes(), object)
}
