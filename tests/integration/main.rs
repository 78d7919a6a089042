//! All tests that use the default harness. They are one program, so that what they share is compiled and linked once. A
//! module's name selects its tests: `scripts/test --test integration cluster::`.
//!
//! The tests share the process and the machine. One that cannot tolerate this uses
//! [`machine::alone`](common::machine::alone).

#[path = "../common/mod.rs"]
mod common;

// Real processes and mounts.
mod cli;
mod cluster;
mod gateway;
mod kernel;
mod mount;

// Single parts, and models of them.
mod hostile;
mod leases;
mod linearizability;
mod state_machine;

// The source, the scripts and the manual.
mod faults;
mod layers;
mod library;
mod scripts;
mod semantics;
