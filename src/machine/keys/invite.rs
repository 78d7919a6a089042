//! Invites a new machine: issues its certificate, records it, and packs it into an invitation.

use super::authority::{Authority, StagingDirectory};
use super::invitation::Invitation;
use super::registry::Registry;
use crate::error::{Context, ExitResult};
use crate::remote::Remote;
use crate::settings::local::Local;
use keelfs_base::durable;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_net::keys::invitation_entry;
use keelfs_net::{Limit, Role};
use std::path::Path;

/// Returns the invitation with the name of its certificate.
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

    // The lock keeps other processes from using the same staging directory, or choosing the same name.
    let directory = authority.directory();
    let lock = durable::lock(directory).context(|| format!("cannot use {}", directory.display()))?;
    // The staging directory is never renamed to this path, so the name `keys` does not matter.
    let staged = StagingDirectory::of(&directory.join("keys"))?;
    let name = name.unwrap_or_else(|| authority.unused_name(&registry.ledger));
    let recorded_copy = authority.issue(&name, role, limit, staged.path())?;
    let mut invitation = Invitation::new(cluster, nodes, staged.path())?;

    // The next steps can take long: a node may be slow to take the record, and printing the invitation can block.
    // Meanwhile the new private key must not lie on the disk, and the CA must not stay locked.
    drop(staged);
    drop(lock);

    let is_tracked = true;
    registry.record(&name, invitation_entry(&name, &recorded_copy, is_tracked)?).await;

    if let Some(keys) = remote.keys() {
        invitation.trust_authorities_of(keys);
    }
    Ok((name, invitation))
}

/// Adds a certificate that was made without an invitation to the ledger, if this machine's cluster has one. Then the
/// certificate can be revoked by its name even if this machine is lost.
pub async fn announce(local: &Local, name: &str, certificate: &Path) -> ExitResult {
    if local.cluster()?.is_none() {
        return Ok(());
    }
    let remote = Remote::of_machine(local, None, MAJORITY_TIMEOUT)?;
    if let Some(mut registry) = Registry::of_nodes(&remote).await? {
        // The ledger may lack earlier uses of this certificate.
        let is_tracked = false;
        registry.record(name, invitation_entry(name, certificate, is_tracked)?).await;
    }
    Ok(())
}
