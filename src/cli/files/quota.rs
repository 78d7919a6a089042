//! `keelfs quota`: the quotas in a part of the tree, and how much of them is used.

use crate::cli::args::QuotaArgs;
use crate::cli::output::{self, Output, columns, for_stdout};
use crate::cli::resolve;
use keelfs_base::text::size;
use keelfs_client::{Client, TreePath};
use keelfs_fs::{Ino, QuotaUse};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_proxy::{Failure, ask};
use serde_json::{Value, json};

pub async fn quota(args: QuotaArgs, output: Output) -> ExitResult {
    let (remote, named_path) = &resolve::path(&args.remote, &args.path).await?;
    let path = &resolve::examined(remote, &args.path, named_path).await?;
    let found = fetch_quotas(&remote.tree().await?, path).await;
    let mut quotas = found.map_err(|failure| failed(path, &failure))?;
    quotas.sort_by(|a, b| a.path.cmp(&b.path));
    output.show(&quotas.iter().map(to_json).collect::<Vec<_>>(), || {
        if quotas.is_empty() {
            format!("no quotas at {} or below", for_stdout(path.as_bytes()))
        } else {
            columns(["PATH", "USED", "OF", "FILES", "OF"], quotas.iter().map(row).collect())
        }
    })
}

/// The quotas at or below `path`. They come in pages, ordered by inode number.
async fn fetch_quotas(tree: &Client, path: &TreePath) -> Result<Vec<QuotaUse>, Failure> {
    let top_ino = tree.resolve(path).await?.ino;
    let mut all = Vec::new();
    let mut after = Ino(0);
    // The node limits the size of a page anyway.
    let no_page_limit = u32::MAX;
    loop {
        let quotas = tree.ask(ask::quotas(top_ino, after, no_page_limit)).await?;
        let Some(last) = quotas.last() else { return Ok(all) };
        after = last.ino;
        all.extend(quotas);
    }
}

fn failed(path: &TreePath, failure: &Failure) -> ExitError {
    ExitError::call("list the quotas in", path, failure)
}

fn to_json(quota: &QuotaUse) -> Value {
    let object = json!({
        "ino": quota.ino.0,
        "bytes": quota.bytes, "bytes_max": quota.quota.bytes,
        "files": quota.files, "files_max": quota.quota.files,
    });
    match TreePath::new(&quota.path) {
        Ok(path) => output::with_path(&path, object),
        // For a path that is too long, the node sends `<inode N>`.
        Err(_) => object,
    }
}

fn row(quota: &QuotaUse) -> [String; 5] {
    // Sizes are shown in the syntax in which a quota is set, which has no letter B.
    let size = |bytes| size(bytes).replace('B', "");
    let bytes_max = quota.quota.bytes.map_or("-".into(), size);
    let files_max = quota.quota.files.map_or("-".into(), |files| files.to_string());
    [for_stdout(&quota.path), size(quota.bytes), bytes_max, quota.files.to_string(), files_max]
}
