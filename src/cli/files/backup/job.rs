//! Writes one archive, whether the files come from a cluster or from a disk.

use super::destination::ArchiveTarget;
use crate::archive::{Compression, FORMAT, Start, Writer};
use crate::backup::save::{self, Omitted};
use crate::backup::source::Source;
use crate::cli::args::Since;
use crate::client::TreePath;
use crate::fs::{LogIndex, Refusal};
use crate::machine::console::Progress;
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::proxy::Failure;
use crate::text::plain;
use std::io::{BufWriter, Write};
use uuid::Uuid;

const BUFFER_BYTES: usize = 1 << 20;

/// What to save, and where.
#[derive(Clone, Copy)]
pub struct BackupJob<'a> {
    pub path: &'a TreePath,
    pub snapshot: Option<&'a str>,
    pub since: Option<&'a Since>,
    pub destination: &'a ArchiveTarget,
    pub compression: Compression,
}

/// What the backup contains.
pub struct Saved {
    pub start: Start,
    /// The number of names in the archive.
    pub members: u64,
    pub bytes: u64,
    pub omitted: Omitted,
}

impl BackupJob<'_> {
    /// The description with which the archive of a full backup starts. `path` begins at the root of the whole tree.
    pub async fn start(&self, source: &Source, cluster: Uuid, path: String, entry: u64) -> ExitResult<Start> {
        let schedules = if path == "/" { source.schedules().await } else { Ok(Vec::new()) };
        let schedules = schedules.map_err(|failure| ExitError::call("back up", self.path, &failure))?;
        let of_snapshot = self.snapshot.is_some();
        let of_disk = matches!(source, Source::Disk { .. });
        Ok(Start { format: FORMAT, cluster, path, entry, since: None, of_snapshot, of_disk, schedules })
    }

    /// Writes the whole archive to the destination. The caller then keeps the destination.
    pub async fn write(&self, source: &Source, start: Start) -> ExitResult<Saved> {
        let write_error = |error| self.write_error(error);
        let encoder = self.compression.encoder(self.destination.writer()).map_err(write_error)?;
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, encoder);
        let mut writer = Writer::new(&mut out, &start).map_err(write_error)?;

        let mut progress = Progress::new();
        let show = &mut |members, bytes| progress.count("saving", members, bytes);
        let saved = save::save(source, self.path, start.since.map(LogIndex), &mut writer, show).await;
        let omitted = saved.map_err(|error| self.save_error(error, &start))?;

        let members = writer.members;
        let bytes = writer.bytes;
        let finished = writer.finish().and_then(|()| out.into_inner()?.finish()?.flush());
        finished.map_err(write_error)?;
        Ok(Saved { start, members, bytes, omitted })
    }

    fn write_error(&self, error: std::io::Error) -> ExitError {
        let place = self.destination.file().map(|file| format!(" to {}", file.display())).unwrap_or_default();
        ExitError::failed(format!("cannot write the archive{place}: {}", plain(&error)))
    }

    fn save_error(&self, error: save::Error, start: &Start) -> ExitError {
        match error {
            save::Error::Archive(error) => self.write_error(error),
            save::Error::Call(path, Failure::Refused(Refusal::SessionEnded)) => ExitError::new(
                Exit::Unavailable,
                format!(
                    "cannot read {path}: the node no longer keeps entry {}, because it was restarted, its disk is full, or the \
                 backup stood still for a minute; the archive is incomplete: start again",
                    start.entry
                ),
            ),
            save::Error::Call(path, Failure::NoMajority) if self.snapshot.is_none() => ExitError::new(
                Exit::Unavailable,
                format!(
                    "cannot read {path}: the node that keeps entry {} does not respond; the archive is incomplete: start again",
                    start.entry
                ),
            ),
            save::Error::Call(path, Failure::Refused(Refusal::NoSuchInode)) if self.snapshot.is_some() => {
                ExitError::new(
                    Exit::NotFound,
                    format!("cannot read {path}: the snapshot was deleted; the archive is incomplete"),
                )
            }
            save::Error::Call(path, failure) => ExitError::call("back up", path, &failure),
            save::Error::NotDirectory => {
                ExitError::failed(format!("cannot back up {}: it is not a directory", self.path))
            }
        }
    }
}
