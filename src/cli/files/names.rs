//! The verbs on names: `ls`, `mkdir`, `mv`. As the verbs on [`files`](super), they need no mount.

use crate::cli::args::{MvArgs, PathArgs};
use crate::cli::error::{CliResult, ExitError};
use crate::cli::files::kind;
use crate::cli::output::{Output, for_stdout};
use crate::cli::remote::Remote;
use crate::client::calls::Tree;
use crate::client::path::TreePath;
use crate::client::write;
use crate::fs::{Attributes, Command, DirectoryEntry, FileKind, NewNode, Place, Refusal, RenameMode};
use crate::volume::Failure;
use bytes::Bytes;
use serde_json::json;

const DIRECTORY_MODE: u32 = 0o755;

/// `keelfs ls`
pub async fn ls(args: PathArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.remote)?).await?;
    let found = list(&tree, &args.path).await;
    tree.close().await;
    let mut entries = found.map_err(|failure| ExitError::call("list", &args.path, &failure))?;
    entries.sort_by(|a, b| a.0.cmp(&b.0));
    if output.json {
        let object = |(name, file): &(Vec<u8>, Attributes)| {
            let path = TreePath::of_entry(&args.path, name);
            path.with(json!({ "kind": kind(file.kind), "size": file.size, "version": file.version.0 }))
        };
        return output.show(&entries.iter().map(object).collect::<Vec<_>>(), String::new);
    }
    entries.iter().try_for_each(|(name, _)| output.print_text(&for_stdout(name)))
}

/// The names in a directory, or the name of a file.
pub async fn list(tree: &Tree, path: &TreePath) -> Result<Vec<(Vec<u8>, Attributes)>, Failure> {
    let found = tree.resolve(path.as_bytes()).await?;
    if found.kind != FileKind::Directory {
        return Ok(path.split().map(|(_, name)| (name.to_vec(), found)).into_iter().collect());
    }
    let (mut all, mut after) = (Vec::new(), 0);
    loop {
        let entries = tree.entries(found.ino, after).await?;
        let Some(last) = entries.last() else { return Ok(all) };
        after = last.cookie;
        all.extend(
            entries.into_iter().map(|DirectoryEntry { name, attributes, .. }| (name.as_bytes().to_vec(), attributes)),
        );
    }
}

/// `keelfs mkdir`
pub async fn mkdir(args: PathArgs, output: Output) -> CliResult {
    let path = &args.path;
    let tree = Tree::connect(&Remote::new(&args.remote)?).await?;
    let made = make_directory(&tree, path).await;
    tree.close().await;
    made?;
    if output.json { output.show(&path.with(json!({ "created": true })), String::new) } else { Ok(()) }
}

async fn make_directory(tree: &Tree, path: &TreePath) -> CliResult {
    let failed = |failure: Failure| ExitError::call("create", path, &failure);
    let Place { parent, name } = place(tree, path, "create").await?;
    let command = Command::Make { parent, name, node: NewNode::Directory, mode: DIRECTORY_MODE, umask: 0 };
    tree.submit(command, Bytes::new()).await.map(drop).map_err(failed)
}

/// `keelfs mv`
pub async fn mv(args: MvArgs, output: Output) -> CliResult {
    let tree = Tree::connect(&Remote::new(&args.remote)?).await?;
    let moved = rename(&tree, &args).await;
    tree.close().await;
    let to = moved?;
    if output.json { output.show(&to.with(json!({ "moved": true })), String::new) } else { Ok(()) }
}

/// As mv(1): into the target, if that is a directory. Returns the new path.
async fn rename(tree: &Tree, args: &MvArgs) -> CliResult<TreePath> {
    let failed = |failure: Failure| ExitError::call("move", &args.from, &failure);
    let named = &args.to.path;
    let to = match (tree.resolve(named.as_bytes()).await, args.from.split()) {
        (Ok(Attributes { kind: FileKind::Directory, .. }), Some((_, name))) => TreePath::of_entry(named, name),
        (Ok(_) | Err(Failure::Refused(Refusal::NoSuchName)), _) => {
            // Otherwise each file of a loop would replace the one before.
            if args.to.is_directory
                && tree.resolve(args.from.as_bytes()).await.map_err(failed)?.kind != FileKind::Directory
            {
                return Err(ExitError::failed(format!(
                    "cannot move {} into {named}: that is no directory; create it, or leave out the slash to give the file that name",
                    args.from
                )));
            }
            named.clone()
        }
        (Err(failure), _) => return Err(ExitError::call("find", named, &failure)),
    };
    let (from, target) = (place(tree, &args.from, "move").await?, place(tree, &to, "create").await?);
    let rename = Command::Rename { from, to: target, mode: RenameMode::Replace, moved: None, replaced: None };
    tree.submit(rename, Bytes::new()).await.map_err(failed)?;
    Ok(to)
}

async fn place(tree: &Tree, path: &TreePath, action: &str) -> CliResult<Place> {
    let (parent, name) = write::place(path, action)?;
    let parent = tree.resolve(parent).await.map_err(|failure| ExitError::call(action, path, &failure))?.ino;
    Ok(Place { parent, name })
}
