//! Writes one file of a backup into the archive: its member, and then its data.

use super::read_ahead::{Data, Prefetched};
use super::walk::{Error, FirstName, Walk, member};
use futures_util::{StreamExt, stream};
use keelfs_archive::{Content, MemberKind, Segment};
use keelfs_base::limits::NAME_BYTES_MAX;
use keelfs_client::restore::{PIECE_BYTES, in_task};
use keelfs_fs::{DirectoryEntry, FileKind, Ino};

const PIECES_AHEAD: usize = 8;
/// The intact parts of a damaged file are saved under its name with this suffix, so that no program mistakes them for
/// the complete file.
pub const DAMAGED_SUFFIX: &str = ".keelfs-damaged";

impl Walk<'_, '_> {
    /// For anything but a directory or a socket.
    pub(super) async fn write_file(&mut self, path: Vec<u8>, found: Prefetched) -> Result<(), Error> {
        let attributes = found.entry.attributes;
        if let Data::Damaged { intact_parts } = &found.data {
            return self.write_damaged_file(path, &found, intact_parts).await;
        }

        // Only the first name of a file gets its data and its extended attributes.
        if let Some(first) = self.first_names.get(&attributes.ino) {
            let mut link = member(path, &attributes, &found.details, MemberKind::Link { to: first.path.clone() });
            link.xattrs.clear();
            return Ok(self.writer.member(&link)?);
        }
        if attributes.nlink > 1 {
            self.first_names.insert(attributes.ino, FirstName { path: path.clone(), is_written: true });
        }

        let kind = self.member_kind(&path, &found).await?;
        let member = member(path, &attributes, &found.details, kind);
        self.writer.member(&member)?;
        if let MemberKind::File(content) = &member.kind {
            match found.data {
                Data::Content(bytes) => self.writer.write(&bytes)?,
                _ => self.write_content(attributes.ino, content, &member.path).await?,
            }
            self.writer.pad()?;
        }
        self.show_progress();
        Ok(())
    }

    async fn member_kind(&self, path: &[u8], found: &Prefetched) -> Result<MemberKind, Error> {
        if let Data::LinkTarget(target) = &found.data {
            return Ok(MemberKind::Symlink { target: target.to_vec() });
        }
        let attributes = &found.entry.attributes;
        Ok(match attributes.kind {
            FileKind::Fifo => MemberKind::Fifo,
            FileKind::CharDevice => MemberKind::CharDevice { rdev: attributes.rdev },
            FileKind::BlockDevice => MemberKind::BlockDevice { rdev: attributes.rdev },
            // Only a regular file remains.
            _ => {
                let segments = self.source.segments(attributes).await.map_err(|failure| self.failed(path, failure))?;
                MemberKind::File(Content { size: attributes.size, segments })
            }
        })
    }

    /// Report a file as damaged, and write its intact parts, with holes between them.
    async fn write_damaged_file(&mut self, path: Vec<u8>, found: &Prefetched, intact: &[Segment]) -> Result<(), Error> {
        let DirectoryEntry { name, attributes, .. } = &found.entry;
        self.omitted.damaged.push(self.top.join(&path));
        let has_room_for_suffix = name.as_bytes().len() + DAMAGED_SUFFIX.len() <= NAME_BYTES_MAX;
        if intact.is_empty() || !has_room_for_suffix {
            return Ok(());
        }

        let content = Content { size: attributes.size, segments: Some(intact.into()) };
        let new_path = [&path[..], DAMAGED_SUFFIX.as_bytes()].concat();
        self.writer.member(&member(new_path, attributes, &found.details, MemberKind::File(content.clone())))?;
        self.write_content(attributes.ino, &content, &path).await?;
        Ok(self.writer.pad()?)
    }

    async fn write_content(&mut self, ino: Ino, content: &Content, path: &[u8]) -> Result<(), Error> {
        let source = self.source;
        let ranges = content.blocks().into_iter().flat_map(split_into_pieces);
        let read = |Segment { offset, length }| {
            let source = source.clone();
            in_task(async move { source.bytes(ino, offset, length as u32).await })
        };
        let mut pieces = stream::iter(ranges).map(read).buffered(PIECES_AHEAD);
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|failure| self.failed(path, failure))?;
            self.writer.write(&piece)?;
            self.show_progress();
        }
        Ok(())
    }
}

fn split_into_pieces(segment: Segment) -> impl Iterator<Item = Segment> {
    let offsets = (segment.offset..segment.end()).step_by(PIECE_BYTES as usize);
    offsets.map(move |offset| Segment { offset, length: PIECE_BYTES.min(segment.end() - offset) })
}
