//! `keelfs keys`: creates and revokes the certificates that authenticate the nodes and clients of a cluster.
//!
//! Arguments name only directories, never a secret, because other users of the machine can read the arguments of a
//! process.

use crate::cli::args::{IssueArgs, KeysCommand, key_name};
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_base::limits::SCOPE_PATH_BYTES_MAX;
use keelfs_client::TreePath;
use keelfs_machine::console::{shell_word, warn};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::keys::authority::record;
use keelfs_machine::keys::invite::announce;
use keelfs_machine::keys::revoke::how_to_install;
use keelfs_machine::mounted_path::MountedPath;
use keelfs_machine::process::runtime::block_on;
use keelfs_machine::settings::AUTHORITY;
use keelfs_machine::settings::local::is_same;
use keelfs_net::keys::{CERTIFICATE_TIME, create_authority, issue, issue_scoped, revoke};
use keelfs_net::{Limit, Role};
use serde_json::json;
use std::path::{Path, PathBuf};

pub fn run(subcommand: KeysCommand, output: Output) -> ExitResult {
    match subcommand {
        KeysCommand::Create { dir } => create(&dir, output),
        KeysCommand::Node(args) => issue_certificate(&args, Role::Node, None, output),
        KeysCommand::Client(args) => {
            let scope = scope(args.path.as_ref(), args.read_only)?;
            issue_certificate(&args.issue, Role::Client, scope, output)
        }
        KeysCommand::Revoke { authority, keys } => revoke_certificates(&authority, &keys, output),
    }
}

fn create(dir: &Path, output: Output) -> ExitResult {
    create_authority(dir)?;
    output.show(&json!({ "authority": dir.to_string_lossy() }), || {
        let dir = shell_word(dir);
        format!(
            "{dir} is a new CA: `keelfs keys node {dir} DIR` for each node, `keelfs keys client {dir} DIR` for each client. \
             Keep it secret: with {dir}/ca-key.pem anybody can issue certificates for this cluster"
        )
    })
}

fn issue_certificate(args: &IssueArgs, role: Role, scope: Option<Limit>, output: Output) -> ExitResult {
    let IssueArgs { authority, dir, name } = args;
    match &scope {
        Some(scope) => issue_scoped(authority, dir, scope)?,
        None => issue(authority, dir, role)?,
    }
    let name = name.clone().unwrap_or_else(|| name_of(dir));
    record_certificate(authority, &name, dir);

    let shown = shell_word(dir);
    let days = CERTIFICATE_TIME.as_secs() / 86_400;
    let next_command = match role {
        Role::Node => format!("keelfs serve --tls {shown} …"),
        Role::Client => format!("keelfs mount --tls {shown} …"),
    };
    output.show(&json!({ "keys": dir.to_string_lossy(), "name": name, "role": role.to_string(), "days": days }), || {
        format!(
            "{shown} contains the certificate of a {role}, named {name} and valid for ten years. Copy it there over a \
             secure connection, then: {next_command}"
        )
    })
}

/// Records a new certificate under its name, for `keelfs invite --list` and `--revoke`. The certificate works without a
/// record, so a failure is only a warning.
fn record_certificate(authority: &Path, name: &str, dir: &Path) {
    let certificate = match record(authority, name, dir) {
        Ok(certificate) => certificate,
        Err(why) => return warn(&format!("{why}; only `keelfs keys revoke` can revoke it")),
    };
    // An announced certificate can be revoked by its name even if this machine is lost. But any other CA than that of
    // `keelfs setup` may belong to another cluster.
    if !is_same(authority, Path::new(AUTHORITY)) {
        return;
    }
    let installed = find::node_of_package();
    let announced = installed.and_then(|installed| block_on(announce(&installed, name, &certificate)));
    if let Err(why) = announced {
        warn(&format!(
            "the nodes do not list this certificate until you run `keelfs invite --list` on this machine: {why}"
        ));
    }
}

fn name_of(dir: &Path) -> String {
    let last = dir.canonicalize().ok().and_then(|dir| Some(dir.file_name()?.to_string_lossy().into_owned()));
    last.and_then(|last| key_name(&last).ok()).unwrap_or("unnamed".into())
}

/// The scope that `--path` and `--read-only` give a client's certificate. `None`: the client may use everything.
pub fn scope(path: Option<&TreePath>, read_only: bool) -> ExitResult<Option<Limit>> {
    // A path that looks like a local one is no error, because the tree may get a directory with that path later.
    if let Some(path) = path
        && let Some(meant) = MountedPath::if_known(path.as_ref()).and_then(|mounted| mounted.whole())
        && meant != *path
    {
        warn(&format!("--path begins at the root of the tree, not of this machine; did you mean {meant}?"));
    }
    let path = path.map_or(&b"/"[..], TreePath::as_bytes).to_vec();
    if path.len() > SCOPE_PATH_BYTES_MAX {
        return Err(ExitError::usage(format!(
            "--path is longer than {SCOPE_PATH_BYTES_MAX} bytes: use a directory nearer to /"
        )));
    }
    let is_restricted = read_only || path != b"/";
    Ok(is_restricted.then_some(Limit { path, read_only }))
}

fn revoke_certificates(authority: &Path, keys: &[PathBuf], output: Output) -> ExitResult {
    let (list, count) = revoke(authority, keys)?;
    output.show(&json!({ "list": list.to_string_lossy(), "revoked": count }), || how_to_install(&list, count))
}
