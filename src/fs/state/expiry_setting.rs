//! A deadline or a default time to live, in one of its forms.

use serde::{Deserialize, Serialize, Serializer};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum ExpirySetting<T> {
    #[default]
    Unset,
    /// A deadline that stays with its inode, or a default for the entries of one directory.
    Plain(T),
    /// A deadline that holds only inside a folder for temporary files, or the default of such a folder. Since format 15.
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

    pub(crate) fn inside(self) -> Option<T> {
        match self {
            ExpirySetting::Inside(value) | ExpirySetting::Unchanged(value) => Some(value),
            ExpirySetting::Unset | ExpirySetting::Plain(_) => None,
        }
    }

    /// What follows the value in an attribute.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            ExpirySetting::Unset | ExpirySetting::Plain(_) => "",
            ExpirySetting::Inside(_) => " inside",
            ExpirySetting::Unchanged(_) => " unchanged",
        }
    }
}

/// Earlier formats have an `Option` here. With a tag of one byte, the first two variants keep its encoding and its hash.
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
