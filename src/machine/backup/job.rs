//! Writes one archive, whether the files come from a running cluster or from the disk of a stopped node.

use super::destination::ArchiveTarget;
use super::increment::Since;
use crate::console::Progress;
use crate::error::{Exit, ExitError, ExitResult};
use keelfs_archive::{Compression, FORMAT, Start, Writer};
use keelfs_backup::save::{self, Omitted};
use keelfs_backup::source::Source;
use keelfs_base::text::plain;
use keelfs_client::TreePath;
use keelfs_fs::{LogIndex, Refusal};
use keelfs_proxy::Failure;
use std::io::{BufWriter, Write};
use uuid::Uuid;

const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Copy)]
pub struct BackupJob<'a> {
    pub path: &'a TreePath,
    /// `None`: the live tree.
    pub snapshot: Option<&'a str>,
    /// `None`: this is a full backup.
    pub since: Option<&'a Since>,
    pub destination: &'a ArchiveTarget,
    pub compression: Compression,
}

pub struct Saved {
    pub start: Start,
    pub members: u64,
    pub bytes: u64,
    pub omitted: Omitted,
}

impl BackupJob<'_> {
    /// For an incremental backup, the caller then sets `since`. `entry` is the log index as of which `source` shows the
    /// files. `whole_path` differs from `self.path` if the certificate is scoped.
    pub async fn start(&self, source: &Source, cluster: Uuid, whole_path: String, entry: u64) -> ExitResult<Start> {
        // The schedules of snapshots belong to the whole tree.
        let schedules = if whole_path == "/" { source.schedules().await } else { Ok(Vec::new()) };
        let schedules = schedules.map_err(|failure| ExitError::call("back up", self.path, &failure))?;
        let of_snapshot = self.snapshot.is_some();
        let omits_expiring = if of_snapshot { source.omits_expiring().await } else { Ok(false) };
        let omits_expiring = omits_expiring.map_err(|failure| ExitError::call("back up", self.path, &failure))?;
        let snapshot_has_expiring = of_snapshot && !omits_expiring;
        let of_disk = matches!(source, Source::Disk { .. });
        Ok(Start {
            format: FORMAT,
            cluster,
            path: whole_path,
            entry,
            since: None,
            of_snapshot,
            snapshot_has_expiring,
            of_disk,
            schedules,
        })
    }

    /// The caller must then give the archive its final name, with [`ArchiveTarget::keep`].
    pub async fn write(&self, source: &Source, start: Start) -> ExitResult<Saved> {
        let write_error = |error| self.write_error(error);
        let encoder = self.compression.encoder(self.destination.writer()).map_err(write_error)?;
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, encoder);
        let mut writer = Writer::new(&mut out, &start).map_err(write_error)?;

        let mut progress = Progress::new();
        let show = &mut |members, bytes| progress.count("saving", members, bytes);
        let result = save::save(source, self.path, start.since.map(LogIndex), &mut writer, show).await;
        let omitted = result.map_err(|error| self.save_error(error, &start))?;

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

    /// For a view, `SessionEnded` means that its node has dropped it. `NoMajority` means that this node does not
    /// respond: the client reports any timeout by that name.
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
            // A snapshot does not change, so an inode in it can vanish only together with the whole snapshot.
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
