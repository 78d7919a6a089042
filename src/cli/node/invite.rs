//! `keelfs invite`: prints an invitation for one more machine, and lists and revokes the certificates of the cluster.
//!
//! Creating and revoking need the CA's directory. `--list` does not, because the nodes keep the ledger.

use super::keys::scope;
use crate::cli::args::{InviteArgs, RemoteArgs};
use crate::cli::find;
use crate::cli::output::{Output, columns, for_stdout};
use keelfs_machine::console::make_private;
use keelfs_machine::console::warn;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::keys::authority::Authority;
use keelfs_machine::keys::invite;
use keelfs_machine::keys::registry::Registry;
use keelfs_machine::keys::revoke::{Revocation, revoke};
use keelfs_machine::setup::options;
use keelfs_net::gossip::GossipError;
use keelfs_net::keys::{CERTIFICATE_TIME, Invited, Ledger};
use keelfs_net::{NodeAddress, Role};
use serde::Serialize;
use serde_json::json;
use std::time::SystemTime;

pub async fn invite(args: InviteArgs, output: Output) -> ExitResult {
    let authority = Authority(&args.authority);
    if args.list {
        return Box::pin(list(&authority, &args.remote, output)).await;
    }
    if !authority.exists() {
        return Err(ExitError::failed(format!(
            "cannot find a CA in {}: run this as root on the first machine, or name your copy of its directory \
             with --authority",
            args.authority.display()
        )));
    }
    match &args.revoke {
        Some(name) => Box::pin(revoke_named(&authority, name, &args.remote, output)).await,
        None => Box::pin(create(&authority, &args, output)).await,
    }
}

async fn create(authority: &Authority<'_>, args: &InviteArgs, output: Output) -> ExitResult {
    let scope = scope(args.path.as_ref(), args.read_only)?;
    let role = if args.client { Role::Client } else { Role::Node };
    let remote = find::cluster(&args.remote)?;
    make_private()?;
    let (name, mut invitation) = invite::create(authority, &remote, args.name.clone(), role, scope.as_ref()).await?;
    invitation.witness = args.witness;
    if let Some((_, settings)) = find::node_of_package().ok().and_then(|local| local.settings) {
        invitation.options = options::shared(&options::of_this_machine(&settings.options)).join(",");
    }
    let invitation = invitation.encode();
    output.show(&json!({ "name": name, "invitation": invitation }), || invitation.clone())
}

async fn revoke_named(authority: &Authority<'_>, name: &str, remote: &RemoteArgs, output: Output) -> ExitResult {
    let Revocation { list: list_file, count, refusing: refusing_nodes } =
        revoke(authority, name, find::cluster(remote)).await?;
    output.show(&json!({ "list": list_file.to_string_lossy(), "revoked": count, "nodes": refusing_nodes }), || {
        format!("{name} is revoked. These nodes refuse its certificate: {}", refusing_nodes.join(", "))
    })
}

#[derive(Serialize)]
struct CertificateRow {
    name: String,
    role: String,
    path: String,
    read_only: bool,
    revoked: bool,
    /// When the certificate was issued.
    invited: String,
    expires: String,
    /// Whether the certificate was ever used. `None`: no use is recorded, but there may have been one, because nodes of
    /// earlier releases record no uses.
    used: Option<bool>,
    /// The nodes that have run with this certificate.
    nodes: Vec<String>,
}

async fn list(authority: &Authority<'_>, remote: &RemoteArgs, output: Output) -> ExitResult {
    // The CA's directory has a copy of the ledger too.
    let of_cluster = async { Registry::of_cluster(&find::cluster(remote)?, authority).await };
    let registry = match of_cluster.await {
        Err(why) if authority.exists() => {
            warn(&format!("this shows only what this copy of the CA knows: {why}"));
            Registry::of_authority(authority).await?
        }
        registry => registry?,
    };
    // A node that is down gets no warning.
    for node in &registry.nodes {
        if let Err(why @ GossipError::Failed(_)) = &node.contact {
            warn(&format!("{} does not list certificates: {why}", node.name));
        }
    }

    let ledger = &registry.ledger;
    let mut rows: Vec<_> = ledger.invited().map(|invited| CertificateRow::of(ledger, invited)).collect();
    rows.sort_by_cached_key(|row| (row.name.clone(), row.invited.clone()));
    let heads = ["NAME", "ROLE", "PATH", "ACCESS", "INVITED", "EXPIRES", "USED"];
    output.show(&rows, || {
        if rows.is_empty() {
            "no invitations".into()
        } else {
            columns(heads, rows.iter().map(CertificateRow::cells).collect())
        }
    })
}

impl CertificateRow {
    fn of(ledger: &Ledger, Invited { invitation, subject, expires }: &Invited) -> CertificateRow {
        let time = |time: SystemTime| humantime::format_rfc3339_seconds(time.max(SystemTime::UNIX_EPOCH)).to_string();
        let uses_by_nodes = ledger.keys_of_nodes().filter(|(serial, _)| *serial == subject.serial);
        let node_addresses = uses_by_nodes.filter_map(|(_, address)| address.parse::<NodeAddress>().ok());
        let is_used = ledger.is_used(&subject.serial);
        CertificateRow {
            name: invitation.name.clone(),
            role: subject.role.to_string(),
            path: subject.limit.as_ref().map_or("/".into(), |limit| String::from_utf8_lossy(&limit.path).into()),
            read_only: subject.limit.as_ref().is_some_and(|limit| limit.read_only),
            revoked: ledger.is_revoked(&subject.serial),
            // All certificates are valid for the same time, so the expiry tells when this one was issued.
            invited: time(*expires - CERTIFICATE_TIME),
            expires: time(*expires),
            used: if is_used || invitation.is_tracked { Some(is_used) } else { None },
            nodes: node_addresses.map(|address| address.short()).collect(),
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
