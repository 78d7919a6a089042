//! The arguments of `keelfs quota`.

use super::given_path::GivenPath;
use super::remote::RemoteArgs;
use clap::Args;

#[derive(Debug, Args)]
pub struct QuotaArgs {
    /// /dir/name from the root of the tree, or a relative path into a mount
    #[arg(default_value = "/")]
    pub path: GivenPath,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
