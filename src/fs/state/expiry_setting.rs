//! The two settings that make inodes expire: the deadline of an inode, and the `default-ttl` of a directory.
//!
//! The default has three forms:
//!
//! * `1h own`: each new entry of the directory expires after an hour, wherever it is moved.
//! * `1h inside`: the directory is a folder for temporary files (`commands/temporary.rs`).
//! * `1h unchanged`: as `inside`, but each change of a file renews its deadline.

use serde::{Deserialize, Serialize, Serializer};

/// A deadline (`T` is a cluster time) or a default time to live (`T` is a number of nanoseconds), with its form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ExpirySetting<T> {
    #[default]
    Unset,
    /// A deadline that stays with its inode, or a default for the entries of one directory.
    Plain(T),
    /// A deadline that removes only the names in folders for temporary files, or the default of such a folder. Since
    /// format 15.
    Inside(T),
    /// The default of a folder in which each change renews the deadline. No deadline has this form. Since format 16.
    Unchanged(T),
}

impl<T> ExpirySetting<T> {
    pub(crate) fn get(self) -> Option<T> {
        match self {
            ExpirySetting::Unset => None,
            ExpirySetting::Plain(value) | ExpirySetting::Inside(value) | ExpirySetting::Unchanged(value) => Some(value),
        }
    }

    /// The value, if its form is one of those for folders for temporary files.
    pub(crate) fn inside(self) -> Option<T> {
        match self {
            ExpirySetting::Inside(value) | ExpirySetting::Unchanged(value) => Some(value),
            ExpirySetting::Unset | ExpirySetting::Plain(_) => None,
        }
    }

    /// The value, if each change renews the deadline.
    pub(crate) fn unchanged(self) -> Option<T> {
        if let ExpirySetting::Unchanged(value) = self { Some(value) } else { None }
    }

    /// The text that follows the value in an extended attribute of a backup.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            ExpirySetting::Unset | ExpirySetting::Plain(_) => "",
            ExpirySetting::Inside(_) => " inside",
            ExpirySetting::Unchanged(_) => " unchanged",
        }
    }
}

/// Earlier formats have an `Option` in place of this type, and their hash must not change. The hash gives an `Option` a
/// tag of one byte, but a derived enum a tag of four bytes. So the tag is written by hand as one byte.
///
/// `Deserialize` can still be derived: in the stored encoding, the tag of an enum has a variable length, here one byte.
impl<T: Serialize> Serialize for ExpirySetting<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            ExpirySetting::Unset => 0_u8.serialize(serializer),
            ExpirySetting::Plain(value) => (1_u8, value).serialize(serializer),
            ExpirySetting::Inside(value) => (2_u8, value).serialize(serializer),
            ExpirySetting::Unchanged(value) => (3_u8, value).serialize(serializer),
        }
    }
}
