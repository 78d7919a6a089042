//! `keelfs status --check --news FILE`: decides when cron sends the cluster's owner another message.
//!
//! cron runs a check each minute, and mails what it prints. A reboot of a node should cause no message, a dead node
//! should cause one, and the node's return another. So a check prints only if a change has lasted for several checks.
//! Checks are counted instead of minutes, because a wrong clock must not silence them.
//!
//! A *difference* is a problem that has appeared or vanished since the last message. FILE keeps a count of the checks
//! that have seen each difference. When a count reaches a threshold, the check has *news*: it prints a message, and all
//! counts start over. Here the threshold is 4:
//!
//! ```text
//! check            1     2     3     4        5     6     7     8     9
//! node 3           down  down  down  down     down  up    up    up    up
//! count            1     2     3     4        0     1     2     3     4
//! message                            "down"                           "healthy"
//! ```
//!
//! A notice is not counted, and so never causes a message.

use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_monitor::health::{ClusterHealth, Problem, Severity};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// A message can get lost, so it is repeated after so many checks: daily, with one check a minute.
const REMINDER_CHECKS: u32 = 24 * 60;
/// A larger file is taken for some other file that the user has named by mistake.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The content of FILE. It is stored as JSON, so a new field needs a default.
#[derive(Default, Serialize, Deserialize)]
pub struct CheckHistory {
    /// The health of the cluster according to the last message.
    pub state: ClusterHealth,
    /// The [keys] of the problems of the last message.
    told: BTreeSet<String>,
    /// The count of each difference, by the problem's key. A problem that is not in `told` is *new*.
    differences: BTreeMap<String, u32>,
    /// The number of checks since the last message.
    silent_checks: u32,
}

impl CheckHistory {
    /// A missing or empty file means no earlier checks. Any file with other content is refused, so that it is not
    /// overwritten.
    pub fn load(file: &Path) -> ExitResult<CheckHistory> {
        let Ok(found) = fs::metadata(file) else { return Ok(CheckHistory::default()) };
        let foreign = ExitError::usage(format!("{} is not a file of --news: name a new file", file.display()));
        if !found.is_file() || found.len() > FILE_BYTES_MAX {
            return Err(foreign);
        }
        let bytes = fs::read(file).context(|| format!("cannot read {}", file.display()))?;
        if bytes.is_empty() { Ok(CheckHistory::default()) } else { serde_json::from_slice(&bytes).or(Err(foreign)) }
    }

    pub fn save(&self, file: &Path) -> ExitResult {
        let action = || format!("cannot write {}", file.display());
        fs::write(file, serde_json::to_vec(self).context(action)?).context(action)
    }

    /// The order in which a message shows these problems, as positions in the slice. Among equally severe new problems,
    /// the one with the highest count comes first, because that one has caused the message.
    pub fn newest_first(&self, problems: &[Problem]) -> Vec<usize> {
        let keys = keys(problems);
        let mut positions: Vec<usize> = (0..problems.len()).collect();
        positions.sort_by_key(|position| {
            let key_if_new = keys[*position].as_ref().filter(|key| !self.told.contains(*key));
            let is_new = key_if_new.is_some();
            let count = key_if_new.and_then(|key| self.differences.get(key).copied());
            (Reverse(is_new), problems[*position].severity, Reverse(count))
        });
        positions
    }

    /// Counts one check, and returns whether the caller must print a message. That message then counts as the last one.
    pub fn observe(&mut self, state: ClusterHealth, problems: &[Problem], checks_min: u32) -> bool {
        let present: BTreeSet<String> = keys(problems).into_iter().flatten().collect();
        self.lower_unconfirmed_counts(&present);
        for key in present.symmetric_difference(&self.told) {
            *self.differences.entry(key.clone()).or_default() += 1;
        }

        self.silent_checks = self.silent_checks.saturating_add(1);
        let has_lasting_problem = !self.told.is_disjoint(&present);
        let is_reminder_due = has_lasting_problem && self.silent_checks >= REMINDER_CHECKS;
        let has_news = is_reminder_due || self.differences.values().any(|checks| *checks >= checks_min);
        if has_news {
            *self = CheckHistory { state, told: present, ..CheckHistory::default() };
        }
        has_news
    }

