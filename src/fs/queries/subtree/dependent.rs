//! A result for a client with a scoped certificate, with its dependencies.
//!
//! These include the names that lead to each inode. For example, the answer about `/tenants/a/d/f` is outdated when `d`
//! is moved out of `/tenants/a`, although `f` itself has not changed.

use crate::Refusal;
use crate::state::touched::Object;

/// If `dependencies` is `None`, the result must not be cached.
pub struct Dependent<T> {
    pub value: T,
    pub dependencies: Option<Vec<Object>>,
}

impl<T> Dependent<Result<T, Refusal>> {
    /// A refusal must not be cached. An inode outside may be anywhere, so the changes that could move it into the
    /// directory cannot be listed.
    pub(super) fn refused(refusal: Refusal) -> Self {
        Dependent { value: Err(refusal), dependencies: None }
    }
}

impl<T> Dependent<T> {
    pub fn into_parts(self) -> (T, Option<Vec<Object>>) {
        (self.value, self.dependencies)
    }
}
