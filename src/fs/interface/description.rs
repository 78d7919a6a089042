//! The properties of a command that are known without executing it, in one table: [`Command::describe`].
//!
//! No property has a default, so a new command compiles only when all its properties are decided. The properties for
//! write-behind are in `queueing.rs`, and those for sending are in `delivery.rs`.

use super::arguments::{AllocateMode, ExpiryChange, LockMode, RenameMode};
use super::command::{Command, Queued, QueuedStep};
use super::delegation::{Blocked, COURTESY_FORMAT, Cause, DELEGATIONS_FORMAT};
use super::node::NodeCommand;
use super::outage::OUTAGES_FORMAT;
use super::restore::RestoreStep;
use super::rewrite::REWRITES_FORMAT;
use super::snapshot::{SNAPSHOTS_FORMAT, SnapshotCommand};
use super::syntax::NIGHTLY_RECORD_PREFIX;
use super::transaction::{Check, Step, Transaction};
use super::types::{
    FORMAT_MIN, Ino, Location, Name, TEMPORARY_FOLDERS_FORMAT, UNCHANGED_FORMAT, UPDATES_FORMAT, WITNESSES_FORMAT,
};
use Cost::{Cheap, Costly};
use ImpliedEvent::{AttributesOf, Close, NoEvent};
use Increase::{Grows, GrowsByBody, NoGrowth};
use Operand::{CheckedName, Granted, Mentioned, Read, Released, Tree, WithDirectories};
use Operands::{AtLeast, Only};
use Payload::{Body, NoBody};
use Senders::{Nodes, Readers, Writers};

pub(crate) struct Description<'a> {
    /// The oldest format that has the command.
    pub format: u32,
    pub senders: Senders,
    /// The inodes and names that the command uses. They decide what the command touches, and which delegations it
    /// recalls.
    pub operands: Vec<Operand<'a>>,
    /// The command may also change objects that only the state can name, as `CloseSession` does.
    pub touches_more: bool,
    pub body_length: u64,
    /// See [`Command::grows`].
    pub grows: bool,
    pub cost: Cost<'a>,
    pub event: ImpliedEvent,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Senders {
    Nodes,
    Writers,
    /// All clients, even those that may only read: they need a session, and may take shared locks.
    Readers,
}

/// What a command does with an inode or a name.
#[derive(Clone, Copy)]
pub(crate) enum Operand<'a> {
    /// The command changes the inode, or is treated as if it did.
    Inode(Ino),
    /// The command changes the name, its directory, and the inode at the name.
    Name(Ino, &'a Name),
    /// The command changes the inode, and may remove all its names, now or later. So it also concerns their
    /// directories.
    WithDirectories(Ino),
    /// The command changes the directory in a way that affects everything below it, as a new quota does.
    Tree(Ino),
    /// The command reads the inode, or changes its locks.
    Read(Ino),
    /// A check of a transaction reads the inode at the name.
    CheckedName(Ino, &'a Name),
    /// The command may delete this orphan.
    Released(Ino),
    /// The command only reports an event about the inode.
    Mentioned(Ino),
    /// The command asks to delegate the inode to the sender's session.
    Granted(Ino),
}

/// What the time to apply a command depends on.
#[derive(Clone, Copy)]
pub(crate) enum Cost<'a> {
    Cheap,
    /// The number of extents in a range of a file.
    Extents {
        ino: Ino,
        offset: u64,
        length: u64,
    },
    /// The number of extents of the file at this name.
    ExtentsAt(Ino, &'a Name),
    /// A rename. If it moves a directory out of a folder for temporary files, all files below lose their deadlines.
    Move(&'a Location, &'a Location),
    /// The number of locks on the inode.
    Locks(Ino),
    /// The length of a list in the command.
    Items(usize),
    Costly,
}

/// The event that each success of such a command has. Events that depend on what the command finds are recorded by the
/// code that executes it.
#[derive(Clone, Copy)]
pub(crate) enum ImpliedEvent {
    NoEvent,
    AttributesOf(Ino),
    /// For the file whose attributes are in the reply.
    Close,
}

/// The operands of a command, and whether they are all that the command touches.
enum Operands<List> {
    Only(List),
    AtLeast(List),
}

enum Payload {
    NoBody,
    Body(u32),
}

/// See [`Command::grows`].
enum Increase {
    NoGrowth,
    Grows,
    GrowsByBody,
}

/// Build one row of the table. `since(7, …)` describes a command that exists since format 7.
fn since<'a>(
    format: u32,
    senders: Senders,
    operands: Operands<impl IntoIterator<Item = Operand<'a>>>,
    payload: Payload,
    growth: Increase,
    cost: Cost<'a>,
    event: ImpliedEvent,
) -> Description<'a> {
    let touches_more = matches!(operands, AtLeast(_));
    let operands = match operands {
        Only(list) | AtLeast(list) => Vec::from_iter(list),
    };
    let body_length = match payload {
        NoBody => 0,
        Body(length) => u64::from(length),
    };
    let grows = match growth {
        NoGrowth => false,
        Grows => true,
        GrowsByBody => body_length > 0,
    };
    Description { format, senders, operands, touches_more, body_length, grows, cost, event }
}

