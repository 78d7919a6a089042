//! `keelfs txn`

use super::watch::escaped;
use crate::cli::args::{TxnArgs, TxnItem};
use crate::cli::error::{CliResult, Context, ExitError};
use crate::cli::output::{Output, with_path};
use crate::cli::remote::Remote;
use crate::client::{Client, Transaction, TreePath};
use crate::limits::TRANSACTION_BYTES_MAX;
use serde_json::json;
use std::fs::{File, Permissions};
use std::io::{Read, Write, stdin};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Of a new file whose content is no regular file.
const MODE: u32 = 0o644;
const PERMISSION_BITS: u32 = 0o777;

pub async fn txn(args: TxnArgs, output: Output) -> CliResult {
    let items = args.items.0;
    if items.is_empty() {
        return Err(ExitError::usage("the transaction is empty: give --if, --if-token, --write, --mv, --rm or --read"));
    }
    if items.iter().filter(|item| matches!(item, TxnItem::Write(_, file) if file == Path::new("-"))).count() > 1 {
        return Err(ExitError::usage("standard input can be the content of only one file: name a file for the others"));
    }
    let remote = Remote::new(&args.remote)?;
    let (mut transaction, mut targets, mut reads) = (Transaction::new(), Vec::new(), Vec::new());
    let mut bytes_left = TRANSACTION_BYTES_MAX;
    for item in items {
        transaction = match item {
            TxnItem::IfVersion(path, version) => transaction.if_version(path, version),
            TxnItem::IfToken(path, token) => transaction.if_token(path, token),
            TxnItem::Write(path, file) => {
                let (contents, mode) = load(&file, bytes_left).context(|| format!("cannot read {}", file.display()))?;
                bytes_left = bytes_left.saturating_sub(contents.len());
                targets.push(path.clone());
                transaction.write_with_mode(path, contents, mode)
            }
            TxnItem::Rename(from, to) => {
                targets.push(to.clone());
                transaction.rename(from, to)
            }
            TxnItem::Remove(path) => {
                targets.push(path.clone());
                transaction.remove(path)
            }
            TxnItem::Read(_, file) if file == Path::new("-") || reads.iter().any(|(_, other)| *other == file) => {
                let why = format!("cannot read into {}: name a local file of its own for each path", file.display());
                return Err(ExitError::usage(why));
            }
            TxnItem::Read(path, file) => {
                reads.push((path, file));
                transaction
            }
        };
    }
    if !reads.is_empty() {
        return remote.with_tree(async |tree| read(tree, &reads, output).await).await;
    }
    let committed = remote.with_tree(async |tree| Ok(tree.commit(&transaction).await?)).await?;
    let files: Vec<_> = targets.iter().zip(committed.versions).filter(|(_, version)| *version > 0).collect();
    show(Some(committed.index), &files, output)
}

/// The content and the mode of a local file. It is cut off after the limit, which the transaction then exceeds.
fn load(file: &Path, bytes_max: usize) -> std::io::Result<(Vec<u8>, u32)> {
    let (source, mode): (Box<dyn Read>, _) = if file == Path::new("-") {
        (Box::new(stdin()), MODE)
    } else {
        let (opened, found) = File::open(file).and_then(|opened| Ok((opened.try_clone()?, opened.metadata()?)))?;
        (Box::new(opened), if found.is_file() { found.permissions().mode() & PERMISSION_BITS } else { MODE })
    };
    let mut contents = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut contents)?;
    Ok((contents, mode))
}

/// No local file is replaced before all of them are complete.
async fn read(tree: &Client, reads: &[(TreePath, PathBuf)], output: Output) -> CliResult {
    let files = tree.read_with_metadata(&reads.iter().map(|(path, _)| path.as_ref()).collect::<Vec<_>>()).await?;
    let mut copies = Vec::new();
    for ((_, to), (metadata, contents)) in reads.iter().zip(&files) {
        let save = || {
            // A link stays, and a device is not replaced.
            let to = to.canonicalize().or_else(|_| std::path::absolute(to))?;
            if to.metadata().is_ok_and(|found| !found.is_file()) {
                return Err(std::io::Error::other("it is not a regular file"));
            }
            let mut copy = tempfile::Builder::new().prefix(".keelfs-").tempfile_in(to.parent().unwrap_or(&to))?;
            copy.write_all(&contents.bytes)?;
            copy.as_file().set_permissions(Permissions::from_mode(metadata.mode() & PERMISSION_BITS))?;
            copy.as_file().sync_all().map(|()| (copy, to))
        };
        copies.push(save().context(|| format!("cannot write {}", to.display()))?);
    }
    for (copy, to) in copies {
        copy.persist(&to).map_err(|failed| failed.error).context(|| format!("cannot write {}", to.display()))?;
    }
    let versions = reads.iter().zip(&files).map(|((path, _), (_, contents))| (path, contents.version));
    show(None, &versions.collect::<Vec<_>>(), output)
}

fn show(index: Option<u64>, files: &[(&TreePath, u64)], output: Output) -> CliResult {
    if !output.json {
        return files
            .iter()
            .try_for_each(|(path, version)| output.print_text(&format!("{version}\t{}", escaped(path.as_ref()))));
    }
    let files: Vec<_> = files.iter().map(|(path, version)| with_path(path, json!({ "version": version }))).collect();
    output.show(&json!({ "index": index, "files": files }), String::new)
}
