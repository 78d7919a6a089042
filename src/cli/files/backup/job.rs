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

/// What to save.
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
    pub members: u64,
    pub bytes: u64,
    pub omitted: Omitted,
}

impl BackupJob<'_> {
    /// That of a full backup. `path` begins at the root of the whole tree.
    pub async fn start(&self, source: &Source, cluster: Uuid, path: String, entry: u64) -> ExitResult<Start> {
        let schedules = if path == "/" { source.schedules().await } else { Ok(Vec::new()) };
        let schedules = schedules.map_err(|failure| ExitError::call("back up", self.path, &failure))?;
        let (of_snapshot, of_disk) = (self.snapshot.is_some(), matches!(source, Source::Disk { .. }));
        Ok(Start { format: FORMAT, cluster, path, entry, since: None, of_snapshot, of_disk, schedules })
    }

    pub async fn write(&self, source: &Source, start: Start) -> ExitResult<Saved> {
        let place = self.destination.file().map(|file| format!(" to {}", file.display())).unwrap_or_default();
        let unwritten =
            |error: std::io::Error| ExitError::failed(format!("cannot write the archive{place}: {}", plain(&error)));
        let failed = |error: save::Error| match error {
            save::Error::Archive(error) => unwritten(error),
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
        };
        let mut out = BufWriter::with_capacity(
            BUFFER_BYTES,
            self.compression.encoder(self.destination.writer()).map_err(unwritten)?,
        );
        let (mut writer, mut progress) = (Writer::new(&mut out, &start).map_err(unwritten)?, Progress::new());
        let show = &mut |members, bytes| progress.count("saving", members, bytes);
        let omitted =
            save::save(source, (self.path, start.since.map(LogIndex)), &mut writer, show).await.map_err(failed)?;
        let (members, bytes) = (writer.members, writer.bytes);
        let finished = writer.finish().and_then(|()| out.into_inner()?.finish()?.flush());
        finished.map_err(unwritten)?;
        Ok(Saved { start, members, bytes, omitted })
    }
}
