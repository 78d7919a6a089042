//! Executing a command on the shadow.
//!
//! The mount calls [`Shadow::plan`], fetches what the shadow lacks, and asks again. Once the plan is [`Plan::Ready`],
//! it calls [`Shadow::execute`].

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
    /// `file` may get a new version from the command. The caller must not pack changes that give new versions to two
    /// files into one entry.
    Ready { file: Option<Ino> },
    /// The shadow first needs these inodes, and must learn what is at these names. If both lists are empty, it needs
    /// numbers for new inodes.
    Lacks { inodes: Vec<Ino>, names: Vec<Location> },
    /// The command cannot be queued, and must go to the cluster.
    Never,
}

impl Shadow {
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
        let node_must_see_it = self.is_scoped && matches!(queueing.exception, Some(Exception::ScopedCertificate));
        let may_be_refused = match self.above {
            Above::Nothing => false,
            // The shadow does not check quotas. The commands that may exceed a reserve include all that a folder may
            // refuse.
            Above::Quota => queueing.may_exceed_reserve,
            Above::Folder => self.state.may_be_refused_by_folder(command),
        };
        if node_must_see_it || may_be_refused || self.state.compares_deadlines(command) {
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
            // The shadow never reads contents.
            body_offset: 0,
            made,
        };
        // Nobody watches a shadow. Marking the events as incomplete saves the search for their paths.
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
        // The cluster refuses a queued change whose time equals the ctime of an inode that it uses. Such times occur
        // after a clock was set back.
        let used = self.state.uses(command);
        while used.iter().any(|ino| self.state.inodes.get(ino).is_some_and(|inode| inode.ctime == time)) {
            time = time.after(1);
        }
        time
    }

    /// Update what the shadow keeps beside its state, after a command has succeeded.
    fn record_effects(&mut self, command: &Command, made: Option<Ino>) {
        // For a name that the command has removed, a missing dentry must mean "free", and not "unknown".
        for (parent, name) in names_in(command) {
            self.mark_name_known(parent, name);
        }
        if let Some(ino) = made {
            self.numbers.next();
            self.complete.insert(ino);
        }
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
