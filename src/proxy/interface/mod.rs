//! The methods of [`Proxy`](crate::Proxy), through which a *front end*, such as a mount, uses the cluster.
//!
//! A front end need not know who serves a call. Each method chooses between the queue of write-behind, the cache and a
//! request to a node.
//!
//! `commands` submits changes, and controls write-behind. `queries` asks about names and metadata, and `reads` reads
//! the contents of files. `caching` turns the cache on, and keeps the front end's own caches consistent with it.

mod caching;
mod commands;
mod queries;
mod reads;