impl Command {
    pub(crate) fn describe(&self) -> Description<'_> {
        use Operand::{Inode, Name};
        match self {
            Command::OpenSession { .. } => since(FORMAT_MIN, Readers, Only([]), NoBody, NoGrowth, Cheap, NoEvent),
            Command::KeepAlive { closed } => {
                let operands = Only(closed.iter().copied().map(Released));
                let cost = if closed.is_empty() { Cheap } else { Costly };
                since(FORMAT_MIN, Readers, operands, NoBody, NoGrowth, cost, NoEvent)
            }
            Command::CloseSession => since(FORMAT_MIN, Readers, AtLeast([]), NoBody, NoGrowth, Costly, NoEvent),
            Command::EndSession { .. } => since(FORMAT_MIN, Nodes, AtLeast([]), NoBody, NoGrowth, Costly, NoEvent),
            Command::Expire { ino, .. } => {
                since(FORMAT_MIN, Nodes, AtLeast([WithDirectories(*ino)]), NoBody, NoGrowth, Costly, NoEvent)
            }
            Command::Tick => since(FORMAT_MIN, Nodes, Only([]), NoBody, NoGrowth, Cheap, NoEvent),
            Command::Node(command) => since(command.format(), Nodes, Only([]), NoBody, NoGrowth, Cheap, NoEvent),
            Command::Make { parent, name, .. } => {
                since(FORMAT_MIN, Writers, Only([Name(*parent, name)]), NoBody, Grows, Cheap, NoEvent)
            }
            Command::Link { ino, parent, name } => {
                let operands = Only([Name(*parent, name), Inode(*ino)]);
                since(FORMAT_MIN, Writers, operands, NoBody, Grows, Cheap, NoEvent)
            }
            // Removing even a large file is cheap: it becomes an orphan, and its extents are deleted only later.
            Command::Unlink { parent, name, .. } | Command::RemoveDirectory { parent, name, .. } => {
                since(FORMAT_MIN, Writers, Only([Name(*parent, name)]), NoBody, NoGrowth, Cheap, NoEvent)
            }
            Command::Rename { from, to, mode, .. } => {
                // A whiteout creates an inode at the old name.
                let growth = if *mode == RenameMode::Whiteout { Grows } else { NoGrowth };
                let operands = Only([changed(from), changed(to)]);
                since(FORMAT_MIN, Writers, operands, NoBody, growth, Cost::Move(from, to), NoEvent)
            }
            Command::Write { ino, offset, length } => {
                let cost = Cost::Extents { ino: *ino, offset: *offset, length: u64::from(*length) };
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), Body(*length), GrowsByBody, cost, NoEvent)
            }
            Command::Append { ino, length } => {
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), Body(*length), GrowsByBody, Cheap, NoEvent)
            }
            Command::Replace { ino, expiry, length, .. } => {
                let cost = Cost::Extents { ino: *ino, offset: 0, length: u64::MAX };
                since(expiry.format(), Writers, Only([Inode(*ino)]), Body(*length), GrowsByBody, cost, Close)
            }
            Command::Put { parent, name, expiry, length, .. } => {
                let operands = Only([Name(*parent, name)]);
                let cost = Cost::ExtentsAt(*parent, name);
                since(expiry.format(), Writers, operands, Body(*length), Grows, cost, Close)
            }
            Command::Allocate { ino, mode, .. } => {
                let only_frees = matches!(mode, AllocateMode::PunchHole | AllocateMode::Collapse);
                let growth = if only_frees { NoGrowth } else { Grows };
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), NoBody, growth, Costly, NoEvent)
            }
            // The source does not change, but is treated like the target: its cached answers are outdated too.
            Command::CopyRange { from, to, .. } => {
                since(FORMAT_MIN, Writers, Only([Inode(*from), Inode(*to)]), NoBody, Grows, Costly, NoEvent)
            }
            Command::SetAttributes { ino, changes } => {
                let cost = match changes.size {
                    Some(size) => Cost::Extents { ino: *ino, offset: size, length: u64::MAX },
                    None => Cheap,
                };
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), NoBody, NoGrowth, cost, NoEvent)
            }
            Command::SetXattr { ino, name, .. } => {
                // Without the record of a nightly backup, the next backup could not be incremental, so full disks must
                // not refuse the record. That is safe, because the size of one inode's attributes is limited.
                let is_record = *ino == Ino::ROOT && name.starts_with(NIGHTLY_RECORD_PREFIX.as_bytes());
                let growth = if is_record { NoGrowth } else { Grows };
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), NoBody, growth, Cheap, AttributesOf(*ino))
            }
            Command::SetAcl { ino, acl, .. } => {
                let growth = if acl.is_some() { Grows } else { NoGrowth };
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), NoBody, growth, Cheap, AttributesOf(*ino))
            }
            Command::RemoveXattr { ino, .. } | Command::SetReplaceIf { ino, .. } => {
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), NoBody, NoGrowth, Cheap, AttributesOf(*ino))
            }
            Command::SetExpiry { ino, expiry } => {
                since(expiry.format(), Writers, Only([Inode(*ino)]), NoBody, NoGrowth, Cheap, AttributesOf(*ino))
            }
            // If the directory was a folder for temporary files, the command may end the deadlines of all files below.
            Command::SetDefaultTtl { ino, .. } => {
                since(FORMAT_MIN, Writers, Only([Inode(*ino)]), NoBody, NoGrowth, Costly, AttributesOf(*ino))
            }
            Command::SetEphemeral { ino, .. } => {
                let operands = Only([WithDirectories(*ino)]);
                since(FORMAT_MIN, Writers, operands, NoBody, NoGrowth, Cheap, AttributesOf(*ino))
            }
            Command::Lock { ino, mode, .. } => {
                let senders = if *mode == LockMode::Exclusive { Writers } else { Readers };
                since(FORMAT_MIN, senders, Only([Read(*ino)]), NoBody, NoGrowth, Cost::Locks(*ino), NoEvent)
            }
            Command::CancelLock { ino, .. } | Command::ReleaseOwner { ino, .. } => {
                since(FORMAT_MIN, Readers, Only([Read(*ino)]), NoBody, NoGrowth, Cost::Locks(*ino), NoEvent)
            }
            Command::MakeNameless { parent, .. } => {
                since(3, Writers, Only([Read(*parent)]), NoBody, Grows, Cheap, NoEvent)
            }
            Command::LinkNameless { ino, parent, name } => {
                let operands = Only([Name(*parent, name), Inode(*ino)]);
                since(3, Writers, operands, NoBody, Grows, Cheap, NoEvent)
            }
            Command::SetQuota { ino, .. } => {
                since(5, Writers, Only([Tree(*ino)]), NoBody, NoGrowth, Costly, AttributesOf(*ino))
            }
            Command::ExchangeEntries { directory, .. } => {
                since(5, Writers, AtLeast([Tree(*directory)]), NoBody, NoGrowth, Costly, NoEvent)
            }
            Command::Overwrite { ino, offset, length } => {
                let cost = Cost::Extents { ino: *ino, offset: *offset, length: u64::from(*length) };
                since(6, Writers, Only([Inode(*ino)]), Body(*length), GrowsByBody, cost, NoEvent)
            }
            Command::Restore(step) => step.describe(),
            Command::SetLifetime { .. } => since(7, Readers, Only([]), NoBody, NoGrowth, Cheap, NoEvent),
            Command::Closed { inodes } => {
                let operands = Only(inodes.iter().copied().map(Mentioned));
                let cost = Cost::Items(inodes.len());
                since(7, Writers, operands, NoBody, NoGrowth, cost, NoEvent)
            }
            Command::Stage { length } => since(7, Writers, Only([]), Body(*length), GrowsByBody, Cheap, NoEvent),
            Command::Transaction(transaction) => transaction.describe(),
            // The content is stored already, in the source file.
            Command::PutFile { parent, source: (source_name, _), name, expiry, .. } => {
                let operands = Only([Name(*parent, source_name), Name(*parent, name)]);
                since(expiry.format().max(8), Writers, operands, NoBody, NoGrowth, Costly, Close)
            }
            Command::Barrier => since(8, Writers, Only([]), NoBody, NoGrowth, Cheap, NoEvent),
            Command::Queued(queued) => queued.describe(),
            Command::ReportLoss { .. } => since(COURTESY_FORMAT, Writers, Only([]), NoBody, NoGrowth, Cheap, NoEvent),
            Command::RegisterMount(_) | Command::ReportPrograms { .. } => {
                since(OUTAGES_FORMAT, Readers, Only([]), NoBody, NoGrowth, Cheap, NoEvent)
            }
            Command::Recall(Blocked { cause, .. }) => {
                let format = match cause {
                    Cause::Inode(_) | Cause::View | Cause::Space | Cause::Upgrade => DELEGATIONS_FORMAT,
                    Cause::Shutdown => COURTESY_FORMAT,
                    Cause::Expiry => UNCHANGED_FORMAT,
                };
                since(format, Nodes, Only([]), NoBody, NoGrowth, Cheap, NoEvent)
            }
            // A rewrite has no operand, because it ends no delegation and outdates no answer. It does not count as
            // growth, because it lets the nodes free larger old bodies.
            Command::Rewrite(rewrite) => {
                since(REWRITES_FORMAT, Nodes, Only([]), Body(rewrite.length()), NoGrowth, Costly, NoEvent)
            }
            Command::Snapshot(command) => {
                let senders = command.senders();
                since(SNAPSHOTS_FORMAT, senders, Only([Inode(Ino::SNAPSHOTS)]), NoBody, NoGrowth, Costly, NoEvent)
            }
            Command::SetInsideTtl { ino, .. } => {
                let event = AttributesOf(*ino);
                since(TEMPORARY_FOLDERS_FORMAT, Writers, Only([Tree(*ino)]), NoBody, NoGrowth, Costly, event)
            }
            Command::SetUnchangedTtl { ino, .. } => {
                since(UNCHANGED_FORMAT, Writers, Only([Tree(*ino)]), NoBody, NoGrowth, Costly, AttributesOf(*ino))
            }
            // The content is stored already, in the pieces. They are operands because the command deletes them.
            Command::ReplaceStaged { ino, pieces, .. } => {
                let operands = Only(pieces.iter().chain([ino]).copied().map(Inode));
                since(UPDATES_FORMAT, Writers, operands, NoBody, NoGrowth, Costly, Close)
            }
            Command::SetNamelessExpiry { ino, .. } => {
                since(UPDATES_FORMAT, Writers, Only([Inode(*ino)]), NoBody, NoGrowth, Cheap, AttributesOf(*ino))
            }
        }
    }

    /// The command may be proposed only once the state has this format.
    pub fn format(&self) -> u32 {
        self.describe().format
    }

    /// Whether the command is so new that a node of an earlier, still supported release may be unable to decode it.
    pub fn is_newer_than_some_builds(&self) -> bool {
        self.format() > FORMAT_MIN
    }

    pub fn body_length(&self) -> u64 {
        self.describe().body_length
    }

    /// Whether the command can add data, inodes or attributes. Leaders refuse such commands while disks are full.
    pub fn grows(&self) -> bool {
        self.describe().grows
    }

    pub fn is_for_nodes(&self) -> bool {
        self.describe().senders == Nodes
    }
}

