//! Invites a new machine: issues its certificate, and packs that into an *invitation*, with which the machine joins.
//!
//! So that the certificate can be revoked later, it is recorded in two places: in the CA's directory, and in the
//! *ledger*, the cluster's record of certificates, of which each node has a copy.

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

/// Creates an invitation, and returns it with the name of its certificate. Without a `name`, an unused one such as
/// `key-2` is chosen. With a `limit`, the certificate is restricted to a directory, or to reading.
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
    // The registry merges the ledgers of all nodes and of the CA, and sends each new record to the nodes.
    let mut registry = Registry::of_cluster(remote, authority).await?;

    // Issue the certificate into a temporary directory, and read it from there into the invitation. The lock keeps
    // other processes from using the same temporary directory, or choosing the same name.
    let directory = authority.directory();
    let lock = durable::lock(directory).context(|| format!("cannot use {}", directory.display()))?;
    // The staging directory is created beside the given path, and so inside the CA's directory. It is never renamed to
    // that path, so the name `keys` does not matter.
    let staged = StagingDirectory::of(&directory.join("keys"))?;
    let name = name.unwrap_or_else(|| authority.unused_name(&registry.ledger));
    // `issue` returns the path of the CA's own copy of the certificate, which outlives the staging directory.
    let recorded_copy = authority.issue(&name, role, limit, staged.path())?;
    let mut invitation = Invitation::new(cluster, nodes, staged.path())?;

    // The next steps can take long: a node may be slow to take the record, and printing the invitation can block.
    // Meanwhile the new private key must not lie on the disk, and the CA must not stay locked.
    drop(staged);
    drop(lock);

    // A certificate is *tracked* if all nodes record its uses from the start, so that the ledger can show that it is
    // unused.
    let is_tracked = true;
    registry.record(&name, invitation_entry(&name, &recorded_copy, is_tracked)?).await;

    // The cluster may have other CAs besides this one, so the new machine must trust all that this machine trusts.
    if let Some(keys) = remote.keys() {
        invitation.trust_authorities_of(keys);
    }
    Ok((name, invitation))
}

/// Adds a certificate that was made without an invitation to the ledger of this machine's cluster. Then the certificate
/// can be revoked by its name even if this machine is lost. Does nothing if there is no ledger: this machine has no
/// cluster, or its cluster uses no certificates.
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
