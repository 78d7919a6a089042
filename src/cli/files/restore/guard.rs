//! Refuses a restore that would delete more than its user can mean.

use crate::archive::Start;
use crate::cli::args::RestoreArgs;
use crate::client::TreePath;
use crate::fs::Name;
use crate::machine::console::for_stderr;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::net::lineage;

/// `old_names`: what the target contains now. `start`: of the first archive, if it is a backup.
pub async fn check(
    remote: &Remote,
    args: &RestoreArgs,
    (path, old_names): (&TreePath, &[Name]),
    start: Option<&Start>,
) -> ExitResult {
    let Some(first) = old_names.first() else { return Ok(()) };
    let (archive, target) = (args.archive.display(), remote.whole_path(path));
    let refused = |why: String| Err(ExitError::failed(format!("cannot restore {path}: {why}")));
    // From the target to the directory that was saved.
    let below = start.and_then(|start| start.path.strip_prefix(target.trim_end_matches('/'))?.strip_prefix('/'));
    let below = below.filter(|below| !below.is_empty());
    let own_path = below.map(|below| format!("{}/{below}", path.to_string().trim_end_matches('/')));
    if !args.replace {
        let how = match &own_path {
            Some(own_path) => {
                format!("put the backup in its own place with `keelfs restore {archive} {own_path} --replace`")
            }
            None => "delete the old content with --replace".into(),
        };
        return refused(format!(
            "it is not empty, it contains {}; name a new directory, or {how}",
            for_stderr(first.as_bytes())
        ));
    }
    if let (Some(start), Some(below), Some(own_path)) = (start, below, own_path) {
        let is_there = |name: &Name| below.split('/').next() == Some(&name.as_bytes().escape_ascii().to_string());
        let cluster = remote.cluster().await?;
        let is_from_here =
            cluster == start.cluster || lineage::supersedes(cluster, start.cluster) || old_names.iter().any(is_there);
        if args.path.is_none() || (is_from_here && !args.force) {
            return refused(format!(
                "{archive} is a backup of only {own_path}, and everything else in {path} would be deleted. To put it back: `keelfs \
                 restore {archive} {own_path} --replace`. To replace all of {path} with it: `keelfs restore {archive} {path} \
                 --replace --force`"
            ));
        }
    }
    if args.path.is_none() && start.is_none_or(|start| start.path != target) {
        refused(format!(
            "{archive} is no backup of the whole tree, which would be deleted; name the directory that it replaces, as in `keelfs \
             restore {archive} /DIRECTORY --replace`"
        ))
    } else {
        Ok(())
    }
}
