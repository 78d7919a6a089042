//! The commands that build a restored tree in a hidden directory, and then make it visible.

use super::arguments::{AttributeChanges, NewNode, Quota};
use super::types::{Ino, Name};
use serde::{Deserialize, Serialize};

/// A step of a restore. Quotas judge only the last one, which makes the tree visible (see `restore`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Create an inode with these attributes. A file gets the body.
    Make {
        parent: Ino,
        name: Name,
        node: NewNode,
        changes: AttributeChanges,
        length: u32,
    },
    Write {
        ino: Ino,
        offset: u64,
        length: u32,
    },
    Link {
        ino: Ino,
        parent: Ino,
        name: Name,
    },
    /// Give the entry `inner` the free name `to`.
    Rename {
        directory: Ino,
        name: Name,
        inner: Ino,
        to: Name,
    },
    /// As [`Command::ExchangeEntries`](crate::Command::ExchangeEntries). The directory gets this quota; with `None`
    /// it keeps its own, which must hold.
    Exchange {
        directory: Ino,
        name: Name,
        inner: Ino,
        quota: Option<Quota>,
    },

    // --- since format 10
    /// As [`Command::CopyRange`](crate::Command::CopyRange), from the same offset to the end. The target keeps its
    /// modification time.
    Copy {
        from: Ino,
        to: Ino,
        offset: u64,
    },
    /// As `Rename`, but a file may have the name `to`.
    Replace {
        directory: Ino,
        name: Name,
        inner: Ino,
        to: Name,
    },

    // --- since format 11
    /// As `Exchange`, but only for the entries that differ, at any depth (see `merge`).
    Merge {
        directory: Ino,
        name: Name,
        inner: Ino,
        quota: Option<Quota>,
        /// Nothing that exists is changed.
        only_adds: bool,
    },
}

impl RestoreStep {
    /// How the name of the hidden directory begins.
    pub const HIDDEN: &str = ".keelfs-restore-";
}
