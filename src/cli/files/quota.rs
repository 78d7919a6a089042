//! `keelfs quota`: the quotas in a part of the tree, and how much of them is used.

use crate::cli::args::QuotaArgs;
use crate::cli::error::{CliResult, ExitError};
use crate::cli::output::{Output, columns, for_stdout};
use crate::cli::remote::Remote;
use crate::client::calls::{Tree, unexpected};
use crate::client::path::TreePath;
use crate::fs::{Answer, Ino, Query, QuotaUse, Refusal};
use crate::volume::Failure;
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

pub async fn quota(args: QuotaArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.remote)?).await?;
    let found = all(&tree, &args.path).await;
    tree.close().await;
    let mut quotas = found.map_err(|failure| failed(&args.path, &failure))?;
    quotas.sort_by(|a, b| a.path.cmp(&b.path));
    output.show(&quotas.iter().map(object).collect::<Vec<_>>(), || match quotas.is_empty() {
        true => format!("no quotas at {} or below", for_stdout(args.path.as_bytes())),
        false => columns(["PATH", "USED", "OF", "FILES", "OF"], quotas.iter().map(row).collect()),
    })
}

async fn all(tree: &Tree, path: &TreePath) -> Result<Vec<QuotaUse>, Failure> {
    let below = tree.resolve(path.as_bytes()).await?.ino;
    let (mut all, mut after) = (Vec::new(), Ino(0));
    loop {
        let query = Query::Quotas { below, after, limit: u32::MAX };
        let quotas = match tree.volume.query(query, tree.deadline()).await? {
            Answer::Quotas(quotas) => quotas,
            other => return Err(unexpected(&other)),
        };
        let Some(last) = quotas.last() else { return Ok(all) };
        after = last.ino;
        all.extend(quotas);
    }
}

fn failed(path: &TreePath, failure: &Failure) -> ExitError {
    match failure {
        Failure::Refused(Refusal::Unsupported) => {
            ExitError::failed("cannot list quotas: the nodes run an earlier release, which has none; upgrade them")
        }
        _ => ExitError::call("list the quotas in", path, failure),
    }
}

fn object(quota: &QuotaUse) -> Value {
    let object = json!({
        "ino": quota.ino.0,
        "bytes": quota.bytes, "bytes_max": quota.quota.bytes,
        "files": quota.files, "files_max": quota.quota.files,
    });
    match TreePath::new(OsStr::from_bytes(&quota.path)) {
        Ok(path) => path.with(object),
        Err(_) => object,
    }
}

fn row(quota: &QuotaUse) -> [String; 5] {
    let limit = |limit: Option<u64>, text: fn(u64) -> String| limit.map_or("-".into(), text);
    let (bytes, files) = (limit(quota.quota.bytes, size), limit(quota.quota.files, |files| files.to_string()));
    [for_stdout(&quota.path), size(quota.bytes), bytes, quota.files.to_string(), files]
}

/// A number of bytes with the largest unit that fits, as `ls -h` prints it: rounded up.
fn size(bytes: u64) -> String {
    let unit = [(1_u64 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")]
        .into_iter()
        .find(|(unit, _)| bytes >= *unit);
    match unit {
        None => bytes.to_string(),
        Some((unit, name)) if bytes.is_multiple_of(unit) || bytes / unit >= 10 => {
            format!("{}{name}", bytes.div_ceil(unit))
        }
        Some((unit, name)) => {
            let tenths = (u128::from(bytes) * 10).div_ceil(unit.into());
            format!("{}.{}{name}", tenths / 10, tenths % 10)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::size;

    #[test]
    fn sizes_are_short_and_never_too_small() {
        let sizes = [0, 1023, 1024, 1025, 10 << 10, (10 << 10) + 1, 3 << 29, 16 << 40, (2 << 30) - 1];
        assert_eq!(sizes.map(size), ["0", "1023", "1K", "1.1K", "10K", "11K", "1.5G", "16T", "2.0G"]);
    }
}
