//! The release of keelfs that a process runs, and the oldest one with which a node works.

use crate::NodeId;
use std::fmt;

/// A release such as 0.11.0. Later releases compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release([u16; 3]);

impl Release {
    /// The last release before this one. A cluster is upgraded under use only from there.
    pub(crate) const OLDEST_PEER: Release = Release([0, 12, 0]);

    pub(crate) fn own() -> Option<Release> {
        Release::parse(env!("CARGO_PKG_VERSION"))
    }

    /// Parse the three numbers at the start of a text such as `0.7.0 (abc123)`.
    pub fn parse(text: &str) -> Option<Release> {
        let mut parts = text.split(|sign: char| !sign.is_ascii_digit());
        let mut next_number = || parts.next()?.parse().ok();
        Some(Release([next_number()?, next_number()?, next_number()?]))
    }

    pub fn check_peer(self, node: NodeId) -> Result<(), String> {
        let oldest = Release::OLDEST_PEER;
        if self >= oldest {
            return Ok(());
        }
        Err(format!(
            "node {node} runs keelfs {self}, and the new release works only beside {oldest} or later: upgrade all nodes \
             to {oldest} first, or stop all nodes and upgrade them together"
        ))
    }

    /// The form in a handshake. No release is 0.
    pub(crate) fn to_number(self) -> u64 {
        self.0.into_iter().fold(0, |number, part| number << u16::BITS | u64::from(part))
    }

    pub(crate) fn from_number(number: u64) -> Option<Release> {
        (number != 0).then(|| Release([2, 1, 0].map(|place| (number >> (place * u16::BITS)) as u16)))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(f, "{major}.{minor}.{patch}")
    }
}
