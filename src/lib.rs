//! keelfs is a replicated file system: one directory that is the same on every machine of a small cluster.
//!
//! Rust programs use it by path, without a mount, through the module [`client`]:
//!
//! ```no_run
//! use keelfs::client::Client;
//!
//! #[tokio::main]
//! async fn main() -> std::io::Result<()> {
//!     let client = Client::from_env().await?; // KEELFS_NODES, and KEELFS_TLS if the cluster uses TLS
//!     let version = client.write("/greeting", "hello").await?;
//!     client.compare_and_swap("/greeting", version, "goodbye").await?;
//!     assert_eq!(client.read("/greeting").await?.bytes, b"goodbye");
//!     Ok(())
//! }
//! ```

// Only `client` is meant for users. The other modules make up the program `keelfs`. Some of them are public, and names
// that a release has had keep compiling, but their enums may gain variants. docs/architecture.md says what each module
// contains and may import. To see their documentation:
// `RUSTDOCFLAGS="--cfg internal_docs" cargo doc --document-private-items`.

pub mod client;

mod backup;
mod machine;

#[cfg_attr(not(internal_docs), doc(hidden))]
pub mod cli;
#[cfg_attr(not(internal_docs), doc(hidden))]
pub mod gateway;
#[cfg_attr(not(internal_docs), doc(hidden))]
pub mod monitor;
#[cfg_attr(not(internal_docs), doc(hidden))]
pub mod node;

// The layers that are crates of their own.
use {
    keelfs_archive as archive,
    keelfs_base::{cgroup, durable, proc, text},
};
#[cfg_attr(not(internal_docs), doc(hidden))]
pub use {
    keelfs_base::{bugs, codec, limits, telemetry, timing},
    keelfs_fs as fs, keelfs_fuse as fuse, keelfs_log as log, keelfs_net as net, keelfs_protocol as protocol,
    keelfs_proxy as proxy, keelfs_raft as raft, keelfs_server as server,
};
