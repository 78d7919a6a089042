//! The tree by path.

pub(crate) mod calls;
pub(crate) mod path;
pub(crate) mod remove;
pub(crate) mod survey;
pub(crate) mod write;
