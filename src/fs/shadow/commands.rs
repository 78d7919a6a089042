//! Executing a command on the shadow, so that a mount with write-behind can reply before the cluster has the command.
//!
//! The cluster delegates some inodes to such a mount, which then queues its changes of them. The mount's
//! [shadow](super) is a state with only the delegated inodes, on which the mount runs the real state machine. The
//! cluster also reserves a range of inode numbers for the mount (`numbers`), from which the shadow numbers the inodes
//! that it creates.
//!
//! The mount first calls [`Shadow::plan`]. For example, the plan for creating `/a/f` may say that the shadow lacks
//! `/a`, and does not know what is at the name `f`. The mount fetches both, and asks again. Once the plan is
//! [`Plan::Ready`], [`Shadow::execute`] returns the reply for the program, and the [`Change`] to queue for the cluster.

use super::borrowed::{ITEM_BYTES, Shadow};
use super::status::Above;
use crate::interface::description::Operand;
use crate::interface::queueing::Exception;
use crate::state::Entry;
use crate::state::events::Events;
use crate::{Change, Command, Credentials, Ino, Location, Name, Refusal, Reply, Timestamp};

/// Whether a shadow can execute a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// The shadow can execute the command.
    ///
    /// `file` is the file that may get a new version from the command. The caller needs that to pack queued changes
    /// into log entries. A version is the index of an entry, and no two files may have the same version. So one entry
    /// must not give new versions to two files.
    Ready { file: Option<Ino> },
    /// The shadow first needs these inodes, and must learn what is at these names. If both lists are empty, it needs
    /// numbers for new inodes.
    Lacks { inodes: Vec<Ino>, names: Vec<Location> },
    /// The command cannot be queued, and must go to the cluster.
    Never,
}

impl Shadow {
    /// Whether the shadow can execute a command, or what it needs first.
    pub fn plan(&self, command: &Command) -> Plan {
        if !self.may_queue(command) {
            return Plan::Never;
        }

        let inodes: Vec<Ino> = self.state.uses(command).into_iter().filter(|ino| !self.holds(*ino)).collect();
        let unknown = names_in(command).filter(|(parent, name)| !self.knows(*parent, name));
        let names: Vec<_> = unknown.map(|(parent, name)| Location { parent, name: name.clone() }).collect();
        let lacks_number = !self.has_numbers() && command.creates();
        let has_all_operands = inodes.is_empty() && names.is_empty();
        if !has_all_operands || lacks_number {
            return Plan::Lacks { inodes, names };
        }
        let next_new_inode = Ino(self.numbers.start);
        Plan::Ready { file: self.state.file_with_new_version(command, Some(next_new_inode)) }
    }

    /// Whether the command may be queued once the shadow has all that it uses.
    fn may_queue(&self, command: &Command) -> bool {
        let Some(queueing) = command.queueing() else { return false };
        // A *scoped* certificate limits the mount to one directory. A file without a name has no path that shows it to
        // be in that directory. So a node permits access to the file only after it has seen the mount use the file, and
        // the node would not see a queued creation.
        let node_must_see_it = self.is_scoped && matches!(queueing.exception, Some(Exception::ScopedCertificate));
        let may_be_refused = match self.above {
            Above::Nothing => false,
            // The shadow does not check quotas. Instead, the delegation reserves enough of each quota for the data in
            // the queue. A command that may need more, such as a link, cannot be queued. That includes all commands
            // that a folder may refuse.
            Above::Quota => queueing.may_exceed_reserve,
            Above::Folder => self.state.may_be_refused_by_folder(command),
        };
        if node_must_see_it || may_be_refused {
            return false;
        }
        self.state.may_be_queued(command)
    }

    /// Execute a command that is [`Plan::Ready`], with the wall time `time` or a later one. Returns the reply, and the
    /// change that the cluster must get.
    pub fn execute(
        &mut self,
        credentials: Credentials,
        time: Timestamp,
        command: &Command,
    ) -> Result<(Reply, Change), Refusal> {
        let time = self.time_for(command, time);
        let made = command.creates().then_some(Ino(self.numbers.start));
        let entry = Entry {
            // The change has no log entry yet, so the last index that the node has reported stands in for its index.
            index: self.state.applied,
            now: self.state.cluster,
            format: self.state.format,
            wall: time,
            clock: time,
            session: self.session,
            credentials,
            // The shadow never reads contents, so it does not matter where the data will be in the entry's body.
            body_offset: 0,
            made,
        };
        // A command records events for `keelfs watch`, but nobody watches a shadow. While the events are marked as
        // incomplete, none are recorded, which saves the search for their paths.
        self.state.events = Events::default();
        self.state.events.is_incomplete = true;
        let reply = self.state.execute(&entry, command)?;

        self.state.wall = time;
        self.record_effects(command, made);
        Ok((reply, Change { credentials, time, made, command: command.clone() }))
    }

    /// The wall time for a command: `wanted`, adjusted to a time that the cluster will accept.
    fn time_for(&self, command: &Command, wanted: Timestamp) -> Timestamp {
        let mut time = self.state.next_wall(wanted);
        // Mounts recognize newer attributes by their ctime, so the cluster refuses a queued change whose time equals
        // the ctime of an inode that the change uses. Such times occur after a clock was set back, and are skipped.
        let used = self.state.uses(command);
        while used.iter().any(|ino| self.state.inodes.get(ino).is_some_and(|inode| inode.ctime == time)) {
            time = time.after(1);
        }
        time
    }

    /// Update what the shadow keeps beside its state, after a command has succeeded. `made` is the inode that the
    /// command has created.
    fn record_effects(&mut self, command: &Command, made: Option<Ino>) {
        // The shadow may have only some dentries of a directory, so a missing dentry usually means "unknown". For a
        // name that the command has removed, it must mean "free".
        for (parent, name) in names_in(command) {
            self.mark_name_known(parent, name);
        }
        if let Some(ino) = made {
            // The number is used up. A new inode has no entries, so the shadow knows all of them.
            self.numbers.next();
            self.complete.insert(ino);
        }
        // This estimate of memory helps to decide when the shadow is so large that its inodes should be returned.
        if let Command::SetXattr { value, .. } = command {
            self.xattr_bytes = self.xattr_bytes.saturating_add(value.len()).saturating_add(ITEM_BYTES);
        }
    }
}

/// The names that a command changes, each with its directory.
fn names_in(command: &Command) -> impl Iterator<Item = (Ino, &Name)> {
    command.describe().operands.into_iter().filter_map(|operand| match operand {
        Operand::Name(parent, name) => Some((parent, name)),
        _ => None,
    })
}
