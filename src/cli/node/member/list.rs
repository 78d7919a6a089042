//! `keelfs member list`: prints the roster.

use crate::cli::args::RemoteArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, for_stdout};
use keelfs_machine::error::ExitResult;
use keelfs_net::NodeId;
use keelfs_raft::{Roster, RosterEntry, TargetRole};
use serde::Serialize;

#[derive(Debug, Serialize)]
struct MemberRow {
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) name: String,
    role: &'static str,
    pub(super) witness: bool,
    /// What a learner becomes once it has caught up.
    becomes: Option<String>,
    lag: Option<u64>,
    holds: u64,
    incarnation: Option<u64>,
    pub(super) answers: Option<bool>,
}

pub(super) async fn list(args: RemoteArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args)?;
    let roster = remote.roster().await?;
    let witnesses = remote.witnesses(&roster).await?;
    let rows: Vec<MemberRow> =
        roster.nodes.iter().map(|(node, entry)| row(&roster, &witnesses, *node, entry)).collect();
    output.show(&rows, || {
        let changing = if roster.changing { "\na change of the voters is in progress" } else { "" };
        format!("{}{changing}", table(&rows))
    })
}

fn row(roster: &Roster, witnesses: &[NodeId], id: NodeId, entry: &RosterEntry) -> MemberRow {
    let role = match (roster.leader == Some(id), entry.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let becomes = match entry.member.becomes {
        _ if entry.voter => None,
        TargetRole::Learner => None,
        TargetRole::Voter => Some("voter".to_string()),
        TargetRole::Instead(old) => Some(format!("voter instead of {old}")),
    };
    MemberRow {
        id,
        address: entry.member.address.clone(),
        name: entry.member.name.clone(),
        role,
        witness: witnesses.contains(&id),
        becomes,
        lag: entry.lag,
        holds: entry.holds,
        incarnation: entry.incarnation,
        answers: entry.answers,
    }
}

fn table(rows: &[MemberRow]) -> String {
    let dash = |value: Option<String>| value.filter(|value| !value.is_empty()).unwrap_or("-".into());
    let cells = rows.iter().map(|row| {
        let role = if row.witness { format!("{} (witness)", row.role) } else { row.role.into() };
        [
            row.id.to_string(),
            row.address.clone(),
            dash(Some(for_stdout(row.name.as_bytes()))),
            row.becomes.as_ref().map_or(role.clone(), |becomes| format!("{role}, becomes {becomes}")),
            dash(row.lag.map(|lag| lag.to_string())),
            dash(row.incarnation.map(|start| start.to_string())),
            dash(row.answers.map(|answers| if answers { "answers" } else { "silent" }.into())),
        ]
    });
    columns(["NODE", "ADDRESS", "NAME", "ROLE", "LAG", "START", "STATE"], cells.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_raft::Member;

    #[test]
    fn the_list_shows_roles_and_which_nodes_respond() {
        let entry = |voter, becomes, lag, answers| RosterEntry {
            member: Member { becomes, ..Member::at("10.0.0.1:7700") },
            voter,
            incarnation: voter.then_some(3),
            holds: 0,
            lag,
            answers: Some(answers),
        };
        let nodes = [
            (1, entry(true, TargetRole::Voter, Some(0), true)),
            (2, entry(true, TargetRole::Voter, Some(40), false)),
            (6, entry(false, TargetRole::Instead(2), None, false)),
            (7, entry(false, TargetRole::Learner, Some(1), true)),
        ];
        let roster = Roster { leader: Some(1), changing: false, nodes: nodes.into() };
        let rows: Vec<MemberRow> = roster.nodes.iter().map(|(node, entry)| row(&roster, &[7], *node, entry)).collect();
        let shown = table(&rows);
        let cells =
            |line: &str| line.split("  ").map(str::trim).filter(|c| !c.is_empty()).collect::<Vec<_>>().join("|");
        let lines: Vec<String> = shown.lines().map(cells).collect();
        assert_eq!(lines[0], "NODE|ADDRESS|ROLE|LAG|START|STATE");
        assert_eq!(lines[1], "1|10.0.0.1:7700|leader|0|3|answers");
        assert_eq!(lines[2], "2|10.0.0.1:7700|voter|40|3|silent");
        assert_eq!(lines[3], "6|10.0.0.1:7700|learner, becomes voter instead of 2|-|-|silent");
        assert_eq!(lines[4], "7|10.0.0.1:7700|learner (witness)|1|-|answers");
    }
}
