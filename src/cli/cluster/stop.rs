//! `keelfs cluster stop` ends the mounts and then the nodes of a trial cluster. `keelfs cluster destroy` also deletes
//! the cluster's data.

use crate::cli::args::{DestroyArgs, DirArgs};
use crate::cli::find;
use crate::cli::output::{self, Output};
use keelfs_machine::cluster::directory::ClusterDir;
use keelfs_machine::cluster::stop::{end_mounts, end_nodes, remove_cluster};
use keelfs_machine::error::{ExitError, ExitResult};
use serde_json::json;

pub fn stop(args: DirArgs, output: Output) -> ExitResult {
    let cluster = find::trial_cluster(&args.dir)?;
    let _lock = ClusterDir::lock(&cluster.dir)?;
    let all: Vec<_> = cluster.config.nodes.iter().collect();
    end_mounts(&cluster)?;
    let ended = end_nodes(&cluster, &all, |line| output.print_text(line))?;
    let dir = cluster.dir.display();
    output.show(&json!({ "stopped": ended, "dir": cluster.dir.to_string_lossy() }), || match ended {
        0 => format!("nothing was running; the data is in {dir}"),
        1 => format!("1 node stopped; the data is in {dir}"),
        _ => format!("{ended} nodes stopped; the data is in {dir}"),
    })
}

pub fn destroy(args: DestroyArgs, output: Output) -> ExitResult {
    // Unlike `stop`, this deletes data, so it never falls back to the cluster of the working directory's mount.
    let cluster = ClusterDir::load(&args.at.dir)?;
    if !args.yes {
        confirm(&cluster)?;
    }
    let _lock = ClusterDir::lock(&cluster.dir)?;
    let all: Vec<_> = cluster.config.nodes.iter().collect();
    end_mounts(&cluster)?;
    end_nodes(&cluster, &all, |line| output.print_text(line))?;
    remove_cluster(&cluster)?;
    let dir = cluster.dir.display();
    output.show(&json!({ "destroyed": cluster.dir.to_string_lossy() }), || {
        if cluster.dir.exists() {
            format!("the cluster is deleted; {dir} contains other files and stays")
        } else {
            format!("{dir} is deleted")
        }
    })
}

fn confirm(cluster: &ClusterDir) -> ExitResult {
    let dir = cluster.dir.display();
    match output::confirm(&format!("delete the cluster in {dir} with all its data?"))? {
        Some(true) => Ok(()),
        Some(false) => Err(ExitError::failed(format!("{dir} was not deleted"))),
        None => Err(ExitError::usage(format!("this deletes all data of the cluster in {dir}: confirm with --yes"))),
    }
}
