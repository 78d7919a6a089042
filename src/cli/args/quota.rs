//! The arguments of `keelfs quota`.

use super::remote::RemoteArgs;
use crate::client::TreePath;
use clap::Args;

#[derive(Debug, Args)]
pub struct QuotaArgs {
    /// Path from the root of the tree: /dir/name
    #[arg(default_value = "/")]
    pub path: TreePath,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
