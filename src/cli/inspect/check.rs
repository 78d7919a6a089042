//! `keelfs check`: prints the [comparison](keelfs_machine::check) of the replicas.

use crate::cli::args::CheckArgs;
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::check::{conclusion, run, summary};
use keelfs_machine::error::ExitResult;

pub async fn check(args: CheckArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let comparison = run(&remote, args.data, args.repair).await?;
    output.show(&comparison, || summary(&comparison))?;
    conclusion(&comparison, args.repair)
}
