//! One thing that needs attention.

use crate::net::NodeId;
use serde::Serialize;
use std::fmt;
use std::time::Duration;

/// How long lost changes and deleted snapshots are reported, for an operator who was away.
pub(super) const NOTICE_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Files can be neither read nor changed.
    Critical,
    Warning,
    Notice,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub severity: Severity,
    /// `None`: it concerns the cluster.
    pub node: Option<NodeId>,
    pub what: String,
    /// What to do. Commands are in backquotes.
    pub advice: String,
}

impl Problem {
    /// As it is displayed, with this label for its node.
    pub fn with_label(&self, label: impl Fn(NodeId) -> Option<String>) -> String {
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
