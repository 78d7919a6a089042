//! Gives this machine its certificate, and makes it a node or a client of a cluster.
//!
//! A later setup cannot change the flags that `machine.save()` has written. So each function checks all that it can
//! before it saves or changes anything. If a check fails, the user can repeat the setup with other flags.

use super::client;
use super::credentials::ChosenKeys;
use super::join_plan::JoinPlan;
use super::machine::{Choices, Machine};
use crate::console::warn;
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::keys::authority::{Authority, StagingDirectory, entries};
use crate::keys::invitation::Invitation;
use crate::mount::points::{self, Found, Unmount};
use crate::remote::Remote;
use crate::settings::AUTHORITY;
use crate::settings::local::other_members;
use crate::settings::remedy::WITH_INVITATION;
use keelfs_base::durable;
use keelfs_client::look_up;
use keelfs_log::{DirectoryLock, StorageError};
use keelfs_net::keys::create_authority;
use keelfs_net::{Keys, NodeAddress, NodeList, Role, answer_at, lineage};
use keelfs_node::{DataDirectory, InitOptions, check_keys, witness};
use std::path::Path;
use std::time::Duration;
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(30);

/// If this machine is a node or a client already, this only updates its settings.
pub async fn create_cluster(machine: &Machine, address: Option<NodeAddress>) -> ExitResult {
    if machine.node()?.is_some() {
        return machine.save();
    }
    if Machine::is_client() {
        client::refresh_nodes(machine).await?;
        return machine.save();
    }

    // This machine may have had a node whose disk is now lost or not mounted. A new cluster would then show an empty
    // tree, while the real cluster runs elsewhere. The signs of a former node are a certificate from the CA of another
    // machine, and the file `founded`.
    let authority = Authority(Path::new(AUTHORITY));
    let has_authority = !entries(authority.directory())?.is_empty();
    let founded = authority.directory().join("founded");
    let has_foreign_certificate = machine.has_keys()? && !has_authority;
    if has_foreign_certificate || founded.exists() {
        return Err(ExitError::failed(format!(
            "this machine has a certificate, but no node in {}. If that disk is not mounted, mount it. To join the \
             cluster as a new node, {WITH_INVITATION}. For a new cluster with this certificate, run `keelfs init`",
            machine.data.display()
        )));
    }

    DataDirectory::undo_interrupted_init(&machine.data)?;
    let address = machine.address(address)?;
    let what = || format!("give another --address: no node can listen at {address}");
    address.looked_up().await.context(what)?;
    // Test that the node can listen at the address. Any token will do, because the listener is dropped at once.
    drop(answer_at(&address, Uuid::nil()).await.context(what)?);

    if !has_authority {
        let staged = StagingDirectory::of(authority.directory())?;
        create_authority(staged.path())?;
        staged.install()?;
    }
    if !machine.has_keys()? {
        let staged = StagingDirectory::of(&machine.keys)?;
        authority.issue("key-1", Role::Node, None, staged.path())?;
        staged.install()?;
    }
    machine.save()?;
    let members = [(1, address)].into();
    DataDirectory::init(InitOptions {
        data: machine.data.clone(),
        cluster: Uuid::new_v4(),
        node: 1,
        members,
        joins: false,
    })?;
    durable::replace(&founded, b"", 0o600).context(|| format!("cannot write to {AUTHORITY}"))
}

/// Join the cluster of an invitation, unless this machine has done so.
pub async fn accept(machine: &Machine, invitation: &Invitation, choices: &Choices) -> ExitResult {
    let node = machine.node()?;
    if let Some(own) = &node
        && own.cluster != invitation.cluster
    {
        // If `check_lineage` passes, `keelfs recover` has made the invitation's cluster from the node's, and the
        // machine needs a new node.
        check_lineage(own, invitation.cluster)?;
        return Err(ExitError::failed(
            "the invitation's cluster has replaced that of this node: repeat this with --rejoin",
        ));
    }
    let credentials = ChosenKeys::choose(machine, Some(invitation), choices.new_keys)?;
    let nodes = NodeList(invitation.nodes.clone());

    // A machine that is a node already can only get a new certificate and new settings.
    if let Some(own) = &node {
        check_keys(Some(&credentials.keys))?;
        // A running witness marks its data directory. Without the mark, this may still be a witness that has not run
        // yet, so ask the cluster.
        if invitation.witness && !witness::is_marked(&own.path) {
            let remote = connect(&nodes, invitation.cluster, &credentials.keys).await?;
            check_witness(&remote, own).await?;
        }
        let replaces_certificate = credentials.are_new() && machine.has_keys()?;
        if replaces_certificate {
            // The node must not give up its certificate for one that the cluster refuses.
            connect(&nodes, invitation.cluster, &credentials.keys).await?;
        }
        credentials.install(machine)?;
        return machine.save();
    }

    let remote = connect(&nodes, invitation.cluster, &credentials.keys).await?;
    if credentials.keys.role() == Role::Client {
        if choices.data.is_some() || choices.replace.is_some() {
            return Err(ExitError::usage("--data and --replace are for nodes, and this invitation is for a client"));
        }
        // Test that a mount would work. With a scoped certificate, `/` is the directory of the invitation.
        let root = remote.tree().await?.metadata("/").await;
        root.context(|| "the directory of this invitation must exist, and a majority of the nodes must run".into())?;
        credentials.install(machine)?;
        machine.save()?;
        return client::remember_nodes(&nodes);
    }

    DataDirectory::undo_interrupted_init(&machine.data)?;
    let address = machine.address(choices.address.clone())?;
    let plan = JoinPlan::prepare(&remote, address, choices.replace.as_deref(), invitation.witness).await?;
    credentials.install(machine)?;
    machine.save()?;
    plan.carry_out(&remote, machine).await
}

