//! keelfs is a replicated file system: one directory that is the same on every machine of a small cluster.
//!
//! Rust programs use it by path, without a mount, through the module [`client`]:
//!
//! A program that needs only that module builds faster with the crate `keelfs-client`.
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

#[doc(inline)]
pub use keelfs_client as client;

// The program `keelfs`. To see its documentation: `RUSTDOCFLAGS="--cfg internal_docs" cargo doc --document-private-items`.
#[cfg_attr(not(internal_docs), doc(hidden))]
pub mod cli;
