//! The replies that give the kernel an inode at a name, and say for how long it may cache that name.

use super::replies::Respond;
use crate::abi::translate::{GENERATION, NO_INODE, file_attr};
use crate::callers::UNKNOWN_THREAD;
use crate::kernel_cache::directory_nodes::Route;
use crate::kernel_cache::inode::Caller;
use crate::mounted::Mounted;
use crate::operations::contents::Reported;
use crate::operations::names::{Entry, FoundAt};
use fuser::{Errno, INodeNo, ReplyEntry};
use keelfs_fs::{Attributes, FileKind};
use std::time::Duration;

pub struct EntryReply {
    pub reply: ReplyEntry,
    pub route: Route,
}

impl Respond for EntryReply {
    type With = Entry;
    fn respond(self, outcome: Result<Entry, Errno>, mounted: &Mounted) {
        let EntryReply { reply, route } = self;
        let Entry { attributes, query, lookup, may_cache_name, found_at, caller } = match outcome {
            Ok(entry) => entry,
            Err(errno) => return reply.error(errno),
        };
        lookup.sent();

        let mut attr = file_attr(&attributes);
        attr.ino = choose_node_id(mounted, &attributes, route, found_at.as_ref(), caller);
        let is_shared = may_cache_name || caller.tid == UNKNOWN_THREAD;
        if is_shared && let Some(FoundAt { at, .. }) = found_at {
            mounted
                .kernel
                .inodes()
                .with(attributes.ino, |inode| inode.share_name(at, attr.ino, may_cache_name, caller));
        }

        let name_time = if may_cache_name { mounted.kernel.name_time() } else { Duration::ZERO };
        let send = |attributes_time| reply.entry_with_ttls(&attributes_time, &name_time, &attr, GENERATION);
        match query {
            Some(query) => mounted.send_with_cache_time(&query, &Reported { attributes, caller }, send),
            None => send(Duration::ZERO),
        }
    }
}

fn choose_node_id(
    mounted: &Mounted,
    attributes: &Attributes,
    route: Route,
    found_at: Option<&FoundAt>,
    caller: Caller,
) -> INodeNo {
    let ino = attributes.ino;
    if ino == mounted.root.ino() {
        // A lookup of `..` has found the mounted directory, which the kernel knows by a fixed number.
        return INodeNo::ROOT;
    }
    let avoided = found_at.map_or(&[][..], |found| &found.avoided_nodes);
    if attributes.kind == FileKind::Directory {
        return mounted.kernel.directory_nodes().node_for_reply(ino, route, caller, avoided);
    }

    let at = found_at.map(|found| &found.at);
    let node = match route {
        Route::Itself(node) => Some(node),
        _ => mounted.kernel.inodes().and_then(ino, |inode| Some(inode.shared_names()?.node_of_file(ino, at, avoided))),
    };
    let node = node.unwrap_or(INodeNo(ino.0));
    mounted.kernel.directory_nodes().count_file_reply(node);
    node
}

/// `Ok(None)` means that the name does not exist, and that the kernel may cache this.
pub struct LookupReply(pub EntryReply);

impl Respond for LookupReply {
    type With = Option<Entry>;
    fn respond(self, outcome: Result<Option<Entry>, Errno>, mounted: &Mounted) {
        let LookupReply(entry_reply) = self;
        match outcome {
            Ok(Some(entry)) => entry_reply.respond(Ok(entry), mounted),
            Ok(None) => {
                // An error has no cache time, so the reply is a success without an inode.
                let name_time = mounted.kernel.name_time();
                entry_reply.reply.entry_with_ttls(&Duration::ZERO, &name_time, &NO_INODE, GENERATION);
            }
            Err(errno) => entry_reply.respond(Err(errno), mounted),
        }
    }
}
