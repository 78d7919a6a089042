//! `keelfs txn`: checks and changes several files in one step, or reads several files as of one moment.
//!
//! The parser refuses `--read` together with the options that check or change files, so one call either reads or
//! commits.

use super::watch::escaped;
use crate::cli::access::{self, Change};
use crate::cli::args::{GivenPath, RemoteArgs, TxnArgs, TxnItem, TxnItems};
use crate::cli::output::{Output, with_path};
use crate::cli::{modes, paths, resolve};
use keelfs_base::limits::TRANSACTION_BYTES_MAX;
use keelfs_client::{Client, ErrorKind, Transaction, TreePath};
use keelfs_fs::FileKind;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use serde_json::json;
use std::fs::File;
use std::io::{Read, Write, stdin};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

struct Prepared {
    transaction: Transaction,
    /// For each change in order, the path that it writes, renames to, or removes.
    targets: Vec<TreePath>,
    /// For each `--read`, the file of the tree and the local file that gets its content.
    reads: Vec<(TreePath, PathBuf)>,
}

pub async fn txn(args: TxnArgs, output: Output) -> ExitResult {
    let TxnItems(given_items) = args.items;
    if given_items.is_empty() {
        return Err(ExitError::usage("the transaction is empty: give --if, --if-token, --write, --mv, --rm or --read"));
    }
    let reads_stdin = |item: &&TxnItem| matches!(item, TxnItem::Write(_, file) if file == Path::new("-"));
    if given_items.iter().filter(reads_stdin).count() > 1 {
        return Err(ExitError::usage("standard input can be the content of only one file: name a file for the others"));
    }

    let (remote, items) = resolve_items(&args.remote, given_items).await?;
    let Prepared { transaction, targets, reads } = prepare(&items)?;

    let run = async |tree: &Client| {
        check_paths(tree, &items).await?;
        if reads.is_empty() {
            commit(tree, transaction, &targets, output).await
        } else {
            read(tree, &reads, output).await
        }
    };
    remote.with_tree(run).await
}

async fn resolve_items(args: &RemoteArgs, items: Vec<TxnItem>) -> ExitResult<(Remote, Vec<TxnItem<TreePath>>)> {
    let given: Vec<_> = items.iter().cloned().flat_map(TxnItem::paths).collect();
    let (remote, mut paths) = resolve::all(args, &given).await?;

    let mut resolved = Vec::new();
    for item in items {
        // `map` visits the paths of an item in the order of `given`, which `paths` has too.
        let with_both_forms = item.map(|given| (given, paths.remove(0)));
        Box::pin(check_given(&remote, &with_both_forms)).await?;
        resolved.push(with_both_forms.map(|(_, path)| path));
    }
    Ok((remote, resolved))
}

