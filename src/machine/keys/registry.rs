//! Collects what the running nodes and this machine's CA know about the cluster's certificates.
//!
//! The [ledger](Ledger) is not in the Raft log, and each machine has its own copy. So this module merges the copies of
//! all nodes, and sends each new entry to each node.
//!
//! The CA's directory may have entries that the nodes lack: invitations from earlier releases, or a revocation that was
//! made without a connection to the cluster. So [`Registry::import`] sends those to the nodes too.

use super::authority::Authority;
use crate::console::warn;
use crate::error::{ExitError, ExitResult};
use crate::remote::Remote;
use futures_util::future::join_all;
use keelfs_net::gossip::{self, GossipError};
use keelfs_net::keys::{Entry, Ledger, LedgerPart, Serial, invitation_entry, ledger_of};
use keelfs_net::{Keys, Link, NodeAddress, NodeId};
use keelfs_raft::RosterEntry;
use std::time::{Duration, Instant};

/// How long a node may take for one request, which includes a sync of its disk.
const ANSWER_TIME: Duration = Duration::from_secs(10);

pub struct Registry {
    pub ledger: Ledger,
    /// Empty if no cluster was asked.
    pub nodes: Vec<AskedNode>,
}

pub struct AskedNode {
    pub id: NodeId,
    /// The short form of the address, for messages.
    pub name: String,
    pub address: String,
    pub is_voter: bool,
    /// After an `Err`, the node gets no further request.
    pub contact: Result<Contact, GossipError>,
}

pub struct Contact {
    link: Link,
    /// The serial number of the certificate with which the node runs.
    pub serial: Serial,
}

impl Registry {
    pub async fn of_authority(authority: &Authority<'_>) -> ExitResult<Registry> {
        let mut registry = Registry { ledger: ledger_of(authority.directory())?, nodes: Vec::new() };
        registry.import(authority).await?;
        Ok(registry)
    }

    /// `None`: the cluster uses no certificates.
    pub async fn of_nodes(remote: &Remote) -> ExitResult<Option<Registry>> {
        let roster = remote.roster().await?;
        let Some(keys) = remote.keys() else { return Ok(None) };
        // `keys` carries a copy of the ledger, into which `ask` merges each node's answer.
        let nodes = join_all(roster.nodes.iter().map(|(id, member)| AskedNode::ask(remote, keys, *id, member))).await;
        Ok(Some(Registry { ledger: Ledger::clone(&keys.ledger()), nodes }))
    }

    /// A cluster without certificates has no ledger, so the CA is then the only source, and must exist.
    pub async fn of_cluster(remote: &Remote, authority: &Authority<'_>) -> ExitResult<Registry> {
        let Some(mut registry) = Registry::of_nodes(remote).await? else {
            return Registry::of_authority(authority).await;
        };
        if authority.exists() {
            registry.import(authority).await?;
        }
        Ok(registry)
    }

    pub async fn import(&mut self, authority: &Authority<'_>) -> ExitResult {
        let authority_ledger = ledger_of(authority.directory())?;
        if !authority_ledger.shares_authority(&self.ledger) {
            return Err(ExitError::failed(format!(
                "the cluster does not trust the CA in {}: name the right one with --authority, or introduce \
                 this one (docs/keys.md)",
                authority.directory().display()
            )));
        }

        for list in authority_ledger.entries(LedgerPart::Revocations) {
            // Each list is sent, even if the merged ledger has it already. The ledger may have got the list from
            // `revoked.pem` in this machine's certificate directory, and not from a node.
            self.send_to_all(&list).await;
            self.ledger.add(list).map_err(|why| ExitError::failed(format!("cannot use revoked.pem: {why}")))?;
        }
        for (name, certificate) in authority.invited()? {
            // The certificate may date from an earlier release, whose nodes recorded no uses.
            let is_tracked = false;
            self.record(&name, invitation_entry(&name, &certificate, is_tracked)?).await;
        }
        Ok(())
    }

    /// The certificate works without this record, so a failure is only a warning.
    pub async fn record(&mut self, name: &str, invitation: Entry) {
        match self.ledger.add(invitation.clone()) {
            Ok(true) => self.send_to_all(&invitation).await,
            Ok(false) => {}
            Err(why) => warn(&format!("cannot record the certificate named {name}: {why}")),
        }
    }

    /// A failure is recorded in the node's `contact`.
    async fn send_to_all(&mut self, entry: &Entry) {
        join_all(self.nodes.iter_mut().map(|node| node.send(entry.clone()))).await;
    }

    pub(crate) fn is_majority(&self, counts: impl Fn(&AskedNode) -> bool) -> bool {
        let voters = || self.nodes.iter().filter(|node| node.is_voter);
        voters().filter(|node| counts(node)).count() > voters().count() / 2
    }
}

impl AskedNode {
    async fn ask(remote: &Remote, keys: &Keys, id: NodeId, entry: &RosterEntry) -> AskedNode {
        let address: Result<NodeAddress, _> = entry.member.address.parse();
        let name = address.as_ref().map_or(entry.member.address.clone(), NodeAddress::short);
        let contact = async {
            let resolved = address.map_err(GossipError::NoResponse)?.looked_up().await;
            let resolved = resolved.map_err(|why| GossipError::NoResponse(why.to_string()))?;
            let link = remote.client().link_to(resolved);
            let serial = gossip::learn(&link, keys, LedgerPart::All, Instant::now() + ANSWER_TIME).await?;
            Ok(Contact { link, serial })
        };
        AskedNode { id, name, address: entry.member.address.clone(), is_voter: entry.voter, contact: contact.await }
    }

    async fn send(&mut self, entry: Entry) {
        let Ok(contact) = &self.contact else { return };
        if let Err(why) = gossip::tell(&contact.link, entry, Instant::now() + ANSWER_TIME).await {
            self.contact = Err(why);
        }
    }
}
