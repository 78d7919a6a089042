//! `keelfs invite`

use super::authority::{Authority, Draft};
use super::invitation::Invitation;
use super::registry::Registry;
use super::revoke::revoke;
use crate::cli::args::{InviteArgs, RemoteArgs};
use crate::cli::error::{CliResult, Context, ExitError};
use crate::cli::node::keys::limit;
use crate::cli::output::{Output, columns, for_stdout, warn};
use crate::cli::remote::Remote;
use crate::durable;
use crate::net::gossip::GossipError;
use crate::net::keys::{CERTIFICATE_TIME, Invited, Ledger, invitation_entry};
use crate::net::{NodeAddress, Role};
use serde::Serialize;
use serde_json::json;
use std::time::SystemTime;

pub async fn invite(args: InviteArgs, output: Output) -> CliResult {
    let authority = Authority(&args.authority);
    if args.list {
        return Box::pin(list(&authority, &args.remote, output)).await;
    }
    if !authority.exists() {
        return Err(ExitError::failed(format!(
            "cannot find an authority in {}: run this as root on the first machine, or name your copy of its directory \
             with --authority",
            args.authority.display()
        )));
    }
    match &args.revoke {
        Some(name) => Box::pin(revoke(&authority, name, &args.remote, output)).await,
        None => Box::pin(create(&authority, &args, output)).await,
    }
}

async fn create(authority: &Authority<'_>, args: &InviteArgs, output: Output) -> CliResult {
    let limit = limit(args.path.as_ref(), args.read_only)?;
    let role = if args.client { Role::Client } else { Role::Node };
    let remote = Remote::new(&args.remote)?;
    let cluster = remote.cluster().await?;
    let nodes = remote.roster().await?.nodes.values().filter_map(|entry| entry.member.address.parse().ok()).collect();
    let mut registry = Registry::of_cluster(&remote, authority).await?;
    // Neither the lock nor the key stays while this process waits for a node, or for the reader of its output.
    let (name, certificate, mut invitation) = {
        let _lock = durable::lock(authority.0).context(|| format!("cannot use {}", authority.0.display()))?;
        let keys = Draft::of(&args.authority.join("keys"))?;
        let name = args.name.clone().unwrap_or_else(|| authority.unused_name(&registry.ledger));
        let certificate = authority.issue(&name, role, limit.as_ref(), keys.path())?;
        (name, certificate, Invitation::new(cluster, nodes, keys.path())?)
    };
    registry.record(&name, invitation_entry(&name, &certificate, !registry.has_old_nodes())?).await;
    if let Some(keys) = remote.keys() {
        invitation.trust_as(keys);
    }
    invitation.witness = args.witness;
    let invitation = invitation.encode();
    output.show(&json!({ "name": name, "invitation": invitation }), || invitation.clone())
}

/// A row of `invite --list`.
#[derive(Serialize)]
struct Row {
    name: String,
    role: String,
    path: String,
    read_only: bool,
    revoked: bool,
    /// In the form of RFC 3339.
    invited: String,
    expires: String,
    /// `None`: no use is known, but one may have gone unrecorded.
    used: Option<bool>,
    /// The nodes that have run with the keys.
    nodes: Vec<String>,
}

async fn list(authority: &Authority<'_>, remote: &RemoteArgs, output: Output) -> CliResult {
    let of_cluster = async { Registry::of_cluster(&Remote::new(remote)?, authority).await };
    let registry = match of_cluster.await {
        Err(why) if authority.exists() => {
            warn(&format!("this shows only what this copy of the authority knows: {why}"));
            Registry::of_authority(authority).await?
        }
        registry => registry?,
    };
    for node in &registry.nodes {
        if let Err(why @ (GossipError::Failed(_) | GossipError::Unsupported)) = &node.contact {
            warn(&format!("{} does not list keys: {why}", node.name));
        }
    }
    let mut rows: Vec<Row> = registry.ledger.invited().map(|key| Row::of(&registry.ledger, key)).collect();
    rows.sort_by_cached_key(|row| (row.name.clone(), row.invited.clone()));
    let heads = ["NAME", "ROLE", "PATH", "ACCESS", "INVITED", "EXPIRES", "USED"];
    output.show(&rows, || {
        if rows.is_empty() { "no invitations".into() } else { columns(heads, rows.iter().map(Row::cells).collect()) }
    })
}

impl Row {
    fn of(ledger: &Ledger, Invited { invitation, holder, expires }: &Invited) -> Row {
        let time = |time: SystemTime| humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string();
        let nodes = ledger.keys_of_nodes().filter(|(serial, _)| *serial == holder.serial);
        let is_used = ledger.is_used(&holder.serial);
        Row {
            name: invitation.name.clone(),
            role: holder.role.to_string(),
            path: holder.limit.as_ref().map_or("/".into(), |limit| String::from_utf8_lossy(&limit.path).into()),
            read_only: holder.limit.as_ref().is_some_and(|limit| limit.read_only),
            revoked: ledger.is_revoked(&holder.serial),
            invited: time(*expires - CERTIFICATE_TIME),
            expires: time(*expires),
            used: if is_used || invitation.is_tracked { Some(is_used) } else { None },
            nodes: nodes.filter_map(|(_, node)| node.parse().ok()).map(|node: NodeAddress| node.short()).collect(),
        }
    }

    fn cells(&self) -> [String; 7] {
        let access = match (self.revoked, self.read_only) {
            (true, _) => "revoked",
            (false, true) => "read-only",
            (false, false) => "read-write",
        };
        let used = match self.used {
            None => "unknown".into(),
            Some(false) => "never".into(),
            Some(true) if self.nodes.is_empty() => "yes".into(),
            Some(true) => format!("by {}", self.nodes.join(", ")),
        };
        let date = |time: &str| time.split('T').next().unwrap_or_default().into();
        let text = |text: &str| for_stdout(text.as_bytes());
        [
            text(&self.name),
            self.role.clone(),
            text(&self.path),
            access.into(),
            date(&self.invited),
            date(&self.expires),
            used,
        ]
    }
}