fn prepare(items: &[TxnItem<TreePath>]) -> ExitResult<Prepared> {
    let mut transaction = Transaction::new();
    let mut targets = Vec::new();
    let mut reads = Vec::new();
    let mut bytes_left = TRANSACTION_BYTES_MAX;
    for item in items.iter().cloned() {
        transaction = match item {
            TxnItem::IfVersion(path, version) => transaction.if_version(path, version),
            TxnItem::IfToken(path, token) => transaction.if_token(path, token),
            TxnItem::Write(path, file) => {
                let contents = load(&file, bytes_left).context(|| format!("cannot read {}", file.display()))?;
                bytes_left = bytes_left.saturating_sub(contents.len());
                targets.push(path.clone());
                transaction.write_with_new_mode(path.as_ref(), contents, modes::of_source(&file))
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
    Ok(Prepared { transaction, targets, reads })
}

async fn commit(tree: &Client, transaction: Transaction, targets: &[TreePath], output: Output) -> ExitResult {
    let committed = Box::pin(tree.commit(&transaction)).await?;

    // The version is 0 if the target does not exist after the transaction.
    let files: Vec<_> = targets.iter().zip(committed.versions).filter(|(_, version)| *version > 0).collect();
    show(Some(committed.index), &files, output)
}

/// The checks for local paths. Each path of `item` comes as it was given, and as it was resolved.
async fn check_given(remote: &Remote, item: &TxnItem<(GivenPath, TreePath)>) -> ExitResult {
    match item {
        TxnItem::Read((given, path), _) => resolve::check_link(remote, given, path).await,
        TxnItem::Rename((given_from, from), (given_to, to)) => {
            let advice = "use mv(1)";
            resolve::check_target(remote, given_from, from, given_to, advice).await?;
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
            TxnItem::IfVersion(path, version) => {
                paths::check_file(tree, path).await?;
                // The version 0 asks only whether the name is free.
                if *version != 0 {
                    check_not_link(tree, path, items).await?;
                }
            }
            TxnItem::IfToken(path, _) | TxnItem::Read(path, _) | TxnItem::Write(path, _) => {
                paths::check_file(tree, path).await?;
            }
            TxnItem::Remove(path) => paths::check_source(tree, path).await?,
            TxnItem::Rename(from, to) => {
                paths::check_source(tree, from).await?;
                paths::check_target(tree, from, to).await?;
            }
        }
    }
    Ok(())
}

/// Readers follow a symbolic link, but a check would compare the version of the link, and miss changes of its target.
async fn check_not_link(tree: &Client, path: &TreePath, items: &[TxnItem<TreePath>]) -> ExitResult {
    match tree.metadata(path).await {
        Ok(found) if found.kind() == FileKind::Symlink => {}
        Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error.into()),
        // The commit reports a path that is missing or unusable.
        _ => return Ok(()),
    }

    // A deployment that switches `current` to another directory means the link itself, and so does the release of a
    // lock that is a link to nowhere.
    let changes_link = items.iter().any(|item| match item {
        TxnItem::Rename(from, to) => from == path || to == path,
        TxnItem::Remove(removed) => removed == path,
        _ => false,
    });
    if changes_link && paths::leads_to_directory(tree, path).await != Some(false) {
        return Ok(());
    }
    Err(ExitError::usage(format!(
        "cannot check {path}: it is a symbolic link, whose version stays the same when its target changes; name the target"
    )))
}

/// At most `bytes_max + 1` bytes are read: the extra byte is enough for the transaction to be refused as too large.
fn load(file: &Path, bytes_max: usize) -> std::io::Result<Vec<u8>> {
    let source: Box<dyn Read> = if file == "-" { Box::new(stdin()) } else { Box::new(File::open(file)?) };
    let mut contents = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut contents)?;
    Ok(contents)
}

/// Copies files of the tree, all as of one moment, to local files. No local file is replaced before all copies are
/// complete.
async fn read(tree: &Client, reads: &[(TreePath, PathBuf)], output: Output) -> ExitResult {
    let paths: Vec<_> = reads.iter().map(|(path, _)| path.as_ref()).collect();
    let follows_links = true;
    let files = tree.read_with_metadata(&paths, follows_links).await?;

    let mut copies = Vec::new();
    for ((_, to), (metadata, contents)) in reads.iter().zip(&files) {
        let saved = save_beside(to, metadata.mode(), &contents.bytes);
        copies.push(saved.context(|| format!("cannot write {}", to.display()))?);
    }
    for (copy, target) in copies {
        modes::install(copy, &target).context(|| format!("cannot write {}", target.display()))?;
    }

    let versions = reads.iter().zip(&files).map(|((path, _), (_, contents))| (path, contents.version));
    show(None, &versions.collect::<Vec<_>>(), output)
}

/// Returns the hidden file, and the path that it is to replace.
fn save_beside(to: &Path, mode: u32, bytes: &[u8]) -> std::io::Result<(NamedTempFile, PathBuf)> {
    let target = modes::target(to)?;
    let mut copy = modes::copy_beside(&target, mode)?;
    copy.write_all(bytes)?;
    copy.as_file().sync_all()?;
    Ok((copy, target))
}

/// `index` is the log index of the transaction; a read has none.
fn show(index: Option<u64>, files: &[(&TreePath, u64)], output: Output) -> ExitResult {
    if !output.json {
        for (path, version) in files {
            output.print_text(&format!("{version}\t{}", escaped(path.as_ref())))?;
        }
        return Ok(());
    }
    let files: Vec<_> = files.iter().map(|(path, version)| with_path(path, json!({ "version": version }))).collect();
    output.show(&json!({ "index": index, "files": files }), String::new)
}
