//! Revokes certificates by their name, and delivers the revocation to the nodes.
//!
//! Nothing undoes a revocation. So it is refused if it would lock out this command, or cost the cluster its majority.
//! If no node can be reached, the CA's list is still written, and the error says how to deliver it.

use super::authority::Authority;
use super::registry::{AskedNode, Registry};
use crate::console::warn;
use crate::error::{Exit, ExitError, ExitResult};
use crate::remote::Remote;
use keelfs_monitor::health::Readiness;
use keelfs_net::NodeAddress;
use keelfs_net::gossip::GossipError;
use keelfs_net::keys::{Ledger, Serial, revoke_serials};
use std::path::{Path, PathBuf};

pub struct Revocation {
    /// The CA's list of revoked certificates.
    pub list: PathBuf,
    /// How many certificates are on the list.
    pub count: usize,
    /// The names of the nodes that have stored the list.
    pub refusing: Vec<String>,
}

/// Revokes all certificates with this name. `remote` is the cluster, or the reason why none was found.
pub async fn revoke(authority: &Authority<'_>, name: &str, remote: ExitResult<Remote>) -> ExitResult<Revocation> {
    let (readiness, of_cluster) = match &remote {
        Ok(remote) => tokio::join!(readiness_of(remote), Registry::of_cluster(remote, authority)),
        Err(error) => (None, Err(error.clone())),
    };

    let (mut registry, why_unreached) = match of_cluster {
        Ok(registry) if registry.nodes.is_empty() => {
            (registry, Some("no node was asked, because this command has no certificate".into()))
        }
        Ok(registry) => (registry, None),
        // `Usage` means that this machine knows no cluster, as is possible on a machine that only keeps the CA.
        Err(ExitError { exit: Exit::Usage | Exit::Unavailable, message }) => {
            (Registry::of_authority(authority).await?, Some(message))
        }
        Err(error) => return Err(error),
    };
    if let Some(cause) = &why_unreached {
        warn(cause);
    }

    let serials = serials_named(&registry.ledger, name);
    let own = remote.as_ref().ok().and_then(Remote::keys).map(|keys| keys.serial());
    // If the nodes could not be asked, the default readiness has no voters, and so no majority to protect.
    let checked = check_safe(&registry, &readiness.unwrap_or_default(), &serials, own);
    checked.map_err(|why| ExitError::failed(format!("cannot revoke {name}: {why}")))?;
    let (list, count) = revoke_serials(authority.directory(), &serials, &registry.ledger)?;
    if why_unreached.is_some() {
        return Err(undelivered(&list, count));
    }

    // `import` reads the CA's directory again, and so delivers the new list.
    warn_of_running_nodes(&registry, &serials);
    registry.import(authority).await?;
    check_delivery(&registry, name)?;

    let refusing: Vec<_> =
        registry.nodes.iter().filter(|node| node.contact.is_ok()).map(|node| node.name.clone()).collect();
    if refusing.is_empty() {
        return Err(undelivered(&list, count));
    }
    Ok(Revocation { list, count, refusing })
}

async fn readiness_of(remote: &Remote) -> Option<Readiness> {
    let roster = remote.roster().await.ok()?;
    Some(remote.readiness(&roster).await)
}

fn undelivered(list: &Path, count: usize) -> ExitError {
    let why =
        format!("no node has the revocation. {}; or repeat this when you reach them", how_to_install(list, count));
    ExitError::new(Exit::Unavailable, why)
}

/// The certificates that were invited under this name, and those with which a node has run on a host of this name.
fn serials_named(ledger: &Ledger, name: &str) -> Vec<Serial> {
    let invited = ledger.invited().filter(|key| key.invitation.name == name).map(|key| &key.subject.serial);
    let of_node = ledger.keys_of_nodes().filter(|(_, node)| is_called(node, name)).map(|(serial, _)| serial);
    invited.chain(of_node).cloned().collect()
}

fn is_called(address: &str, name: &str) -> bool {
    address.parse().is_ok_and(|address: NodeAddress| address.is_called(name))
}

/// `own` is the certificate of this command.
fn check_safe(
    registry: &Registry,
    readiness: &Readiness,
    serials: &[Serial],
    own: Option<Serial>,
) -> Result<(), String> {
    let keeps_running = |node: &AskedNode| runs(node) && !runs_with(node, serials);
    let loses_certificate = |id| registry.nodes.iter().any(|node| node.id == id && runs_with(node, serials));
    // Reads need a majority of running nodes, and changes need a majority of ready nodes. Either majority matters only
    // if the cluster has it now.
    let stops_reads = registry.is_majority(runs) && !registry.is_majority(keeps_running);
    let stops_changes = readiness.has_majority() && !readiness.has_majority_without(loses_certificate);

    if serials.is_empty() {
        Err("no certificate has this name; see `keelfs invite --list`, and for older nodes `keelfs member list`".into())
    } else if own.is_some_and(|own| serials.contains(&own)) {
        Err("this command uses that certificate. Replace it first: see --new-keys in `keelfs setup --help`".into())
    } else if stops_reads || stops_changes {
        // Once the user has mended the voters that are not ready, the majority may no longer need this node.
        let advice = if readiness.unready.is_empty() { ". Remove that node first".into() } else { readiness.faults() };
        Err(format!("the majority depends on a node with that certificate{advice}"))
    } else {
        Ok(())
    }
}

/// A node may have moved from the named host to another one, and kept its certificate. That is no reason to refuse the
/// revocation, because it may be a thief who has moved the node.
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

/// Whether the node has responded, even if with an error.
fn runs(node: &AskedNode) -> bool {
    !matches!(node.contact, Err(GossipError::NoResponse(_)))
}

fn check_delivery(registry: &Registry, revoked_name: &str) -> ExitResult {
    for AskedNode { name, address, contact, .. } in &registry.nodes {
        match contact {
            Ok(_) => {}
            // The revoked machine itself cannot return, because the other nodes refuse it.
            Err(GossipError::NoResponse(_)) if is_called(address, revoked_name) => {}
            Err(GossipError::NoResponse(why)) => warn(&format!("{name} learns of this when it returns ({why})")),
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

pub fn how_to_install(list: &Path, count: usize) -> String {
    let keys = if count == 1 { "1 revoked certificate".into() } else { format!("{count} revoked certificates") };
    let list = list.display();
    format!("{list} contains {keys}. Copy it into each node's certificate directory, and reload the nodes (SIGHUP)")
}
