//! Finds the data and the holes of a sparse file. The kernel handles the other kinds of `lseek(2)` itself.

use crate::operations::call::Call;
use fuser::{Errno, Whence};
use keelfs_fs::{Attributes, HOLE_BLOCK_BYTES, Ino};
use keelfs_proxy::ask;

impl Call {
    /// `lseek(2)` with `SEEK_DATA` or `SEEK_HOLE`. Only a whole block of [`HOLE_BLOCK_BYTES`] without data counts as a
    /// hole.
    pub async fn seek(&self, ino: Ino, offset: u64, whence: Whence) -> Result<u64, Errno> {
        let Attributes { size, allocated, .. } = self.attributes(ino).await?;
        // A program may have filled a hole through a mapping, which the cluster learns only from a write-back.
        if allocated < size && !self.mounted.fencing.open_files().mappers(ino).is_empty() {
            self.write_back_pages(ino).await;
        }

        let found = match whence {
            _ if offset >= size => None,
            Whence::Data => self.next_data_block(ino, offset).await?.map(|block| block.max(offset)),
            Whence::Hole => self.ask(ask::empty_block(ino, offset)).await?,
        };
        found.ok_or(Errno::ENXIO)
    }

    /// The start of the first block with data, from the block that contains `offset` on.
    async fn next_data_block(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Errno> {
        let block_of = |offset| offset - offset % HOLE_BLOCK_BYTES;
        let seeks_hole = false;
        let data = self.ask(ask::seek(ino, block_of(offset), seeks_hole)).await?;
        Ok(data.map(block_of))
    }
}
