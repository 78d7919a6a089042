//! The tests of the whole program. They are one program, so that what they share is compiled and linked once. A
//! module's name selects its tests: `scripts/test --test integration cluster::`.
//!
//! The tests share the process and the machine. One that cannot tolerate this uses [`common::machine`].

#[path = "../common/mod.rs"]
mod common;

// Real processes and mounts.
mod cli;
mod cluster;
mod gateway;
mod kernel;
mod mount;

// Single parts.
mod hostile;
mod linearizability;

// The source, the scripts and the manual.
mod faults;
mod layers;
mod scripts;
mod semantics;
