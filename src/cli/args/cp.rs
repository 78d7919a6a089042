//! The arguments of `cp`.

use super::remote::RemoteArgs;
use crate::cli::args::copy_path::CopyPath;
use clap::Args;

#[derive(Debug, Args)]
pub struct CpArgs {
    /// What to copy, and last the target. Paths of the cluster begin with a colon: `:/dir/name`; all others are on this
    /// machine
    #[arg(required = true, num_args = 2.., value_name = "PATH")]
    pub paths: Vec<CopyPath>,
    /// Copy directories with everything in them, and symbolic links as links
    #[arg(short, long)]
    pub recursive: bool,
    /// Keep the permissions, ACLs and times, and as far as you may the owners and groups
    #[arg(short, long)]
    pub preserve: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
