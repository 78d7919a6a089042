//! Method names of earlier releases, kept so that programs that use the library still compile. New code should avoid
//! them, and call the method to which each of them forwards.

use crate::{Replica, Rewriting, TryError};
use futures_util::future::BoxFuture;
use keelfs_fs::NodeStart;
use keelfs_net::{NodeAddress, NodeId};
use std::collections::BTreeMap;

#[doc(hidden)]
impl Replica {
    pub fn going_on(&self) -> Result<(), TryError> {
        self.check_running()
    }

    pub fn own_place(&self) -> Option<NodeAddress> {
        self.own_address()
    }

    pub fn places(&self) -> BTreeMap<NodeId, NodeAddress> {
        self.member_addresses()
    }

    pub fn start_noted(&self) -> NodeStart {
        self.node_start()
    }

    pub fn rewrite_worn_files(&self, mode: Rewriting) -> BoxFuture<'_, ()> {
        self.defragment_files(mode)
    }
}
