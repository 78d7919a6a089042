//! The methods of [`Proxy`](crate::Proxy), by subject. Each chooses between write-behind, the cache and a request to a
//! node.

mod caching;
mod commands;
mod queries;
mod reads;
