//! How the [ledger](super::keys::Ledger) spreads among the machines of a cluster.
//!
//! [`tell`] gives one entry to a node. [`learn`] fetches the entries of a node, so a node that was down gets a
//! revocation later, and so do clients. The node sends its entries only if its digest differs from the caller's.

use super::identity::Caller;
use super::keys::{Entry, Keys, LedgerPart, Serial};
use super::link::Link;
use super::message::{KIND_LEDGER, Message, NetError};
use bytes::Bytes;
use keelfs_base::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use std::time::Instant;

/// Sent as the body of a message, because it can be too large for the header.
#[derive(Serialize, Deserialize)]
enum Request {
    /// `digest` is that of the same part of the caller's ledger.
    Get {
        #[serde(rename = "scope")]
        part: LedgerPart,
        digest: u64,
    },
    Add(Entry),
}

#[derive(Serialize, Deserialize)]
struct Response {
    /// The serial number of the node's certificate.
    serial: Serial,
    /// For `Get`, the node's entries, or none if the digests are equal. For `Add`, none.
    entries: Result<Vec<Entry>, String>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum GossipError {
    #[error("{0}")]
    NoResponse(String),
    #[error("{0}")]
    Failed(String),
}

impl From<CodecError> for GossipError {
    fn from(error: CodecError) -> GossipError {
        GossipError::Failed(error.to_string())
    }
}

/// Add a part of a node's ledger to the ledger in `keys`, only in memory.
///
/// Returns the serial number of the node's certificate. With it, `keelfs invite --revoke` finds out which nodes a
/// revocation would lock out.
pub async fn learn(link: &Link, keys: &Keys, part: LedgerPart, deadline: Instant) -> Result<Serial, GossipError> {
    let request = Request::Get { part, digest: keys.ledger().digest(part) };
    let response = call(link, &request, deadline).await?;
    keys.merge_into_ledger(response.entries.map_err(GossipError::Failed)?);
    Ok(response.serial)
}

/// Returns when the entry has taken effect at the node, and is on its disk.
pub async fn tell(link: &Link, entry: Entry, deadline: Instant) -> Result<(), GossipError> {
    let response = call(link, &Request::Add(entry), deadline).await?;
    response.entries.map(drop).map_err(GossipError::Failed)
}

async fn call(link: &Link, request: &Request, deadline: Instant) -> Result<Response, GossipError> {
    match link.call(message(request)?, deadline).await {
        Ok(response) => Ok(codec::decode("ledger", &response.body)?),
        Err(NetError::Refused { why, .. }) => Err(GossipError::Failed(why)),
        Err(why) => Err(GossipError::NoResponse(why.to_string())),
    }
}

fn message(body: &impl Serialize) -> Result<Message, CodecError> {
    Ok(Message { kind: KIND_LEDGER, header: Bytes::new(), body: codec::encode("ledger", body)?.into() })
}

/// The node's end.
pub(super) async fn respond(keys: Keys, caller: Caller, request: Message) -> Message {
    let request = match codec::decode("ledger", &request.body) {
        Ok(request) => request,
        Err(why) => return Message::refused(why.to_string()),
    };
    let serial = keys.serial();
    let entries = execute(&keys, &caller, request).await;
    message(&Response { serial, entries }).unwrap_or_else(|why| Message::refused(why.to_string()))
}

async fn execute(keys: &Keys, caller: &Caller, request: Request) -> Result<Vec<Entry>, String> {
    let is_scoped = caller.limit.is_some();
    match request {
        // A caller with a scoped certificate may only fetch the revocations, which tell nothing about other clients.
        Request::Get { part: LedgerPart::All, .. } | Request::Add(_) if is_scoped => {
            Err("a scoped certificate cannot manage the certificates of the cluster".into())
        }
        // The record of a use has no signature, so any caller could make one up. A node only records the uses that it
        // sees itself, and copies those that it fetches from other nodes with `learn`.
        Request::Add(Entry::Use { .. }) => Err("only a node records the use of a certificate".into()),
        Request::Add(entry) => {
            keys.learn(entry).map_err(|why| why.to_string())?;
            keys.save_ledger().await.map_err(|why| why.to_string())?;
            Ok(Vec::new())
        }
        Request::Get { part, digest } => {
            let ledger = keys.ledger();
            Ok(if ledger.digest(part) == digest { Vec::new() } else { ledger.entries(part) })
        }
    }
}