impl ExpiryChange {
    fn format(&self) -> u32 {
        match self {
            ExpiryChange::Keep | ExpiryChange::Clear | ExpiryChange::After { .. } | ExpiryChange::At { .. } => {
                FORMAT_MIN
            }
            ExpiryChange::InsideAt { .. } => TEMPORARY_FOLDERS_FORMAT,
        }
    }
}

impl NodeCommand {
    fn format(&self) -> u32 {
        match self {
            NodeCommand::Allocate | NodeCommand::Start { .. } | NodeCommand::Holds(_) | NodeCommand::Raise { .. } => {
                FORMAT_MIN
            }
            NodeCommand::AllocateWitness | NodeCommand::Cover(_) => WITNESSES_FORMAT,
        }
    }
}

impl SnapshotCommand {
    fn senders(&self) -> Senders {
        match self {
            SnapshotCommand::RunSchedule { .. } | SnapshotCommand::GiveUp { .. } => Nodes,
            SnapshotCommand::Create { .. }
            | SnapshotCommand::Delete { .. }
            | SnapshotCommand::Schedule { .. }
            | SnapshotCommand::Unschedule { .. }
            | SnapshotCommand::SetMemoryLimit { .. } => Writers,
        }
    }
}

impl RestoreStep {
    fn format(&self) -> u32 {
        match self {
            RestoreStep::Inherit { .. } => 19,
            RestoreStep::MergePartial { .. } => 18,
            RestoreStep::Merge { .. } => 11,
            RestoreStep::Copy { .. } | RestoreStep::Replace { .. } => SNAPSHOTS_FORMAT,
            RestoreStep::Make { .. }
            | RestoreStep::Write { .. }
            | RestoreStep::Link { .. }
            | RestoreStep::Rename { .. }
            | RestoreStep::Exchange { .. } => 6,
        }
    }

