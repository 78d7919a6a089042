//! Creates the keys for a new machine, and records them in the authority and in the cluster.

use super::authority::{Authority, Draft};
use super::invitation::Invitation;
use super::registry::Registry;
use crate::durable;
use crate::machine::error::{Context, ExitResult};
use crate::machine::remote::Remote;
use crate::machine::settings::local::Local;
use crate::net::keys::invitation_entry;
use crate::net::{Limit, Role};
use crate::timing::MAJORITY_TIMEOUT;
use std::path::Path;

/// Returns the name of the keys, which is an unused one by default, and their invitation.
pub async fn create(
    authority: &Authority<'_>,
    remote: &Remote,
    name: Option<String>,
    role: Role,
    limit: Option<&Limit>,
) -> ExitResult<(String, Invitation)> {
    let cluster = remote.cluster().await?;
    let nodes = remote.roster().await?.nodes.values().filter_map(|entry| entry.member.address.parse().ok()).collect();
    let mut registry = Registry::of_cluster(remote, authority).await?;
    // Neither the lock nor the key stays while this process waits for a node, or for the reader of its output.
    let (name, certificate, mut invitation) = {
        let _lock = durable::lock(authority.0).context(|| format!("cannot use {}", authority.0.display()))?;
        let keys = Draft::of(&authority.0.join("keys"))?;
        let name = name.unwrap_or_else(|| authority.unused_name(&registry.ledger));
        let certificate = authority.issue(&name, role, limit, keys.path())?;
        (name, certificate, Invitation::new(cluster, nodes, keys.path())?)
    };
    registry.record(&name, invitation_entry(&name, &certificate, !registry.has_old_nodes())?).await;
    if let Some(keys) = remote.keys() {
        invitation.trust_as(keys);
    }
    Ok((name, invitation))
}

/// Tell the cluster of this machine about keys that were made without an invitation. So they can be revoked by their
/// name even after this machine is lost.
pub async fn announce(local: &Local, name: &str, certificate: &Path) -> ExitResult {
    if local.cluster()?.is_none() {
        return Ok(());
    }
    let remote = Remote::of_machine(local, None, MAJORITY_TIMEOUT)?;
    if let Some(mut registry) = Registry::of_nodes(&remote).await? {
        registry.record(name, invitation_entry(name, certificate, false)?).await;
    }
    Ok(())
}