/// Replace this machine's node with a new one. Its data may be damaged or missing.
pub async fn rejoin(machine: &Machine, invitation: Option<&Invitation>, choices: &Choices) -> ExitResult {
    if Machine::is_client() {
        return Err(ExitError::usage("--rejoin is for nodes, and this machine is a client"));
    }

    let old = DataDirectory::read_identity(&machine.data).ok();
    // Even if the node's identity is lost, the file that counts its starts shows that the directory has been used.
    let has_data = DataDirectory::exists(&machine.data) || machine.data.join("incarnation").exists();
    // Lock the data directory, so that the old node cannot start while it is being replaced.
    let lock = if has_data { DirectoryLock::acquire(&machine.data).map(Some) } else { Ok(None) };
    let _lock = match lock {
        Err(StorageError::InUse { .. }) => {
            warn("this machine's node runs, and stays. To replace it, first run `systemctl stop keelfs`");
            return match invitation {
                Some(invitation) => Box::pin(accept(machine, invitation, choices)).await,
                None => machine.save(),
            };
        }
        lock => lock?,
    };

    let nodes = match (invitation, &old) {
        (Some(invitation), _) => NodeList(invitation.nodes.clone()),
        (None, Some(old)) if old.members.len() > 1 => other_members(old),
        _ => return Err(ExitError::failed(format!("this machine knows no other node: {WITH_INVITATION}"))),
    };
    let credentials = ChosenKeys::choose(machine, invitation, choices.new_keys)?;
    check_keys(Some(&credentials.keys))?;
    // The nil id accepts any cluster, because `keelfs recover` may have given the cluster a new id.
    let remote = connect(&nodes, Uuid::nil(), &credentials.keys).await?;
    let cluster = remote.cluster().await?;
    if let Some(old) = &old {
        check_lineage(old, cluster)?;
    }

    let old_address = || old.as_ref()?.address().cloned();
    let address = machine.address(choices.address.clone().or_else(old_address))?;
    let is_witness = invitation.map_or(witness::is_marked(&machine.data), |invitation| invitation.witness);
    let plan = JoinPlan::prepare(&remote, address, choices.replace.as_deref(), is_witness).await?;

    // All checks have passed.
    if has_data {
        let kept = DataDirectory::set_aside(&machine.data)?;
        warn(&format!(
            "the old data is in {}: keep it at least until `keelfs check --data` succeeds with the new node",
            kept.display()
        ));
    }
    // A mount serves only the cluster with which it has started.
    if old.is_some_and(|old| old.cluster != cluster)
        && let Some(mount) = &machine.mount
        && points::found(mount) == Found::Ours
    {
        points::detach(mount, Unmount::Lazy)?;
    }
    credentials.install(machine)?;
    machine.save()?;
    plan.carry_out(&remote, machine).await
}

/// An invitation cannot change the kind of a node that exists.
async fn check_witness(remote: &Remote, own: &DataDirectory) -> ExitResult {
    if remote.witnesses(&remote.roster().await?).await?.contains(&own.node) {
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "this machine is node {}, which stores all data. To replace that node with a witness, run `systemctl stop keelfs`, \
         and repeat this with --rejoin",
        own.node
    )))
}

fn check_lineage(own: &DataDirectory, cluster: Uuid) -> ExitResult {
    if cluster == own.cluster || lineage::supersedes(cluster, own.cluster) {
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "cannot join another cluster: this machine is node {} of cluster {}. To give that up, stop the node, unmount its \
         directory, and move {} and /etc/keelfs away",
        own.node,
        own.cluster,
        own.path.display()
    )))
}

async fn connect(nodes: &NodeList, cluster: Uuid, keys: &Keys) -> ExitResult<Remote> {
    // A name that does not resolve is only a warning: one lost member must not keep new machines out.
    for node in &nodes.0 {
        if let Err(why) = node.looked_up().await {
            warn(&why.to_string());
        }
    }
    let remote = Remote::to(look_up(nodes)?, cluster, Some(keys.clone()), TIMEOUT)?;
    match remote.roster().await {
        Err(error) if error.exit == Exit::Unavailable => {
            let why =
                format!("no node responds at {nodes}: they must run, and their ports must be open to this machine");
            Err(ExitError::new(error.exit, why))
        }
        Err(error) => Err(error),
        Ok(_) => Ok(remote),
    }
}
