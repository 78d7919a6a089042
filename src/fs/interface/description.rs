//! All that is known of a command without executing it. A new command needs one arm in [`Command::describe`].

use super::command::{AllocateMode, Command, LockMode, Queued, QueuedStep, RenameMode, RestoreStep};
use super::delegation::{Blocked, COURTESY_FORMAT, Cause, DELEGATIONS_FORMAT};
use super::rewrite::REWRITES_FORMAT;
use super::snapshot::{SNAPSHOTS_FORMAT, SnapshotCommand};
use super::transaction::{Check, Step, Transaction};
use super::types::{FORMAT_MIN, Ino, Location, Name};
use Operand::{CheckedName, Granted, Mentioned, Read, Released, Tree, WithDirectories};

pub(crate) struct Description<'a> {
    pub format: u32,
    pub senders: Senders,
    pub operands: Vec<Operand<'a>>,
    /// What it touches depends on the state.
    pub touches_more: bool,
    pub body_length: u64,
    pub grows: bool,
    pub effort: Effort<'a>,
    pub event: Follows,
    pub may_be_queued: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Senders {
    Nodes,
    Writers,
    /// Also clients that may only read. They need a session, and may keep others from changing what they read.
    Readers,
}

/// What a command does with an inode or a name.
#[derive(Clone, Copy)]
pub(crate) enum Operand<'a> {
    /// It changes the inode.
    Inode(Ino),
    /// It changes the name, its directory, and the inode at it.
    Name(Ino, &'a Name),
    /// It changes the inode, and may remove all its names, now or later.
    WithDirectories(Ino),
    /// It changes the directory, and the rules for all that is below it.
    Tree(Ino),
    /// It reads the inode, or changes its locks.
    Read(Ino),
    CheckedName(Ino, &'a Name),
    /// It may delete this orphan.
    Released(Ino),
    /// It has only an event for the inode.
    Mentioned(Ino),
    Granted(Ino),
}

/// What the work of a command grows with.
#[derive(Clone, Copy)]
pub(crate) enum Effort<'a> {
    Nothing,
    /// The extents of a file from an offset on, for a length.
    Extents(Ino, u64, u64),
    ExtentsAt(Ino, &'a Name),
    Locks(Ino),
    Items(usize),
    Anything,
}

/// The event that follows from the success of a command. Changes of names and contents record their own.
#[derive(Clone, Copy)]
pub(crate) enum Follows {
    Nothing,
    Attributes(Ino),
    /// Of the file in the reply.
    Close,
}

impl Command {
    pub(crate) fn describe(&self) -> Description<'_> {
        use {Effort::*, Senders::*};
        let (inode, name) = (|ino: &Ino| Operand::Inode(*ino), |parent: &Ino, name| Operand::Name(*parent, name));
        let attribute = |ino: &Ino| on([inode(ino)]).event(Follows::Attributes(*ino));
        let locks = |ino: &Ino| on([Read(*ino)]).effort(Locks(*ino)).by(Readers);
        let data = |ino: &Ino, offset: &u64, length: &u32| {
            on([inode(ino)]).body(*length).effort(Extents(*ino, *offset, (*length).into()))
        };
        match self {
            Command::OpenSession { .. } => on([]).by(Readers),
            Command::KeepAlive { closed } if closed.is_empty() => on([]).by(Readers),
            Command::KeepAlive { closed } => on(closed.iter().copied().map(Released)).by(Readers).effort(Anything),
            Command::CloseSession => on([]).by(Readers).touches_more(),
            Command::EndSession { .. } => on([]).by(Nodes).touches_more(),
            Command::Expire { ino, .. } => on([WithDirectories(*ino)]).by(Nodes).touches_more(),
            Command::Tick | Command::Node(_) => on([]).by(Nodes),
            Command::Make { parent, name: new, .. } => on([name(parent, new)]).grows(true).queued(true),
            Command::Link { ino, parent, name: new } => on([name(parent, new), inode(ino)]).grows(true).queued(true),
            // A file that loses its last name becomes an orphan, and keeps its extents for now.
            Command::Unlink { parent, name: old, .. } | Command::RemoveDirectory { parent, name: old, .. } => {
                on([name(parent, old)]).queued(true)
            }
            Command::Rename { from, to, mode, .. } => on([from, to].map(changed))
                .grows(*mode == RenameMode::Whiteout)
                .queued(matches!(mode, RenameMode::Replace | RenameMode::NoReplace)),
            Command::Write { ino, offset, length } => data(ino, offset, length).queued(true),
            Command::Append { ino, length } => on([inode(ino)]).body(*length).queued(true),
            Command::Replace { ino, length, .. } => {
                on([inode(ino)]).body(*length).effort(Extents(*ino, 0, u64::MAX)).event(Follows::Close)
            }
            Command::Put { parent, name: at, length, .. } => {
                on([name(parent, at)]).body(*length).grows(true).effort(ExtentsAt(*parent, at)).event(Follows::Close)
            }
            Command::Allocate { ino, mode, .. } => on([inode(ino)])
                .grows(!matches!(mode, AllocateMode::PunchHole | AllocateMode::Collapse))
                .effort(Anything)
                .queued(true),
            Command::CopyRange { from, to, .. } => on([from, to].map(inode)).grows(true).effort(Anything),
            Command::SetAttributes { ino, changes } => {
                on([inode(ino)]).effort(changes.size.map_or(Nothing, |size| Extents(*ino, size, u64::MAX))).queued(true)
            }
            Command::SetXattr { ino, .. } => attribute(ino).grows(true).queued(true),
            Command::RemoveXattr { ino, .. } => attribute(ino).queued(true),
            Command::SetAcl { ino, acl, .. } => attribute(ino).grows(acl.is_some()).queued(true),
            Command::SetReplaceIf { ino, .. } | Command::SetExpiry { ino, .. } | Command::SetDefaultTtl { ino, .. } => {
                attribute(ino)
            }
            Command::SetEphemeral { ino, .. } => on([WithDirectories(*ino)]).event(Follows::Attributes(*ino)),
            Command::Lock { ino, mode, wait, .. } => {
                locks(ino).by(if *mode == LockMode::Exclusive { Writers } else { Readers }).queued(!wait)
            }
            Command::CancelLock { ino, .. } => locks(ino),
            Command::ReleaseOwner { ino, .. } => locks(ino).queued(true),

            Command::MakeNameless { parent, .. } => on([Read(*parent)]).since(3).grows(true).queued(true),
            Command::LinkNameless { ino, parent, name: new } => {
                on([name(parent, new), inode(ino)]).since(3).grows(true).queued(true)
            }
            Command::SetQuota { ino, .. } => {
                on([Tree(*ino)]).since(5).effort(Anything).event(Follows::Attributes(*ino))
            }
            Command::ExchangeEntries { directory, .. } => on([Tree(*directory)]).since(5).touches_more(),
            Command::Overwrite { ino, offset, length } => data(ino, offset, length).since(6),
            Command::Restore(step) => step.describe().since(step.format()).effort(Anything),
            Command::SetLifetime { .. } => on([]).since(7).by(Readers),
            Command::Closed { inodes } => {
                on(inodes.iter().copied().map(Mentioned)).since(7).effort(Items(inodes.len())).queued(true)
            }
            Command::Stage { length } => on([]).since(7).body(*length),
            Command::Transaction(transaction) => transaction.describe().since(7).effort(Anything),
            Command::PutFile { parent, source, name: at, .. } => {
                on([name(parent, &source.0), name(parent, at)]).since(8).effort(Anything).event(Follows::Close)
            }
            Command::Barrier => on([]).since(8),
            Command::Queued(queued) => queued.describe().since(DELEGATIONS_FORMAT),
            Command::ReportLoss { .. } => on([]).since(COURTESY_FORMAT),
            Command::Recall(Blocked { cause: Cause::Shutdown, .. }) => on([]).since(COURTESY_FORMAT).by(Nodes),
            Command::Recall(_) => on([]).since(DELEGATIONS_FORMAT).by(Nodes),
            // Without an operand, it recalls no delegation and outdates no answer. It may be what frees a full disk.
            Command::Rewrite(rewrite) => {
                on([]).since(REWRITES_FORMAT).by(Nodes).body(rewrite.length()).grows(false).effort(Anything)
            }
            Command::Snapshot(command) => {
                let is_leaders =
                    matches!(command, SnapshotCommand::RunSchedule { .. } | SnapshotCommand::GiveUp { .. });
                on([inode(&Ino::SNAPSHOTS)]).since(SNAPSHOTS_FORMAT).effort(Anything).by(if is_leaders {
                    Nodes
                } else {
                    Writers
                })
            }
        }
    }

    /// The oldest state format that has this command. The command may be proposed only once the state has that format.
    pub fn format(&self) -> u32 {
        self.describe().format
    }

    /// Whether some supported builds cannot decode this command.
    pub fn is_newer_than_some_builds(&self) -> bool {
        self.format() > FORMAT_MIN
    }

    /// Length of the command's body in bytes; 0 if it has none.
    pub fn body_length(&self) -> u64 {
        self.describe().body_length
    }

    /// Whether the command can add data, inodes or attributes. Leaders refuse such commands while disks are full.
    /// Commands that only change, remove or unlock, and those that keep sessions alive, remain possible.
    pub fn grows(&self) -> bool {
        self.describe().grows
    }

    /// Whether no client may send it.
    pub fn is_for_nodes(&self) -> bool {
        self.describe().senders == Senders::Nodes
    }
}