    fn describe(&self) -> Description<'_> {
        use Operand::{Inode, Name};
        let format = self.format();
        let row = |operands: Operands<Vec<_>>, payload, growth| {
            since(format, Writers, operands, payload, growth, Costly, NoEvent)
        };
        match self {
            RestoreStep::Make { parent, name, length, .. } => {
                row(Only(vec![Name(*parent, name)]), Body(*length), Grows)
            }
            RestoreStep::Write { ino, length, .. } => row(Only(vec![Inode(*ino)]), Body(*length), Grows),
            RestoreStep::Link { ino, parent, name } => row(Only(vec![Name(*parent, name), Inode(*ino)]), NoBody, Grows),
            RestoreStep::Copy { from, to, .. } => row(Only(vec![Read(*from), Inode(*to)]), NoBody, Grows),
            RestoreStep::Rename { directory, name, to, .. } | RestoreStep::Replace { directory, name, to, .. } => {
                row(Only(vec![Name(*directory, name), Name(*directory, to)]), NoBody, NoGrowth)
            }
            RestoreStep::Inherit { ino } => row(Only(vec![Tree(*ino)]), NoBody, NoGrowth),
            RestoreStep::Exchange { directory, .. }
            | RestoreStep::Merge { directory, .. }
            | RestoreStep::MergePartial { directory, .. } => row(AtLeast(vec![Tree(*directory)]), NoBody, NoGrowth),
        }
    }
}

