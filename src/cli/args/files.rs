//! The arguments of the subcommands that use single files without a mount, such as `read`, `write`, `ls` and `rm`.

use super::given_path::GivenPath;
use super::remote::RemoteArgs;
use crate::cli::args::values::Ttl;
use clap::Args;
use std::path::PathBuf;

// One path, and the flags that select its cluster. Several structs below include this as their field `at`.
#[derive(Debug, Args)]
pub struct PathArgs {
    /// /dir/name from the root of the tree, or a relative path into a mount
    pub path: GivenPath,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct ReadArgs {
    #[command(flatten)]
    pub at: PathArgs,
    /// Show the path as it is in this snapshot
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
}

#[derive(Debug, Args)]
pub struct LsArgs {
    /// /dir/name from the root of the tree, or a relative path into a mount [default: in a mount ., else /]
    pub path: Option<GivenPath>,
    /// Show the path as it is in this snapshot
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct MkdirArgs {
    #[command(flatten)]
    pub at: PathArgs,
    /// Also create the missing directories above; an existing directory is no error
    #[arg(short, long)]
    pub parents: bool,
}

#[derive(Debug, Args)]
pub struct RmArgs {
    #[command(flatten)]
    pub at: PathArgs,
    /// Remove an empty directory
    #[arg(short, long)]
    pub directory: bool,
    /// Remove a directory with everything in it
    #[arg(short, long, short_alias = 'R')]
    pub recursive: bool,
}

#[derive(Debug, Args)]
pub struct MvArgs {
    /// The present path
    pub from: GivenPath,
    /// The new path, or a directory to move it into. With a slash at its end, it must be a directory
    pub to: GivenPath,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct StatArgs {
    #[command(flatten)]
    pub at: PathArgs,
    /// Print only the version
    #[arg(long)]
    pub version_only: bool,
}

#[derive(Debug, Args)]
pub struct WriteArgs {
    /// /dir/name from the root of the tree, or a relative path into a mount
    pub path: GivenPath,
    #[command(flatten)]
    pub content: ContentArgs,
}

#[derive(Debug, Args)]
pub struct CasArgs {
    /// /dir/name from the root of the tree, or a relative path into a mount
    pub path: GivenPath,
    /// The version that the file must have; 0: the file must not exist
    pub version: u64,
    #[command(flatten)]
    pub content: ContentArgs,
}

// What `write` and `cas` share.
#[derive(Debug, Args)]
pub struct ContentArgs {
    /// File with the content; `-` is standard input
    #[arg(default_value = "-")]
    pub file: PathBuf,
    /// Remove the file after this time: 30 (seconds), 5m, 7d; 0: remove its expiry [default: keep its expiry]
    #[arg(long, value_name = "DURATION")]
    pub ttl: Option<Ttl>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct TtlArgs {
    #[command(flatten)]
    pub at: PathArgs,
    /// 30 (seconds), 5m, 1h30m, 7d, 2w; 0: the file does not expire
    pub duration: Option<Ttl>,
    /// List all that will expire at or below the path, and when
    #[arg(long, conflicts_with = "duration")]
    pub recursive: bool,
}