impl RestoreStep {
    fn format(&self) -> u32 {
        match self {
            RestoreStep::Merge { .. } => 11,
            RestoreStep::Copy { .. } | RestoreStep::Replace { .. } => SNAPSHOTS_FORMAT,
            _ => 6,
        }
    }

    fn describe(&self) -> Description<'_> {
        use Operand::{Inode, Name};
        match self {
            RestoreStep::Make { parent, name, length, .. } => on([Name(*parent, name)]).body(*length).grows(true),
            RestoreStep::Write { ino, length, .. } => on([Inode(*ino)]).body(*length).grows(true),
            RestoreStep::Link { ino, parent, name } => on([Name(*parent, name), Inode(*ino)]).grows(true),
            RestoreStep::Copy { from, to, .. } => on([Read(*from), Inode(*to)]).grows(true),
            RestoreStep::Rename { directory, name, to, .. } | RestoreStep::Replace { directory, name, to, .. } => {
                on([Name(*directory, name), Name(*directory, to)])
            }
            RestoreStep::Exchange { directory, .. } | RestoreStep::Merge { directory, .. } => {
                on([Tree(*directory)]).touches_more()
            }
        }
    }
}

impl Transaction {
    fn describe(&self) -> Description<'_> {
        let checked = self.checks.iter().map(|(Check::Version { at, .. } | Check::Token { at, .. })| at);
        let names = self.steps.iter().flat_map(Step::locations).map(changed);
        on(names.chain(self.pieces().map(Operand::Inode)).chain(checked.map(|at| CheckedName(at.parent, &at.name))))
            .grows(self.steps.iter().any(|step| matches!(step, Step::Write { .. })))
    }
}

