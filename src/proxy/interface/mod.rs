//! The methods of [`Proxy`](crate::Proxy). Each chooses between the queue of write-behind, the cache and a request to a
//! node.

mod caching;
mod commands;
mod queries;
mod reads;
