//! How the [ledger](super::keys::Ledger) travels. Nodes and clients ask a node for what they lack, and `keelfs invite`
//! gives each node the new entries. Nodes of earlier releases refuse both requests.

use super::identity::Caller;
use super::keys::{Entry, Keys, Scope, Serial};
use super::link::Link;
use super::message::{KIND_LEDGER, Message, NetError};
use bytes::Bytes;
use keelfs_base::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use std::time::Instant;

/// Nodes of earlier releases tell only by these words that they do not know the requests.
const UNKNOWN_KIND: &str = "message kind";

/// The body of a message, because it can be larger than a header.
#[derive(Serialize, Deserialize)]
enum Request {
    Get { scope: Scope, digest: u64 },
    Add(Entry),
}

#[derive(Serialize, Deserialize)]
struct Response {
    /// The key of the node.
    serial: Serial,
    /// Empty, unless the digests differ. `Err`: why the request has failed.
    entries: Result<Vec<Entry>, String>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum GossipError {
    #[error("it runs an earlier release")]
    Unsupported,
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

/// Add what a node knows to the ledger of these keys, in memory. Returns the key of the node.
pub async fn learn(link: &Link, keys: &Keys, scope: Scope, deadline: Instant) -> Result<Serial, GossipError> {
    let request = Request::Get { scope, digest: keys.ledger().digest(scope) };
    let response = call(link, &request, deadline).await?;
    keys.learn_all(response.entries.map_err(GossipError::Failed)?);
    Ok(response.serial)
}

/// Returns when the entry has taken effect at a node, and is on its disk.
pub async fn tell(link: &Link, entry: Entry, deadline: Instant) -> Result<(), GossipError> {
    let response = call(link, &Request::Add(entry), deadline).await?;
    response.entries.map(drop).map_err(GossipError::Failed)
}

async fn call(link: &Link, request: &Request, deadline: Instant) -> Result<Response, GossipError> {
    match link.call(message(request)?, deadline).await {
        Ok(response) => Ok(codec::decode("ledger", &response.body)?),
        Err(NetError::Refused { why, .. }) if why.contains(UNKNOWN_KIND) => Err(GossipError::Unsupported),
        Err(NetError::Refused { why, .. }) => Err(GossipError::Failed(why)),
        Err(why) => Err(GossipError::NoResponse(why.to_string())),
    }
}

fn message(body: &impl Serialize) -> Result<Message, CodecError> {
    Ok(Message { kind: KIND_LEDGER, header: Bytes::new(), body: codec::encode("ledger", body)?.into() })
}

/// The node's end.
pub(super) async fn respond(keys: Keys, caller: Caller, request: Message) -> Message {
    let response = match codec::decode("ledger", &request.body) {
        Ok(request) => message(&Response { serial: keys.serial(), entries: execute(&keys, &caller, request).await }),
        Err(why) => Err(why),
    };
    response.unwrap_or_else(|why| Message::refused(why.to_string()))
}

async fn execute(keys: &Keys, caller: &Caller, request: Request) -> Result<Vec<Entry>, String> {
    match request {
        Request::Get { scope: Scope::All, .. } | Request::Add(_) if caller.limit.is_some() => {
            Err("a scoped certificate cannot manage the certificates of the cluster".into())
        }
        Request::Add(Entry::Use { .. }) => Err("only a node records the use of a certificate".into()),
        Request::Add(entry) => {
            keys.learn(entry).map_err(|why| why.to_string())?;
            keys.save_ledger().await.map_err(|why| why.to_string())?;
            Ok(Vec::new())
        }
        Request::Get { scope, digest } => {
            let ledger = keys.ledger();
            Ok(if ledger.digest(scope) == digest { Vec::new() } else { ledger.entries(scope) })
        }
    }
}