impl Queued {
    /// It never counts as growing: programs have been told that its changes are made.
    fn describe(&self) -> Description<'_> {
        match &self.step {
            QueuedStep::Grant(grant) => on(grant.inodes.iter().copied().map(Granted)).effort(Effort::Anything),
            QueuedStep::Return => on([]).effort(Effort::Anything),
            QueuedStep::Changes(changes) => changes.iter().fold(on([]), |mut all, change| {
                let one = change.command.describe();
                all.operands.extend(one.operands);
                Description { body_length: all.body_length.saturating_add(one.body_length), ..all }
            }),
        }
    }
}

fn changed(at: &Location) -> Operand<'_> {
    Operand::Name(at.parent, &at.name)
}

fn on<'a>(operands: impl IntoIterator<Item = Operand<'a>>) -> Description<'a> {
    Description {
        format: FORMAT_MIN,
        senders: Senders::Writers,
        operands: operands.into_iter().collect(),
        touches_more: false,
        body_length: 0,
        grows: false,
        effort: Effort::Nothing,
        event: Follows::Nothing,
        may_be_queued: false,
    }
}

impl<'a> Description<'a> {
    fn since(self, format: u32) -> Self {
        Description { format, ..self }
    }

    fn by(self, senders: Senders) -> Self {
        Description { senders, ..self }
    }

    fn touches_more(self) -> Self {
        Description { touches_more: true, effort: Effort::Anything, ..self }
    }

    fn body(self, length: u32) -> Self {
        Description { body_length: length.into(), grows: length > 0, ..self }
    }

    fn grows(self, grows: bool) -> Self {
        Description { grows, ..self }
    }

    fn effort(self, effort: Effort<'a>) -> Self {
        Description { effort, ..self }
    }

    fn event(self, event: Follows) -> Self {
        Description { event, ..self }
    }

    fn queued(self, may_be_queued: bool) -> Self {
        Description { may_be_queued, ..self }
    }
}
