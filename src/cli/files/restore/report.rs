//! What `keelfs restore` and `keelfs snapshot restore` print: what they change, and who uses the replaced files.
//!
//! A program that has a file open keeps the old file when a restore replaces it, and what it writes there is lost. So
//! [`check_users`] looks for such programs before the restore, and [`warn_of_users`] names their mounts afterwards.
//!
//! The cluster knows only which mounts use a file, not which programs. So a *user* here is a mount, shown by the label
//! of its session.

use crate::cli::files::stat::kind;
use crate::cli::output;
use keelfs_base::text::printable;
use keelfs_base::timing::KEEP_ALIVE_INTERVAL;
use keelfs_client::restore::{Databases, Effect, EffectKind, Tolerated, expired_warning, signs_of_use};
use keelfs_client::{Client, TreePath};
use keelfs_fs::{DeletedFilesFilter, Ino};
use keelfs_machine::console::{self, warn};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::remote::all_sessions;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// After a file is deleted, each mount counts as its user until the mount reports otherwise. Within this time, a
/// working mount has done so.
const ANSWER_TIME: Duration = Duration::from_secs(4);
/// A mount that has sent nothing for so long has missed a renewal of its session.
const SILENT_TIME: Duration = KEEP_ALIVE_INTERVAL.saturating_mul(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The advice for programs that use replaced files. It begins with databases, because the restart that helps other
/// programs damages a database.
const REMEDY: &str = "If such a program is a database whose files you have restored, a restart is not enough: stop it, \
                      restore it again with --replace, which undoes all later changes in its directory, and only then \
                      start it. Restart the other programs, or their containers";

pub fn objects(effects: &[Effect]) -> Value {
    let object =
        |effect: &Effect| output::with_path(&effect.path, json!({ "change": word(effect), "kind": kind(effect.file) }));
    effects.iter().map(object).collect()
}

pub fn print(effects: &[Effect]) -> ExitResult {
    let lines: String = effects.iter().map(|effect| format!("{}\t{}\n", word(effect), effect.path)).collect();
    console::raw(lines.as_bytes()).map(drop)
}

pub fn summary(effects: &[Effect]) -> String {
    let kinds = [EffectKind::Appear, EffectKind::Change, EffectKind::Disappear];
    let [appear, change, disappear] = kinds.map(|kind| effects.iter().filter(|effect| effect.kind == kind).count());
    format!("dry run: {appear} would appear, {change} would change, {disappear} would disappear")
}

pub fn warn_of_expired(files: usize) {
    if let Some(warning) = expired_warning(files, "backup", "--no-expiry") {
        warn(&warning);
    }
}

fn word(effect: &Effect) -> &'static str {
    match effect.kind {
        EffectKind::Appear => "appear",
        EffectKind::Change => "change",
        EffectKind::Disappear => "disappear",
    }
}

/// For a restore that replaces identical files too.
pub async fn check_users(tree: &Client, target: &TreePath, is_forced: bool, is_dry_run: bool) -> ExitResult<Tolerated> {
    check_users_except(tree, target, &HashSet::new(), is_forced, is_dry_run).await
}

/// Unless the restore is forced or a dry run, a running database fails it, and any other sign of use needs the answer
/// yes. Programs may use the inodes that the restore keeps.
pub async fn check_users_except(
    tree: &Client,
    target: &TreePath,
    kept: &HashSet<Ino>,
    is_forced: bool,
    is_dry_run: bool,
) -> ExitResult<Tolerated> {
    let databases = Databases::at(tree, target).await?;
    match databases.check(target, "--force") {
        Err(refusal) if !is_forced && !is_dry_run => return Err(refusal.into()),
        Err(_) if !is_forced => warn("without --dry-run, this restore would be refused"),
        _ => {}
    }

    let may_ask = !is_forced && !is_dry_run;
    let unasked = if is_forced { Tolerated::Everybody } else { Tolerated::Nobody };
    let Some(signs) = signs_of_use(tree, target, kept, databases, may_ask).await? else { return Ok(unasked) };
    warn(&format!(
        "{signs}. Programs lose their locks on replaced files, and what they write there. A database that runs during \
         its restore can damage the restored files: stop it first. If that is too late, stop it, restore it again with \
         --replace, and only then start it"
    ));
    if !may_ask {
        return Ok(unasked);
    }
    if output::confirm(&format!("Replace {target} anyway?"))? != Some(true) {
        return Err(ExitError::failed(format!(
            "{target} was not changed: stop the programs that use it, or add --force"
        )));
    }
    Ok(Tolerated::Programs)
}

/// Warns of the mounts that may still use the deleted files that `filter` selects, and returns their labels. `None`:
/// the cluster does not tell, because the certificate is scoped or a node is old.
pub async fn warn_of_users(tree: &Client, filter: &DeletedFilesFilter, has_replaced: bool) -> Option<Vec<String>> {
    let end = Instant::now() + ANSWER_TIME;
    loop {
        match tree.proxy.nodes().users_of_deleted(filter, tree.deadline()).await {
            Ok(users) if users.is_empty() => return Some(users),
            Ok(users) if Instant::now() >= end => {
                name_users(tree, filter, &users).await;
                return Some(users);
            }
            Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(_) if has_replaced => {
                warn(&format!(
                    "cannot tell whether programs have replaced files open; what they write there is lost. {REMEDY}"
                ));
                return None;
            }
            Err(_) => return None,
        }
    }
}

/// A silent mount cannot report, and is among `users` even if it uses nothing. So it gets a milder warning.
async fn name_users(tree: &Client, filter: &DeletedFilesFilter, users: &[String]) {
    let sessions = all_sessions(tree).await.unwrap_or_default();
    // Several sessions may share a label.
    let is_silent = |user: &&String| {
        let idle_ns = sessions.iter().filter(|session| session.label == **user).map(|session| session.idle_ns).min();
        Duration::from_nanos(idle_ns.unwrap_or_default()) >= SILENT_TIME
    };
    let (silent, active): (Vec<_>, Vec<_>) = users.iter().partition(is_silent);
    if !silent.is_empty() {
        let labels: Vec<_> = silent.iter().map(|user| format!("({})", printable(user.as_bytes()))).collect();
        warn(&format!(
            "these mounts do not respond, which matters only if their programs still run and use the target: {}",
            labels.join(", ")
        ));
    }

    // The cluster knows the parent of a deleted directory, but not its name. So for a deleted `/srv/app`,
    // `filter.directories_in` also selects a deleted `/srv/other`. Ask again without it, to learn which mounts
    // certainly use files of the target.
    let target = DeletedFilesFilter { within: filter.within.clone(), directories_in: None };
    let certain = tree.proxy.nodes().users_of_deleted(&target, tree.deadline()).await.unwrap_or_default();
    for user in &active {
        let doubt = if certain.contains(user) { "" } else { " of the target or of a directory beside it" };
        warn(&format!(
            "programs on a mount ({}) still use deleted or replaced files{doubt}, and what they write there is lost",
            printable(user.as_bytes())
        ));
    }
    if !active.is_empty() {
        warn(&format!("{REMEDY}. On their machines, `keelfs doctor` names the containers whose volume was deleted"));
    }
}
