//! Revokes keys by their name, and delivers the revocation to the nodes.

use super::authority::Authority;
use super::registry::{AskedNode, Registry};
use crate::machine::console::warn;
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::monitor::health::Readiness;
use crate::net::NodeAddress;
use crate::net::gossip::GossipError;
use crate::net::keys::{Ledger, Serial, revoke_serials};
use std::path::{Path, PathBuf};

pub struct Revocation {
    /// The authority's list of revoked keys.
    pub list: PathBuf,
    /// How many keys are on the list.
    pub count: usize,
    /// The names of the nodes that have stored the list.
    pub refusing: Vec<String>,
    /// Whether a node runs a release that does not take the list.
    pub has_old_nodes: bool,
}

/// If no cluster was found, the keys are still revoked in the authority.
pub async fn revoke(authority: &Authority<'_>, name: &str, remote: ExitResult<Remote>) -> ExitResult<Revocation> {
    let (readiness, of_cluster) = match &remote {
        Ok(remote) => {
            let readiness = async { Some(remote.readiness(&remote.roster().await.ok()?).await) };
            tokio::join!(readiness, Registry::of_cluster(remote, authority))
        }
        Err(error) => (None, Err(error.clone())),
    };
    let (mut registry, unreached) = match of_cluster {
        Ok(registry) if registry.nodes.is_empty() => {
            (registry, Some("no node was asked, because this command has no certificate".into()))
        }
        Ok(registry) => (registry, None),
        // The authority may be kept on a machine that knows no cluster.
        Err(ExitError { exit: Exit::Usage | Exit::Unavailable, message }) => {
            (Registry::of_authority(authority).await?, Some(message))
        }
        Err(error) => return Err(error),
    };
    if let Some(cause) = &unreached {
        warn(cause);
    }
    let serials = keys_named(&registry.ledger, name);
    let own = remote.as_ref().ok().and_then(Remote::keys).map(|keys| keys.serial());
    let checked = check(&registry, &readiness.unwrap_or_default(), &serials, own);
    checked.map_err(|why| ExitError::failed(format!("cannot revoke {name}: {why}")))?;
    let (list, count) = revoke_serials(authority.0, &serials, &registry.ledger)?;
    let undelivered = || {
        let why =
            format!("no node has the revocation. {}; or repeat this when you reach them", how_to_install(&list, count));
        Err(ExitError::new(Exit::Unavailable, why))
    };
    if unreached.is_some() {
        return undelivered();
    }
    warn_of_running_nodes(&registry, &serials);
    registry.import(authority).await?;
    check_delivery(&registry, name)?;

    let refusing: Vec<_> =
        registry.nodes.iter().filter(|node| node.contact.is_ok()).map(|node| node.name.clone()).collect();
    if refusing.is_empty() {
        return undelivered();
    }
    Ok(Revocation { list, count, refusing, has_old_nodes: registry.has_old_nodes() })
}

/// The keys that were invited under this name, and those with which a node on this host has run.
fn keys_named(ledger: &Ledger, name: &str) -> Vec<Serial> {
    let invited = ledger.invited().filter(|key| key.invitation.name == name).map(|key| &key.holder.serial);
    let of_node = ledger.keys_of_nodes().filter(|(_, node)| is_called(node, name)).map(|(serial, _)| serial);
    invited.chain(of_node).cloned().collect()
}

fn is_called(address: &str, name: &str) -> bool {
    address.parse().is_ok_and(|address: NodeAddress| address.is_called(name))
}

/// Nothing undoes a revocation, so it must not lock the administrator out.
fn check(registry: &Registry, readiness: &Readiness, serials: &[Serial], own: Option<Serial>) -> Result<(), String> {
    let stays = |node: &AskedNode| runs(node) && !runs_with(node, serials);
    let is_revoked = |id| registry.nodes.iter().any(|node| node.id == id && runs_with(node, serials));
    let stops_reads = registry.is_majority(runs) && !registry.is_majority(stays);
    let stops_changes = readiness.has_majority() && !readiness.has_majority_without(is_revoked);
    if serials.is_empty() {
        Err("no certificate has this name; see `keelfs invite --list`, and for older nodes `keelfs member list`".into())
    } else if own.is_some_and(|own| serials.contains(&own)) {
        Err("this command uses that certificate. Replace it first: see --new-keys in `keelfs setup --help`".into())
    } else if stops_reads || stops_changes {
        let advice = if readiness.unready.is_empty() { ". Remove that node first".into() } else { readiness.faults() };
        Err(format!("the majority depends on a node with that certificate{advice}"))
    } else {
        Ok(())
    }
}

/// A node that has moved still has the keys of its former host. That is no reason to refuse: a thief could move a node too.
fn warn_of_running_nodes(registry: &Registry, serials: &[Serial]) {
    for node in &registry.nodes {
        if runs_with(node, serials) {
            let name = &node.name;
            warn(&format!(
                "the node on {name} runs with this certificate, and loses its connections. If it should continue, \
                 give it a new one: see --new-keys in `keelfs setup --help`"
            ));
        }
    }
}

fn runs_with(node: &AskedNode, serials: &[Serial]) -> bool {
    node.contact.as_ref().is_ok_and(|contact| serials.contains(&contact.serial))
}

fn runs(node: &AskedNode) -> bool {
    !matches!(node.contact, Err(GossipError::NoResponse(_)))
}

fn check_delivery(registry: &Registry, revoked_name: &str) -> ExitResult {
    for AskedNode { name, address, contact, .. } in &registry.nodes {
        match contact {
            Ok(_) => {}
            // The usual case after the loss of a machine. That node cannot return.
            Err(GossipError::NoResponse(_)) if is_called(address, revoked_name) => {}
            Err(GossipError::NoResponse(why)) => warn(&format!("{name} learns of this when it returns ({why})")),
            Err(GossipError::Unsupported) => {
                warn(&format!("{name} runs an earlier release, and still accepts the certificate"))
            }
            Err(GossipError::Failed(why)) => {
                return Err(ExitError::failed(format!(
                    "{name} has not stored the revocation: {why}. Solve that, and repeat the command"
                )));
            }
        }
    }
    if !registry.is_majority(runs) {
        let why = "only a minority of the nodes has the revocation. The others may be partitioned, and accept \
                   the certificate until they reach one of these";
        return Err(ExitError::new(Exit::Unavailable, why));
    }
    Ok(())
}

/// What to do with a list of so many revoked keys.
pub fn how_to_install(list: &Path, count: usize) -> String {
    let keys = if count == 1 { "1 revoked certificate".into() } else { format!("{count} revoked certificates") };
    let list = list.display();
    format!("{list} contains {keys}. Copy it into each node's certificate directory, and reload the nodes (SIGHUP)")
}
