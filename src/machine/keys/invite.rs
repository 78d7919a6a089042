//! Issues the certificate for a new machine, and records it in the CA's directory and in the cluster's ledger.

use super::authority::{Authority, StagingDirectory};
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

/// Creates an invitation, and returns it with the name of its certificate. By default, that is an unused name. With a
/// `limit`, the certificate is scoped.
pub async fn create(
    authority: &Authority<'_>,
    remote: &Remote,
    name: Option<String>,
    role: Role,
    limit: Option<&Limit>,
) -> ExitResult<(String, Invitation)> {
    let cluster = remote.cluster().await?;
    let roster = remote.roster().await?;
    let nodes = roster.nodes.values().filter_map(|entry| entry.member.address.parse().ok()).collect();
    let mut registry = Registry::of_cluster(remote, authority).await?;

    // The CA's lock and the file with the private key must both be gone before this process waits for a node, or for
    // the reader of its output.
    let directory = authority.directory();
    let lock = durable::lock(directory).context(|| format!("cannot use {}", directory.display()))?;
    let staged = StagingDirectory::of(&directory.join("keys"))?;
    let name = name.unwrap_or_else(|| authority.unused_name(&registry.ledger));
    let certificate = authority.issue(&name, role, limit, staged.path())?;
    let mut invitation = Invitation::new(cluster, nodes, staged.path())?;
    drop(staged);
    drop(lock);

    // Nodes of earlier releases do not record the uses of a certificate.
    let is_tracked = !registry.has_old_nodes();
    registry.record(&name, invitation_entry(&name, &certificate, is_tracked)?).await;
    if let Some(keys) = remote.keys() {
        invitation.trust_as(keys);
    }
    Ok((name, invitation))
}

/// Tell the cluster of this machine about a certificate that was made without an invitation. So it can be revoked by
/// its name even after this machine is lost.
pub async fn announce(local: &Local, name: &str, certificate: &Path) -> ExitResult {
    if local.cluster()?.is_none() {
        return Ok(());
    }
    let remote = Remote::of_machine(local, None, MAJORITY_TIMEOUT)?;
    if let Some(mut registry) = Registry::of_nodes(&remote).await? {
        let is_tracked = false;
        registry.record(name, invitation_entry(name, certificate, is_tracked)?).await;
    }
    Ok(())
}
