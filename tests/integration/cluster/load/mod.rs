//! What work costs, and what much of it leaves behind.

pub mod churn;
pub mod costs;
pub mod many_clients;
pub mod resources;
pub mod rest;
