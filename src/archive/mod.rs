//! Reads and writes tar archives.
//!
//! `keelfs backup` writes the pax format of POSIX (`pax(1)`, "pax Interchange Format"), so that any tar can extract a
//! backup. `keelfs restore` also loads the archives of other programs, so the reader knows v7, ustar and GNU too.
//!
//! An archive is a sequence of *members*, one for each name. A backup adds a start, which says which backup it is, and
//! an end, which proves that it is complete. An *increment* is a backup with only the changes since an earlier one.
//!
//! ```text
//! backup = start, member*, two blocks of zeros, end
//! member = extended header, header, data; each padded to whole blocks
//! start  = global header with the comment `keelfs backup JSON`: Start
//! end    = global header with the comment `keelfs end JSON`: End, with a checksum of everything before it
//! ```
//!
//! Other programs ignore comments, and stop at the zeros. In [format](FORMAT) 1, the end came before the zeros, and the
//! stored parts of a file with holes were not whole blocks.
//!
//! What POSIX does not define is stored as GNU tar does: attributes as `SCHILY.xattr.*`, access lists also as
//! `SCHILY.acl.*`, holes in its sparse format 1.0, and the names of a directory in an increment as `GNU.dumpdir`.
//!
//! | file | contents |
//! |---|---|
//! | `types` | what an archive contains |
//! | `header`, `flag` | a header block, and the values of its type flag |
//! | `record`, `acl`, `compression` | the records of extended headers, access lists as text, compressed files |
//! | `writer` | writes a backup |
//! | `member`, `error`, `reader` | the meaning of the headers of one member; why reading fails; reads and verifies a whole archive |
//!
//! Decision: no library. The crate `tar` splits records at newlines, which breaks binary attributes, and lacks the
//! sparse format 1.0.

mod acl;
mod compression;
mod error;
mod flag;
mod header;
mod member;
mod reader;
mod record;
#[cfg(test)]
mod tests;
mod types;
mod writer;

pub use compression::Compression;
pub use reader::{Item, Reader};
pub use types::{Content, FORMAT, ListedName, Member, MemberKind, SavedSchedule, Segment, Start};
pub use writer::Writer;
