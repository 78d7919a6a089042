//! The subcommands on names: `keelfs ls`, `keelfs mkdir`, `keelfs mv` and `keelfs rm`.

use super::stat::kind;
use crate::cli::access::{self, Change};
use crate::cli::args::{GivenPath, LsArgs, MkdirArgs, MvArgs, RmArgs};
use crate::cli::output::{Output, for_stdout, with_path};
use crate::cli::{paths, resolve};
use keelfs_client::{Client, Error, ErrorKind, Metadata, TreePath};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::mounted_path::Mount;
use serde_json::json;
use std::os::unix::ffi::OsStrExt;

pub async fn ls(LsArgs { path, snapshot, remote }: LsArgs, output: Output) -> ExitResult {
    let given = path.unwrap_or_else(|| match Mount::of_working_directory() {
        Some(_) => GivenPath::Local(".".into()),
        None => GivenPath::Tree(TreePath::root()),
    });
    let (remote, path) = &resolve::path(&remote, &given).await?;
    let client = &paths::tree(&remote.tree().await?, snapshot).await?;
    let entries = list(client, path).await?;
    if output.json {
        let objects: Vec<_> = entries.iter().map(|(path, file)| entry_json(path, file)).collect();
        return output.show(&objects, String::new);
    }
    for (_, name) in entries.iter().filter_map(|(path, _)| path.split()) {
        output.print_text(&for_stdout(name))?;
    }
    Ok(())
}

fn entry_json(path: &TreePath, file: &Metadata) -> serde_json::Value {
    let object = json!({ "kind": kind(file.kind()), "size": file.size(), "version": file.version() });
    with_path(path, object)
}

/// If `path` is no directory, the list has only this file, as in ls(1).
async fn list(client: &Client, path: &TreePath) -> ExitResult<Vec<(TreePath, Metadata)>> {
    // `read_dir` follows no symbolic links, but `ls /current/logs` must work if `/current` is one.
    let real = &paths::followed_above(client, "list", path).await?;
    match client.read_dir(real).await {
        Err(error) if error.kind() == ErrorKind::NotADirectory => {
            Ok(vec![(path.clone(), client.metadata(real).await.map_err(|error| error.during("list", real))?)])
        }
        entries => Ok(entries?.iter().map(|entry| (path.join(entry.name().as_bytes()), entry.metadata())).collect()),
    }
}

pub async fn mkdir(MkdirArgs { at: args, parents }: MkdirArgs, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.remote, &args.path).await?;
    access::check(remote, &args.path, path, Change::Create).await?;
    let create = async |client: &Client| {
        if parents { Ok(client.create_dir_all(path).await?) } else { Ok(client.create_dir(path).await?) }
    };
    remote.with_tree(create).await?;
    confirm(output, path, "created")
}

pub async fn mv(args: MvArgs, output: Output) -> ExitResult {
    let (remote, paths) = resolve::all(&args.remote, [&args.from, &args.to]).await?;
    let from = &paths[0];
    let named = &paths[1];
    Box::pin(resolve::check_target(&remote, &args.from, from, &args.to, "use mv(1)")).await?;

    let rename = async |client: &Client| {
        let to = new_path(client, from, named).await?;
        Box::pin(access::check_moved(&remote, &args.from, from, &to)).await?;
        // Creating or replacing the name `named` needs the same permission as its removal.
        let moves_into_directory = to != *named;
        let change = if moves_into_directory { Change::Write } else { Change::Unlink };
        access::check(&remote, &args.to, named, change).await?;
        client.rename(from, &to).await?;
        Ok(to)
    };
    let to = remote.with_tree(rename).await?;
    confirm(output, &to, "moved")
}

/// As with mv(1), the file moves into the `named` target if that is a directory.
async fn new_path(client: &Client, from: &TreePath, named: &TreePath) -> ExitResult<TreePath> {
    paths::check_source(client, from).await?;
    let leads_to_directory = async |path| paths::leads_to_directory(client, path).await;
    let to = match (client.metadata(named).await, from.split()) {
        (Ok(found), Some((_, name))) if found.is_dir() => named.join(name),
        // `named` is a link to a directory. In `keelfs mv /note /current`, the user probably means that directory, but
        // the file would replace the link. In `keelfs mv /next /current`, where both are links to directories,
        // replacing the link is the purpose.
        (Ok(_), Some(_))
            if leads_to_directory(named).await == Some(true) && leads_to_directory(from).await == Some(false) =>
        {
            return Err(ExitError::failed(format!(
                "cannot move {from} to {named}, which is a link to a directory: name that directory, or remove the link"
            )));
        }
        (Err(error), _) if error.kind() != ErrorKind::NotFound => return Err(error.during("find", named).into()),
        _ => named.clone(),
    };
    paths::check_target(client, from, &to).await?;
    Ok(to)
}

pub async fn rm(args: RmArgs, output: Output) -> ExitResult {
    let (remote, path) = &resolve::path(&args.at.remote, &args.at.path).await?;
    let check_and_remove = async |client: &Client| {
        paths::check_source(client, path).await?;
        let change = if args.recursive { Change::UnlinkAll } else { Change::Unlink };
        access::check(remote, &args.at.path, path, change).await?;
        Ok(remove(client, path, &args).await?)
    };
    remote.with_tree(check_and_remove).await?;
    confirm(output, path, "removed")
}

async fn remove(client: &Client, path: &TreePath, RmArgs { recursive, directory, .. }: &RmArgs) -> Result<(), Error> {
    if *recursive {
        return client.remove_all(path).await;
    }
    match client.remove_file(path).await {
        Err(error) if error.kind() == ErrorKind::IsADirectory && *directory => client.remove_dir(path).await,
        Err(error) if error.kind() == ErrorKind::IsADirectory => {
            Err(error.and("use --directory to remove an empty directory"))
        }
        // A node refuses each removal by a read-only client, even of a missing file. The user should then get "not
        // found", as other clients do.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            let lookup_error = client.metadata(path).await.err();
            Err(lookup_error.unwrap_or(error).during("remove", path))
        }
        removed => removed,
    }
}

fn confirm(output: Output, path: &TreePath, what: &str) -> ExitResult {
    if output.json { output.show(&with_path(path, json!({ what: true })), String::new) } else { Ok(()) }
}