    /// A problem may come and go, and the owner must get exactly one message about that. Suppose that a node is always
    /// down for two checks, and then up for one:
    ///
    /// * Before the message, a count that started over whenever the node is up would never reach 4. So the count only
    ///   falls by one: 1, 2, 1, 2, 3, 2, 3, 4.
    /// * After the message, the problem's absence is counted. If the checks at which the node is up could add up, a
    ///   message would call the node healthy. So this count starts over whenever the problem is back.
    fn lower_unconfirmed_counts(&mut self, present: &BTreeSet<String>) {
        let nodes_with_new_problem: BTreeSet<_> = present.difference(&self.told).map(|key| node_of(key)).collect();
        for (key, checks) in &mut self.differences {
            if self.told.contains(key) {
                if present.contains(key) {
                    *checks = 0;
                }
            } else if !nodes_with_new_problem.contains(&node_of(key)) {
                // A node that alternates between two problems has not recovered.
                *checks = checks.saturating_sub(1);
            }
        }
        self.differences.retain(|_, checks| *checks > 0);
    }
}

/// The key by which each problem is recognized in the next check; `None` for a notice. A problem's text cannot serve as
/// its key, because the figures in it change.
///
/// A key is `NAME NODE NUMBER`, as in `node-down 3 1`. NODE is 0 for a problem that concerns no single node. NUMBER
/// tells apart problems with the same name and node.
fn keys(problems: &[Problem]) -> Vec<Option<String>> {
    let mut counts = BTreeMap::new();
    let mut keys = Vec::new();
    for problem in problems {
        if problem.severity == Severity::Notice {
            keys.push(None);
            continue;
        }
        let number = counts.entry((problem.name, problem.node)).or_insert(0);
        *number += 1;
        keys.push(Some(format!("{} {} {number}", problem.name, problem.node.unwrap_or(0))));
    }
    keys
}

fn node_of(key: &str) -> Option<&str> {
    key.split(' ').nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a check, each digit a node that is down, and `c` a fault of node 1 with another name. Returns the
    /// numbers of the checks with news.
    fn messages(checks: &str) -> Vec<usize> {
        let mut history = CheckHistory::default();
        let fault = |name, node: u32| Problem { node: Some(node.into()), ..Problem::warning(name, "", "") };
        let down =
            |node: char| if node == 'c' { Some(fault("cut", 1)) } else { Some(fault("down", node.to_digit(10)?)) };
        let mut has_news =
            |nodes: &str| history.observe(ClusterHealth::Attention, &Vec::from_iter(nodes.chars().filter_map(down)), 4);
        checks.split(' ').zip(1..).filter(|(nodes, _)| has_news(nodes)).map(|(_, number)| number).collect()
    }

    #[test]
    fn the_problem_that_causes_a_message_comes_first() {
        let [old, passing, new] = ["old", "passing", "new"].map(|name| Problem::warning(name, "", ""));
        let mut history = CheckHistory::default();
        assert!(history.observe(ClusterHealth::Attention, std::slice::from_ref(&old), 1));
        assert!(!history.observe(ClusterHealth::Attention, &[old.clone(), new.clone()], 2));
        assert_eq!(history.newest_first(&[old, passing, new, Problem::notice("notice", "", "")]), [2, 1, 0, 3]);
    }

    #[test]
    fn only_what_lasts_is_told() {
        assert_eq!(messages("1 1 1 2 2 2 3 3 3 - 1 1 1 -"), [0; 0], "reboots");
        assert_eq!(messages("1 1 1 1 1 12 12 12 12 2 - - - - - - -"), [4, 9, 13], "two failures, and their end");
        assert_eq!(messages("1 1 - 1 1 - 1 1 - - - 1 - - - 1"), [8], "a crash loop");
        assert_eq!(messages("1 c 1 c 1 c 1 c 1 c 1 c 1 c 1 c"), [7], "changing faults");
        assert_eq!(messages(&["1 ".repeat(1443), "- 1".into()].concat()), [4, 1445], "no reminder says healthy");
        assert_eq!(messages(&"1 ".repeat(3000)), [4, 1444, 2884], "reminders");
    }
}
