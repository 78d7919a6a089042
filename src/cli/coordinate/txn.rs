//! `keelfs txn`

use super::watch::escaped;
use crate::cli::access::{self, Change};
use crate::cli::args::{GivenPath, TxnArgs, TxnItem};
use crate::cli::files::ttl::warn_of_removal;
use crate::cli::output::{Output, with_path};
use crate::cli::{modes, paths, resolve};
use crate::client::{Client, Transaction, TreePath};
use crate::limits::TRANSACTION_BYTES_MAX;
use crate::machine::error::{Context, ExitError, ExitResult};
use crate::machine::remote::Remote;
use serde_json::json;
use std::fs::File;
use std::io::{Read, Write, stdin};
use std::path::{Path, PathBuf};

pub async fn txn(args: TxnArgs, output: Output) -> ExitResult {
    let items = args.items.0;
    if items.is_empty() {
        return Err(ExitError::usage("the transaction is empty: give --if, --if-token, --write, --mv, --rm or --read"));
    }
    if items.iter().filter(|item| matches!(item, TxnItem::Write(_, file) if file == Path::new("-"))).count() > 1 {
        return Err(ExitError::usage("standard input can be the content of only one file: name a file for the others"));
    }
    let given: Vec<_> = items.iter().cloned().flat_map(TxnItem::paths).collect();
    let (remote, mut paths) = resolve::all(&args.remote, &given).await?;
    let items: Vec<_> = items.into_iter().map(|item| item.map(|given| (given, paths.remove(0)))).collect();
    for item in &items {
        Box::pin(check_given(&remote, item)).await?;
    }
    let items: Vec<_> = items.into_iter().map(|item| item.map(|(_, path)| path)).collect();
    let (mut transaction, mut targets, mut reads) = (Transaction::new(), Vec::new(), Vec::new());
    let mut bytes_left = TRANSACTION_BYTES_MAX;
    for item in items.clone() {
        transaction = match item {
            TxnItem::IfVersion(path, version) => transaction.if_version(path, version),
            TxnItem::IfToken(path, token) => transaction.if_token(path, token),
            TxnItem::Write(path, file) => {
                let contents = load(&file, bytes_left).context(|| format!("cannot read {}", file.display()))?;
                bytes_left = bytes_left.saturating_sub(contents.len());
                targets.push(path.clone());
                transaction.write_with_mode(path, contents, modes::of_source(&file))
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
    let run = async |tree: &Client| {
        check_paths(tree, &items).await?;
        if !reads.is_empty() {
            return read(tree, &reads, output).await;
        }
        let transaction = transaction.with_umask_of(tree).await?;
        let written =
            items.iter().filter_map(|item| if let TxnItem::Write(path, _) = item { Some(path) } else { None });
        let committed = warn_of_removal(tree, written, Box::pin(tree.commit(&transaction))).await?;
        let files: Vec<_> = targets.iter().zip(committed.versions).filter(|(_, version)| *version > 0).collect();
        show(Some(committed.index), &files, output)
    };
    remote.with_tree(run).await
}

/// The checks that depend on how a path was given.
async fn check_given(remote: &Remote, item: &TxnItem<(GivenPath, TreePath)>) -> ExitResult {
    match item {
        TxnItem::Read((given, path), _) => resolve::check_link(remote, given, path).await,
        TxnItem::Rename((given_from, from), (given_to, to)) => {
            resolve::check_target(remote, (given_from, from), given_to, "use mv(1)").await?;
            access::check_moved(remote, given_from, from, to).await?;
            access::check(remote, given_to, to, Change::Unlink).await
        }
        TxnItem::Write((given, path), _) => access::check(remote, given, path, Change::Write).await,
        TxnItem::Remove((given, path)) => access::check(remote, given, path, Change::Unlink).await,
        TxnItem::IfVersion(..) | TxnItem::IfToken(..) => Ok(()),
    }
}

async fn check_paths(tree: &Client, items: &[TxnItem<TreePath>]) -> ExitResult {
    for item in items {
        match item {
            TxnItem::IfVersion(path, _)
            | TxnItem::IfToken(path, _)
            | TxnItem::Read(path, _)
            | TxnItem::Write(path, _) => paths::check_file(tree, path).await?,
            TxnItem::Remove(path) => paths::check_source(tree, path).await?,
            TxnItem::Rename(from, to) => {
                paths::check_source(tree, from).await?;
                paths::check_target(tree, from, to).await?;
            }
        }
    }
    Ok(())
}

/// The content of a local file. It is cut off after the limit, which the transaction then exceeds.
fn load(file: &Path, bytes_max: usize) -> std::io::Result<Vec<u8>> {
    let source: Box<dyn Read> = if file == "-" { Box::new(stdin()) } else { Box::new(File::open(file)?) };
    let mut contents = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut contents)?;
    Ok(contents)
}

/// No local file is replaced before all of them are complete.
async fn read(tree: &Client, reads: &[(TreePath, PathBuf)], output: Output) -> ExitResult {
    let files = tree.read_with_metadata(&reads.iter().map(|(path, _)| path.as_ref()).collect::<Vec<_>>(), true).await?;
    let mut copies = Vec::new();
    for ((_, to), (metadata, contents)) in reads.iter().zip(&files) {
        let save = || {
            let to = modes::target(to)?;
            let mut copy = modes::copy_beside(&to, metadata.mode())?;
            copy.write_all(&contents.bytes)?;
            copy.as_file().sync_all().map(|()| (copy, to))
        };
        copies.push(save().context(|| format!("cannot write {}", to.display()))?);
    }
    for (copy, to) in copies {
        modes::install(copy, &to).context(|| format!("cannot write {}", to.display()))?;
    }
    let versions = reads.iter().zip(&files).map(|((path, _), (_, contents))| (path, contents.version));
    show(None, &versions.collect::<Vec<_>>(), output)
}

fn show(index: Option<u64>, files: &[(&TreePath, u64)], output: Output) -> ExitResult {
    if !output.json {
        return files
            .iter()
            .try_for_each(|(path, version)| output.print_text(&format!("{version}\t{}", escaped(path.as_ref()))));
    }
    let files: Vec<_> = files.iter().map(|(path, version)| with_path(path, json!({ "version": version }))).collect();
    output.show(&json!({ "index": index, "files": files }), String::new)
}
