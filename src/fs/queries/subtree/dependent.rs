//! A result for a client with a scoped certificate, and for how long a cache may keep it.

use crate::Refusal;
use crate::state::touched::Object;

/// A result, and the objects (inodes and names) that it depends on. A cache may keep the result until an entry touches
/// one of these objects. With `None`, the result must not be cached.
pub struct Dependent<T> {
    pub value: T,
    pub dependencies: Option<Vec<Object>>,
}

impl<T> Dependent<Result<T, Refusal>> {
    /// A refusal that must not be cached. Usually the reason is an inode outside the directory. That inode may be
    /// anywhere, so the changes that could move it into the directory cannot be listed as dependencies.
    pub(super) fn refused(refusal: Refusal) -> Self {
        Dependent { value: Err(refusal), dependencies: None }
    }
}

impl<T> Dependent<T> {
    pub fn into_parts(self) -> (T, Option<Vec<Object>>) {
        (self.value, self.dependencies)
    }
}
