//! Who belongs to the cluster, and in which role.

mod changes;
mod recovery;
mod witness;
