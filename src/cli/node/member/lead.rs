//! `keelfs member lead`: makes a chosen node the leader, for example one that is near the machines that work most.

use crate::cli::args::OneMemberArgs;
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use keelfs_machine::node::changes::{change_members, find_member};
use keelfs_raft::MemberChange;
use serde_json::json;

pub(super) async fn lead(args: OneMemberArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let roster = remote.roster().await?;
    let node = find_member(&roster, &args.member)?;
    let what = format!("make node {node} the leader");

    if roster.leader != Some(node) {
        // The leader checks the node too. But some faults, such as deleted files, show only in the node's own report.
        if let Some(fault) = remote.readiness(&roster).await.unready.get(&node) {
            return Err(ExitError::failed(format!("cannot {what}: it {fault}")));
        }
        change_members(&remote, MemberChange::Lead { node }, &what).await?;
    }

    // The former leader has only seen the election. Check the result, with a new time limit.
    let remote = find::cluster(&args.remote)?;
    remote.check_access().await?;
    if !remote.has_majority(MAJORITY_TIMEOUT).await || remote.roster().await?.leader != Some(node) {
        return Err(ExitError::new(Exit::Unavailable, format!("node {node} does not lead: see `keelfs status`")));
    }
    output.show(&json!({ "id": node, "role": "leader" }), || format!("node {node} leads"))
}
