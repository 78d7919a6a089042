//! The two metrics for faults of the data directory, which would stop the node at a later write or at its next start.

use super::text::Writer;
use crate::names;
use std::fmt::Result;

/// The text is for the operator, and names the file or the directory.
pub enum StorageFault {
    /// The next start would lack a file.
    Missing(String),
    /// The files may be complete, but the node could not read or create one.
    Unusable(String),
}

pub fn write(writer: &mut Writer, fault: Option<StorageFault>) -> Result {
    let (missing, unusable) = match fault {
        Some(StorageFault::Missing(what)) => (Some(what), None),
        Some(StorageFault::Unusable(why)) => (None, Some(why)),
        None => (None, None),
    };
    writer.fault(names::DATA_MISSING, "1 while the data directory lacks a file that the next start needs", missing)?;
    writer.fault(
        names::DISK_UNUSABLE,
        "1 while the node could not read or create a file in its data directory",
        unusable,
    )
}
