//! A result for a client with a scoped certificate, and for how long a cache may keep that result.
//!
//! Such a client may use only one directory, say `/tenants/a`. So its node checks that each inode in a request lies in
//! that directory, and the result of the request depends on the names that lead to the inode. For example, the answer
//! about `/tenants/a/d/f` is outdated when `d` is moved out of `/tenants/a`, although `f` itself has not changed. See
//! [`subtree`](super) for the checks.

use crate::Refusal;
use crate::state::touched::Object;

/// A result, and the objects (inodes and names) that it depends on. A cache may keep the result until a log entry
/// touches one of these objects. If `dependencies` is `None`, the result must not be cached.
pub struct Dependent<T> {
    pub value: T,
    pub dependencies: Option<Vec<Object>>,
}

impl<T> Dependent<Result<T, Refusal>> {
    /// A refusal that must not be cached. Usually the client has named an inode outside its directory. That inode may
    /// be anywhere, so the changes that could move it into the client's directory cannot be listed as dependencies.
    pub(super) fn refused(refusal: Refusal) -> Self {
        Dependent { value: Err(refusal), dependencies: None }
    }
}

impl<T> Dependent<T> {
    pub fn into_parts(self) -> (T, Option<Vec<Object>>) {
        (self.value, self.dependencies)
    }
}
