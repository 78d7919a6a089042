//! The [ledger](Ledger) as `keelfs invite` sees it: all that the running nodes and this copy of the authority know.
//!
//! Each run also gives the nodes what only the authority knows. So the records of earlier releases reach the cluster,
//! and so does a revocation that was made without a connection.

use super::authority::Authority;
use crate::machine::console::warn;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::net::gossip::{self, GossipError};
use crate::net::keys::{Entry, Ledger, Scope, Serial, invitation_entry, ledger_of};
use crate::net::{Keys, Link, NodeAddress, NodeId};
use crate::raft::RosterEntry;
use futures_util::future::join_all;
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
    pub name: String,
    pub address: String,
    pub is_voter: bool,
    /// `Err`: the first request to the node that has failed. It gets no further one.
    pub contact: Result<Contact, GossipError>,
}

pub struct Contact {
    link: Link,
    /// The key with which the node runs.
    pub serial: Serial,
}

impl Registry {
    /// What the authority alone knows.
    pub async fn of_authority(authority: &Authority<'_>) -> ExitResult<Registry> {
        let mut registry = Registry { ledger: ledger_of(authority.0)?, nodes: Vec::new() };
        registry.import(authority).await?;
        Ok(registry)
    }

    /// What the nodes alone know. `None`: they have no keys.
    pub async fn of_nodes(remote: &Remote) -> ExitResult<Option<Registry>> {
        let roster = remote.roster().await?;
        let Some(keys) = remote.keys() else { return Ok(None) };
        let nodes = join_all(roster.nodes.iter().map(|(id, member)| AskedNode::ask(remote, keys, *id, member))).await;
        Ok(Some(Registry { ledger: Ledger::clone(&keys.ledger()), nodes }))
    }

    /// The authority may be missing.
    pub async fn of_cluster(remote: &Remote, authority: &Authority<'_>) -> ExitResult<Registry> {
        let Some(mut registry) = Registry::of_nodes(remote).await? else {
            return Registry::of_authority(authority).await;
        };
        if authority.exists() {
            registry.import(authority).await?;
        }
        Ok(registry)
    }

    /// Add the revoked and the invited keys of the authority.
    pub async fn import(&mut self, authority: &Authority<'_>) -> ExitResult {
        let own = ledger_of(authority.0)?;
        if !own.shares_authority(&self.ledger) {
            return Err(ExitError::failed(format!(
                "the cluster does not trust the CA in {}: name the right one with --authority, or introduce \
                 this one (docs/keys.md)",
                authority.0.display()
            )));
        }
        for list in own.entries(Scope::Revocations) {
            // Also if the ledger has the list already: it may be from the files of this machine alone.
            self.tell(&list).await;
            self.ledger.add(list).map_err(|why| ExitError::failed(format!("cannot use revoked.pem: {why}")))?;
        }
        for (name, certificate) in authority.invited()? {
            self.record(&name, invitation_entry(&name, &certificate, false)?).await;
        }
        Ok(())
    }

    /// Add an invitation. Its keys work without the record, so a failure is only a warning.
    pub async fn record(&mut self, name: &str, invitation: Entry) {
        match self.ledger.add(invitation.clone()) {
            Ok(true) => self.tell(&invitation).await,
            Ok(false) => {}
            Err(why) => warn(&format!("cannot record the certificate named {name}: {why}")),
        }
    }

    async fn tell(&mut self, entry: &Entry) {
        join_all(self.nodes.iter_mut().map(|node| node.tell(entry.clone()))).await;
    }

    pub fn has_old_nodes(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node.contact, Err(GossipError::Unsupported)))
    }

    pub fn is_majority(&self, counts: impl Fn(&AskedNode) -> bool) -> bool {
        let voters = || self.nodes.iter().filter(|node| node.is_voter);
        voters().filter(|node| counts(node)).count() > voters().count() / 2
    }
}

impl AskedNode {
    async fn ask(remote: &Remote, keys: &Keys, id: NodeId, entry: &RosterEntry) -> AskedNode {
        let address: Result<NodeAddress, _> = entry.member.address.parse();
        let name = address.as_ref().map_or(entry.member.address.clone(), NodeAddress::short);
        let contact = async {
            let address = address.map_err(GossipError::NoResponse)?.looked_up().await;
            let link = remote.client().link_to(address.map_err(|why| GossipError::NoResponse(why.to_string()))?);
            let serial = gossip::learn(&link, keys, Scope::All, Instant::now() + ANSWER_TIME).await?;
            Ok(Contact { link, serial })
        };
        AskedNode { id, name, address: entry.member.address.clone(), is_voter: entry.voter, contact: contact.await }
    }

    async fn tell(&mut self, entry: Entry) {
        let Ok(contact) = &self.contact else { return };
        if let Err(why) = gossip::tell(&contact.link, entry, Instant::now() + ANSWER_TIME).await {
            self.contact = Err(why);
        }
    }
}
