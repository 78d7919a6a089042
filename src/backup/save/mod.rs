//! Walks through a tree, and writes it into a tar archive.
//!
//! A directory is listed in pages. The directory itself is written first, then the files of a page, and then the
//! subdirectories of that page. A file with hard links is written under the first name that the walk finds, and its
//! other names become links to that name. So the memory holds only one page of each directory on the current path, and
//! these first names.
//!
//! | file | contents |
//! |---|---|
//! | `walk` | the state of a walk, and its results |
//! | `increment` | which names belong to an increment |
//! | `read_ahead` | reads small files before they are needed |
//! | `directories`, `files` | write the members |

mod directories;
mod files;
mod increment;
mod read_ahead;
mod walk;

pub use files::DAMAGED_SUFFIX;
pub use walk::{Error, Omitted};

use super::source::Source;
use keelfs_archive::Writer;
use keelfs_client::TreePath;
use keelfs_fs::LogIndex;
use std::collections::HashMap;
use walk::Walk;

/// With `since`, write an increment: only what the log entries after `since` have changed. `progress` is called with
/// the number of members and of bytes that were written so far.
pub async fn save(
    source: &Source,
    top: &TreePath,
    since: Option<LogIndex>,
    writer: &mut Writer<'_>,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<Omitted, Error> {
    let mut walk =
        Walk { source, writer, since, first_names: HashMap::new(), omitted: Omitted::default(), progress, top };
    walk.run().await?;
    Ok(walk.omitted)
}
