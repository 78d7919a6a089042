//! `keelfs invite`

use super::authority::{Authority, Draft};
use super::invitation::Invitation;
use crate::cli::args::InviteArgs;
use crate::cli::error::{CliResult, Context, ExitError};
use crate::cli::node::keys::{limit, revoke_keys};
use crate::cli::output::{Output, columns, for_stdout};
use crate::cli::remote::Remote;
use crate::durable;
use crate::net::Role;
use crate::net::keys::{Issued, issued};
use serde_json::json;

pub async fn invite(args: InviteArgs, output: Output) -> CliResult {
    let authority = Authority(&args.authority);
    if !args.authority.join("ca-key.pem").exists() {
        return Err(ExitError::failed(format!(
            "cannot find an authority in {}: run this as root on the first machine, or name its directory with --authority",
            args.authority.display()
        )));
    }
    if args.list {
        return list(&authority, output);
    }
    if let Some(name) = &args.revoke {
        return revoke(&authority, name, output);
    }
    let (limit, remote) = (limit(args.path.as_ref(), args.read_only)?, Remote::new(&args.remote)?);
    let (cluster, roster) = (remote.cluster().await?, remote.roster().await?);
    let nodes = roster.nodes.values().filter_map(|entry| entry.member.address.parse().ok()).collect();
    let role = if args.client { Role::Client } else { Role::Node };
    // Neither the lock nor the key stays while the output waits for its reader.
    let (name, invitation) = {
        let _lock = durable::lock(authority.0).context(|| format!("cannot use {}", authority.0.display()))?;
        let keys = Draft::of(&args.authority.join("keys"))?;
        let name = authority.issue(args.name.as_deref(), (role, limit.as_ref()), keys.path())?;
        (name, Invitation::new(cluster, nodes, keys.path())?.encode())
    };
    output.show(&json!({ "name": name, "invitation": invitation }), || invitation.clone())
}

fn list(authority: &Authority, output: Output) -> CliResult {
    let (mut objects, mut rows) = (Vec::new(), Vec::new());
    for (name, certificate) in authority.invited()? {
        let Issued { role, limit, is_revoked } = issued(authority.0, &certificate)?;
        let (path, read_only) = limit.as_ref().map_or((&b"/"[..], false), |limit| (&limit.path, limit.read_only));
        objects.push(json!({
            "name": name, "role": role.to_string(), "path": String::from_utf8_lossy(path), "read_only": read_only,
            "revoked": is_revoked,
        }));
        let access = match (is_revoked, read_only) {
            (true, _) => "revoked",
            (false, true) => "read-only",
            (false, false) => "read-write",
        };
        rows.push([name, role.to_string(), for_stdout(path), access.into()]);
    }
    output.show(&objects, || {
        if rows.is_empty() { "no invitations".into() } else { columns(["NAME", "ROLE", "PATH", "ACCESS"], rows) }
    })
}

fn revoke(authority: &Authority, name: &str, output: Output) -> CliResult {
    let files: Vec<_> = authority.invited()?.into_iter().filter(|(it, _)| it == name).map(|(_, file)| file).collect();
    if files.is_empty() {
        return Err(ExitError::failed(format!(
            "cannot revoke {name}: no keys have this name; see `keelfs invite --list`"
        )));
    }
    revoke_keys(authority.0, &files, output)
}