impl Transaction {
    fn describe(&self) -> Description<'_> {
        let mut operands: Vec<Operand> = self.steps.iter().flat_map(Step::locations).map(changed).collect();
        operands.extend(self.pieces().map(Operand::Inode));
        for Check::Version { at, .. } | Check::Token { at, .. } in &self.checks {
            operands.push(CheckedName(at.parent, &at.name));
        }
        Description {
            format: 7,
            senders: Writers,
            operands,
            touches_more: false,
            body_length: 0,
            grows: self.steps.iter().any(|step| matches!(step, Step::Write { .. })),
            cost: Costly,
            event: NoEvent,
        }
    }
}

impl Queued {
    /// A queued entry never counts as growth: programs have already been told that its changes have succeeded.
    fn describe(&self) -> Description<'_> {
        let mut operands = Vec::new();
        let mut body_length = 0_u64;
        let cost = match &self.step {
            QueuedStep::Grant(grant) => {
                operands.extend(grant.inodes.iter().copied().map(Granted));
                Costly
            }
            QueuedStep::Return => Costly,
            QueuedStep::Changes(changes) => {
                for change in changes {
                    let description = change.command.describe();
                    operands.extend(description.operands);
                    body_length = body_length.saturating_add(description.body_length);
                }
                // A placeholder: `State::may_take_long` evaluates the cost of each change instead.
                Cheap
            }
        };
        Description {
            format: DELEGATIONS_FORMAT,
            senders: Writers,
            operands,
            touches_more: false,
            body_length,
            grows: false,
            cost,
            event: NoEvent,
        }
    }
}

fn changed(at: &Location) -> Operand<'_> {
    Operand::Name(at.parent, &at.name)
}
