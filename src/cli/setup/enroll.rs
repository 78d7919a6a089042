//! Gives this machine its keys, and its place in a new cluster or in that of an invitation.

use super::authority::{Authority, Draft, entries};
use super::invitation::Invitation;
use super::machine::Machine;
use crate::cli::args::AUTHORITY;
use crate::cli::error::{CliResult, Context, Exit, ExitError};
use crate::cli::node::join::{check_address, init_reserved, new_node};
use crate::cli::output::warn;
use crate::cli::remote::Remote;
use crate::cli::remote::local::{Local, NODES};
use crate::client::look_up;
use crate::durable;
use crate::net::keys::create_authority;
use crate::net::{Keys, NodeAddress, NodeList, Role, answer_at};
use crate::node::{DataDirectory, InitOptions};
use crate::raft::TargetRole;
use std::path::Path;
use std::time::Duration;
use uuid::Uuid;

/// How long the cluster may take to respond, and to add a member.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Create a cluster, unless this machine has one.
pub async fn found(machine: &Machine, address: Option<NodeAddress>) -> CliResult {
    if machine.node()?.is_some() || Path::new(NODES).exists() {
        return Ok(());
    }
    DataDirectory::undo_interrupted_init(&machine.data)?;
    let (authority, has_keys) = (Authority(Path::new(AUTHORITY)), !entries(&machine.keys)?.is_empty());
    let (has_authority, founded) = (!entries(authority.0)?.is_empty(), authority.0.join("founded"));
    // After a lost disk, a new cluster would show an empty directory beside the real one.
    if (has_keys && !has_authority) || founded.exists() {
        return Err(ExitError::failed(
            "this machine has keys of a cluster, but no node. To join that cluster, use --invitation; after a lost disk, \
             `keelfs member replace`; for a new cluster with these keys, `keelfs init`",
        ));
    }
    let address = own_address(address)?;
    let what = || format!("give another --address: no node can listen at {address}");
    address.looked_up().await.context(what)?;
    drop(answer_at(&address, Uuid::nil()).await.context(what)?);
    if !has_authority {
        let draft = Draft::of(authority.0)?;
        create_authority(draft.path())?;
        draft.install()?;
    }
    if !has_keys {
        let draft = Draft::of(&machine.keys)?;
        authority.issue(Some("key-1"), (Role::Node, None), draft.path())?;
        draft.install()?;
    }
    machine.save()?;
    let (data, members) = (machine.data.clone(), [(1, address)].into());
    DataDirectory::init(InitOptions { data, cluster: Uuid::new_v4(), node: 1, members, joins: false })?;
    durable::replace(&founded, b"", 0o600).context(|| format!("cannot write to {AUTHORITY}"))
}

/// Join the cluster of an invitation, unless this machine has done so.
pub async fn accept(machine: &Machine, invitation: &Invitation, address: Option<NodeAddress>) -> CliResult {
    let node = machine.node()?;
    if let Some(own) = node.as_ref().filter(|own| own.cluster != invitation.cluster) {
        return Err(ExitError::failed(format!(
            "the invitation is for another cluster: this machine is node {} of cluster {}. To give that up, stop the node, \
             unmount its directory, and move {} and /etc/keelfs away",
            own.node,
            own.cluster,
            machine.data.display()
        )));
    }
    let keys = choose_keys(machine, invitation)?;
    let install = || install_keys(machine, invitation).and_then(|()| machine.save());
    if node.is_some() {
        return crate::node::check_keys(Some(&keys)).and_then(|()| install());
    }
    let (role, remote) = (keys.role(), connect(invitation, keys).await?);
    if role == Role::Client {
        let root = remote.tree().await?.metadata("/").await;
        root.context(|| "the directory of this invitation must exist, and a majority of the nodes must run".into())?;
        install()?;
        let nodes = format!("{}\n", list(&invitation.nodes));
        return durable::replace(Path::new(NODES), nodes.as_bytes(), 0o644).context(|| format!("cannot write {NODES}"));
    }
    DataDirectory::undo_interrupted_init(&machine.data)?;
    let address = own_address(address)?;
    let known = remote.roster().await?.nodes.into_iter().find(|(_, it)| it.member.address == address.to_string());
    if known.is_none() {
        let advice =
            format!("give --address, or add the name to /etc/hosts of each node. Port {} must be open", address.port());
        let checked = check_address(&remote, &address, None, "`keelfs join --as`").await;
        checked.map_err(|error| ExitError::new(error.exit, format!("{}. For setup, {advice}", error.message)))?;
    }
    install()?;
    match known {
        Some((id, _)) => init_reserved(&remote, &machine.data, id).await,
        None => {
            let (new, what) = ((machine.data.as_path(), machine.name_of_keys()), format!("join as {address}"));
            new_node(&remote, new, &address, TargetRole::Voter, &what).await.map(drop)
        }
    }
}

/// The keys that this machine has, or else those of the invitation, which stay in memory for now: the user may
/// interrupt the wait for the cluster.
fn choose_keys(machine: &Machine, invitation: &Invitation) -> CliResult<Keys> {
    let draft = Draft::of(&machine.keys)?;
    invitation.write_keys(draft.path())?;
    let invited = Keys::load(draft.path())?;
    if entries(&machine.keys)?.is_empty() {
        return Ok(invited);
    }
    let own = Keys::load(&machine.keys)?;
    let other = if own.summary().authorities_hash != invited.summary().authorities_hash {
        "another cluster"
    } else if (own.role(), own.limit()) != (invited.role(), invited.limit()) {
        "another role or limit"
    } else if is_revoked(&machine.keys, &draft)? {
        let keys = machine.keys.display();
        return Err(ExitError::failed(format!(
            "the keys in {keys} are revoked. Unmount the directory, and move them away"
        )));
    } else {
        warn("this machine keeps its keys: those of the invitation are not used");
        return Ok(own);
    };
    Err(ExitError::failed(format!(
        "the invitation is for {other} than the keys in {}. To use it, unmount the directory, and move those keys away",
        machine.keys.display()
    )))
}

fn install_keys(machine: &Machine, invitation: &Invitation) -> CliResult {
    if !entries(&machine.keys)?.is_empty() {
        return Ok(());
    }
    let draft = Draft::of(&machine.keys)?;
    invitation.write_keys(draft.path())?;
    draft.install()
}

/// The invitation has the newest list.
fn is_revoked(keys: &Path, invited: &Draft) -> CliResult<bool> {
    for name in ["key.pem", "cert.pem"] {
        std::fs::copy(keys.join(name), invited.path().join(name))
            .context(|| format!("cannot read {}", keys.display()))?;
    }
    Ok(Keys::load(invited.path()).is_err())
}

async fn connect(invitation: &Invitation, keys: Keys) -> CliResult<Remote> {
    // One lost member must not keep new machines out.
    for node in &invitation.nodes {
        let _ = node.looked_up().await.inspect_err(|why| warn(&why.to_string()));
    }
    let remote = Remote::to(look_up(&NodeList(invitation.nodes.clone()))?, invitation.cluster, Some(keys), TIMEOUT)?;
    match remote.roster().await {
        Err(error) if error.exit == Exit::NoMajority => {
            let nodes = list(&invitation.nodes);
            let why =
                format!("no node responds at {nodes}: they must run, and their ports must be open to this machine");
            Err(ExitError::new(error.exit, why))
        }
        other => other.map(|_| remote),
    }
}

fn own_address(given: Option<NodeAddress>) -> CliResult<NodeAddress> {
    given.map_or_else(|| Local::of_package()?.address(), Ok)
}

fn list(nodes: &[NodeAddress]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
