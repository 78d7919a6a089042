//! What all restores tell: what they change, and who still uses the files that were there before.

use crate::backup::restore::{Effect, EffectKind};
use crate::cli::files::stat::kind;
use crate::cli::output;
use crate::client::Client;
use crate::fs::FormerPlace;
use crate::machine::console::{self, warn};
use crate::machine::error::ExitResult;
use crate::machine::remote::all_sessions;
use crate::text::printable;
use crate::timing::KEEP_ALIVE_INTERVAL;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Within this time, a mount has answered whether it uses a deleted file.
const ANSWER_TIME: Duration = Duration::from_secs(4);
/// A mount that has sent nothing for so long has missed a renewal of its session.
const SILENT_TIME: Duration = KEEP_ALIVE_INTERVAL.saturating_mul(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RESTART: &str = "restart the programs that have replaced files open: they still use the old ones, and what they write there is lost";

pub fn objects(effects: &[Effect]) -> Value {
    let object =
        |effect: &Effect| output::with_path(&effect.path, json!({ "change": word(effect), "kind": kind(effect.file) }));
    effects.iter().map(object).collect()
}

pub fn print(effects: &[Effect]) -> ExitResult {
    let lines: String = effects.iter().map(|effect| format!("{}\t{}\n", word(effect), effect.path)).collect();
    console::raw(lines.as_bytes()).map(drop)
}

/// The last line of `--dry-run`.
pub fn summary(effects: &[Effect]) -> String {
    let kinds = [EffectKind::Appear, EffectKind::Change, EffectKind::Disappear];
    let [appear, change, disappear] = kinds.map(|kind| effects.iter().filter(|effect| effect.kind == kind).count());
    format!("dry run: {appear} would appear, {change} would change, {disappear} would disappear")
}

fn word(effect: &Effect) -> &'static str {
    match effect.kind {
        EffectKind::Appear => "appear",
        EffectKind::Change => "change",
        EffectKind::Disappear => "disappear",
    }
}

/// Warn of the mounts whose programs still use deleted files, and return them. `None`: the cluster does not tell,
/// because the key is limited or a node is old.
pub async fn warn_of_users(tree: &Client, place: &FormerPlace, has_replaced: bool) -> Option<Vec<String>> {
    let end = Instant::now() + ANSWER_TIME;
    let users = loop {
        match tree.proxy.nodes().users_of_deleted(place, tree.deadline()).await {
            Ok(users) if users.is_empty() || Instant::now() >= end => break users,
            Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(_) if has_replaced => {
                warn(RESTART);
                return None;
            }
            Err(_) => return None,
        }
    };
    let sessions = if users.is_empty() { Vec::new() } else { all_sessions(tree).await.unwrap_or_default() };
    for user in &users {
        let idle_ns = sessions.iter().filter(|session| session.label == *user).map(|session| session.idle_ns).min();
        warn_of_user(user, Duration::from_nanos(idle_ns.unwrap_or_default()));
    }
    Some(users)
}

fn warn_of_user(label: &str, idle: Duration) {
    let label = printable(label.as_bytes());
    if idle < SILENT_TIME {
        warn(&format!(
            "programs on a mount ({label}) still use deleted or replaced files, and what they write there is lost: \
             restart those programs, or their containers"
        ));
    } else {
        warn(&format!(
            "a mount ({label}) has not responded for {} s. If it has ended or its machine is off, nothing needs to be \
             done. If it is only cut off, restart its programs that use the restored files",
            idle.as_secs()
        ));
    }
}
