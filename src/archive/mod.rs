//! Reads and writes tar archives.
//!
//! `keelfs backup` writes the pax format of POSIX (`pax(1)`, "pax Interchange Format"), so that any tar can extract a
//! backup. `keelfs restore` also loads the archives of other programs, so the reader knows the older tar formats too:
//! v7, ustar and GNU.
//!
//! An archive is a sequence of *members*, one for each name, and consists of blocks of 512 bytes. A member's header has
//! fields of fixed size. What does not fit there goes into an *extended header* before it, as *records* of the form
//! `key=value`. A *global header* has such records too, but belongs to no member. A *comment* is a record with the key
//! `comment`.
//!
//! A *backup* is an archive that `keelfs backup` has written. It adds a start, which says which backup it is, and an
//! end, which proves that it is complete:
//!
//! ```text
//! backup = start, member*, two blocks of zeros, end
//! member = extended header, header, data; each padded to whole blocks
//! start  = global header with the comment `keelfs backup JSON`: Start
//! end    = global header with the comment `keelfs end JSON`: End, with a checksum of everything before it
//! ```
//!
//! Other programs ignore comments, and stop at the zeros, so neither the start nor the end disturbs them.
//!
//! Of a file with holes, a backup stores only the ranges with data, extended to [whole blocks](Content::blocks).
//!
//! All this describes [format](FORMAT) 2 of backups. The reader also accepts format 1, in which the end came before the
//! zeros, and the ranges were not extended.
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
//! | `member` | interprets the headers of one member |
//! | `reader`, `error` | reads and verifies a whole archive; why reading fails |
//!
//! Decision: no library for tar is used. The crate `tar` splits records at newlines, which breaks binary attributes,
//! and it lacks the sparse format 1.0.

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
