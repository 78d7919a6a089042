//! One thing that needs attention, and the verdict that follows from all of them.

use keelfs_net::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How long a past event, such as a loss of changes, is still shown as a problem. An
/// operator who was away for some days should learn of it too.
pub(super) const NOTICE_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

/// The worst severity is the minimum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Files can be neither read nor changed.
    Critical,
    /// Something should be done.
    Warning,
    /// The problem can wait, and every voter can still store changes. The cluster still counts as healthy.
    Notice,
}

/// The verdict on a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterHealth {
    #[default]
    Healthy,
    Attention,
    Unavailable,
}

impl ClusterHealth {
    pub(super) fn of(problems: &[Problem]) -> ClusterHealth {
        match problems.iter().map(|problem| problem.severity).min() {
            Some(Severity::Critical) => ClusterHealth::Unavailable,
            Some(Severity::Warning) => ClusterHealth::Attention,
            Some(Severity::Notice) | None => ClusterHealth::Healthy,
        }
    }

    /// The first words of a summary.
    pub fn verdict(self) -> &'static str {
        match self {
            ClusterHealth::Healthy => "healthy",
            ClusterHealth::Attention => "needs attention",
            ClusterHealth::Unavailable => "unavailable",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// An identifier such as `node-down`. Scripts rely on it, so it never changes. `docs/monitoring.md` lists all
    /// names.
    pub name: &'static str,
    pub severity: Severity,
    /// `None`: it concerns the cluster.
    pub node: Option<NodeId>,
    pub what: String,
    /// What to do. Commands are in backquotes.
    pub advice: String,
}

impl Problem {
    pub fn warning(name: &'static str, what: impl Into<String>, advice: impl Into<String>) -> Problem {
        Problem { name, severity: Severity::Warning, node: None, what: what.into(), advice: advice.into() }
    }

    pub fn critical(name: &'static str, what: impl Into<String>, advice: impl Into<String>) -> Problem {
        Problem { severity: Severity::Critical, ..Problem::warning(name, what, advice) }
    }

    pub fn notice(name: &'static str, what: impl Into<String>, advice: impl Into<String>) -> Problem {
        Problem { severity: Severity::Notice, ..Problem::warning(name, what, advice) }
    }

    pub fn at(self, node: NodeId) -> Problem {
        Problem { node: Some(node), ..self }
    }

    /// `label` may give a better name for the node than `node 3`.
    pub(crate) fn with_label(&self, label: impl Fn(NodeId) -> Option<String>) -> String {
        match self.node.and_then(label) {
            Some(label) => format!("{label}: {}; {}", self.what, self.advice),
            None => self.to_string(),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Problem { node, what, advice, .. } = self;
        if let Some(node) = node {
            write!(f, "node {node}: ")?;
        }
        write!(f, "{what}; {advice}")
    }
}
