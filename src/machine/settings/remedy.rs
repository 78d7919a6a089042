//! Tells the owner of a node that can never start again, because it is damaged or was removed, how to replace it.
//!
//! The command for that, the *remedy*, depends on whether keelfs runs as the service of its package. Lower layers do
//! not know that. So their errors give only the cause, and this module appends the remedy.

use super::SETTINGS;
use super::local::other_members;
use crate::console::shell_word;
use crate::error::{Exit, ExitError};
use keelfs_node::DataDirectory;
use std::path::Path;

/// The remedy for a machine that no longer knows its cluster.
pub(crate) const WITH_INVITATION: &str = "run `keelfs setup --rejoin --invitation -`, and paste an invitation from the machine \
                                   with the CA";

const NEEDS_MAJORITY: &str = "If no majority is left without this node, see docs/recovery.md. ";

/// Adds the remedy to an error of `keelfs serve`, if the node can never start again.
pub fn explain(error: ExitError, config: Option<&Path>, data: &Path, keys: Option<&Path>) -> ExitError {
    // `keelfs setup` works only with the settings file of the package, and only with certificates.
    let can_use_setup = config == Some(Path::new(SETTINGS)) && keys.is_some();
    with_remedy(error, data, if can_use_setup { of_package(data) } else { by_hand(data, keys) })
}

pub(crate) fn explain_for_package(error: ExitError, data: &Path) -> ExitError {
    with_remedy(error, data, of_package(data))
}

fn with_remedy(error: ExitError, data: &Path, remedy: String) -> ExitError {
    if error.exit != Exit::Damaged && !DataDirectory::is_removed(data) {
        return error;
    }
    // The remedy needs a majority, which is known to exist without the node only if the node is excluded.
    let has_working_cluster = DataDirectory::read_identity(data).is_ok_and(|identity| is_excluded(&identity));
    let condition = if has_working_cluster { "" } else { NEEDS_MAJORITY };
    ExitError::new(error.exit, format!("{}. {condition}For a new node on this machine, {remedy}", error.message))
}

fn is_excluded(identity: &DataDirectory) -> bool {
    identity.removed || identity.is_superseded()
}

/// Setup needs an invitation only if the node knows no other member.
pub(crate) fn of_package(data: &Path) -> String {
    match DataDirectory::read_identity(data) {
        Ok(identity) if identity.members.len() > 1 => "run `keelfs setup --rejoin`".into(),
        _ => WITH_INVITATION.into(),
    }
}

fn by_hand(data: &Path, keys: Option<&Path>) -> String {
    let Ok(identity) = DataDirectory::read_identity(data) else { return "see `keelfs member replace --help`".into() };
    let mut command = match identity.address() {
        // The working cluster does not list the node, so there is no member to replace.
        Some(address) if is_excluded(&identity) => format!("keelfs join --address {address}"),
        _ => format!("keelfs member replace {}", identity.node),
    };
    let word = |path: &Path| shell_word(&std::path::absolute(path).unwrap_or_else(|_| path.into()));
    command += &format!(" --data {}", word(&data.with_added_extension("new")));
    if let Some(keys) = keys {
        command += &format!(" --tls {}", word(keys));
    }

    let others = other_members(&identity);
    if others.0.is_empty() {
        format!("run `{command}` with --node and the address of another node")
    } else {
        format!("run `{command} --node {others}`")
    }
}
