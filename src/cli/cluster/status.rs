//! `keelfs cluster status`

use crate::cli::args::DirArgs;
use crate::cli::inspect::status::table;
use crate::cli::output::Output;
use crate::machine::cluster::directory::ClusterDir;
use crate::machine::cluster::status::report;
use crate::machine::console::{shell_word, warn};
use crate::machine::error::ExitResult;
use crate::monitor::health::{NodeReport, leader};

/// `keelfs cluster status`
pub fn status(args: DirArgs, output: Output) -> ExitResult {
    let cluster = ClusterDir::load(&args.dir)?;
    let reports = report(&cluster)?;
    output.show(&reports, || table(&reports))?;
    if leader(&reports).is_none() {
        warn(&no_leader(&cluster, &reports));
    }
    Ok(())
}

fn no_leader(cluster: &ClusterDir, reports: &[NodeReport]) -> String {
    let (up, all) = (reports.iter().filter(|report| report.responds()).count(), reports.len());
    let dir = shell_word(&cluster.dir);
    format!(
        "no node leads; {up} of {all} nodes respond, and {} are needed. `keelfs cluster start --dir {dir}` starts the others",
        all / 2 + 1
    )
}
