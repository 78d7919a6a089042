//! `keelfs cluster status`: a table of the nodes of a trial cluster, and warnings about what does not run.

use crate::cli::args::DirArgs;
use crate::cli::find;
use crate::cli::inspect::status::table;
use crate::cli::output::Output;
use keelfs_machine::cluster::status::{DEAD_MOUNT, dead_mount_problem, dead_mounts, report, restart_advice};
use keelfs_machine::console::warn;
use keelfs_machine::error::ExitResult;
use keelfs_monitor::health::leader;

pub fn status(args: DirArgs, output: Output) -> ExitResult {
    let cluster = find::trial_cluster(&args.dir)?;
    let mut reports = report(&cluster)?;

    // The nodes of a trial cluster do not watch their mounts.
    let dead = dead_mounts(&cluster);
    for report in reports.iter_mut().filter(|report| dead.iter().any(|(node, _)| *node == report.id)) {
        report.mount_failure = Some(DEAD_MOUNT.into());
    }
    output.show(&reports, || table(&reports))?;

    for (node, path) in dead {
        warn(&dead_mount_problem(&cluster, node, &path).to_string());
    }
    if leader(&reports).is_none() {
        let up = reports.iter().filter(|report| report.responds()).count();
        let all = reports.len();
        warn(&format!("no node leads; {up} of {all} nodes respond, and a majority is {}", all / 2 + 1));
    }
    if let Some(advice) = restart_advice(&cluster, &reports) {
        warn(&advice);
    }
    Ok(())
}
