//! All that is known of a command without executing it. No field has a default, so that a new command compiles only when
//! it has answered every question. Those of write-behind are in `queueing.rs`.

use super::command::{AllocateMode, Command, LockMode, NodeCommand, Queued, QueuedStep, RenameMode, RestoreStep};
use super::delegation::{Blocked, COURTESY_FORMAT, Cause, DELEGATIONS_FORMAT};
use super::outage::OUTAGES_FORMAT;
use super::rewrite::REWRITES_FORMAT;
use super::snapshot::{SNAPSHOTS_FORMAT, SnapshotCommand};
use super::transaction::{Check, Step, Transaction};
use super::types::{FORMAT_MIN, Ino, Location, Name, WITNESSES_FORMAT};
use Operand::{CheckedName, Granted, Mentioned, Read, Released, Tree, WithDirectories};

pub(crate) struct Description<'a> {
    /// The oldest format of the state that has the command.
    pub format: u32,
    pub senders: Senders,
    /// These decide which cached answers it outdates, and which delegations it recalls.
    pub operands: Vec<Operand<'a>>,
    /// What it touches depends on the state.
    pub touches_more: bool,
    /// The bytes of data that travel beside it.
    pub body_length: u64,
    /// It can add data, inodes or attributes, so it is refused while the disks are full.
    pub grows: bool,
    pub effort: Effort<'a>,
    pub event: Follows,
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
        match self {
            Command::OpenSession { .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Readers,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::KeepAlive { closed } => Description {
                format: FORMAT_MIN,
                senders: Senders::Readers,
                operands: closed.iter().copied().map(Released).collect(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: if closed.is_empty() { Effort::Nothing } else { Effort::Anything },
                event: Follows::Nothing,
            },
            Command::CloseSession => Description {
                format: FORMAT_MIN,
                senders: Senders::Readers,
                operands: Vec::new(),
                touches_more: true,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::EndSession { .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Nodes,
                operands: Vec::new(),
                touches_more: true,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::Expire { ino, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Nodes,
                operands: vec![WithDirectories(*ino)],
                touches_more: true,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::Tick | Command::Node(_) => Description {
                format: match self {
                    Command::Node(NodeCommand::AllocateWitness | NodeCommand::Cover(_)) => WITNESSES_FORMAT,
                    _ => FORMAT_MIN,
                },
                senders: Senders::Nodes,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Make { parent, name, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Name(*parent, name)],
                touches_more: false,
                body_length: 0,
                grows: true,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Link { ino, parent, name } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Name(*parent, name), Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: true,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            // A file that loses its last name becomes an orphan, and keeps its extents for now.
            Command::Unlink { parent, name, .. } | Command::RemoveDirectory { parent, name, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Name(*parent, name)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Rename { from, to, mode, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![changed(from), changed(to)],
                touches_more: false,
                body_length: 0,
                grows: *mode == RenameMode::Whiteout,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Write { ino, offset, length } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: u64::from(*length),
                grows: *length > 0,
                effort: Effort::Extents(*ino, *offset, u64::from(*length)),
                event: Follows::Nothing,
            },
            Command::Append { ino, length } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: u64::from(*length),
                grows: *length > 0,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Replace { ino, length, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: u64::from(*length),
                grows: *length > 0,
                effort: Effort::Extents(*ino, 0, u64::MAX),
                event: Follows::Close,
            },
            Command::Put { parent, name, length, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Name(*parent, name)],
                touches_more: false,
                body_length: u64::from(*length),
                grows: true,
                effort: Effort::ExtentsAt(*parent, name),
                event: Follows::Close,
            },
            Command::Allocate { ino, mode, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: !matches!(mode, AllocateMode::PunchHole | AllocateMode::Collapse),
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::CopyRange { from, to, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*from), Operand::Inode(*to)],
                touches_more: false,
                body_length: 0,
                grows: true,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::SetAttributes { ino, changes } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: changes.size.map_or(Effort::Nothing, |size| Effort::Extents(*ino, size, u64::MAX)),
                event: Follows::Nothing,
            },
            Command::SetXattr { ino, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: true,
                effort: Effort::Nothing,
                event: Follows::Attributes(*ino),
            },
            Command::SetAcl { ino, acl, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: acl.is_some(),
                effort: Effort::Nothing,
                event: Follows::Attributes(*ino),
            },
            Command::RemoveXattr { ino, .. }
            | Command::SetReplaceIf { ino, .. }
            | Command::SetExpiry { ino, .. }
            | Command::SetDefaultTtl { ino, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Attributes(*ino),
            },
            Command::SetEphemeral { ino, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Writers,
                operands: vec![WithDirectories(*ino)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Attributes(*ino),
            },
            Command::Lock { ino, mode, .. } => Description {
                format: FORMAT_MIN,
                senders: if *mode == LockMode::Exclusive { Senders::Writers } else { Senders::Readers },
                operands: vec![Read(*ino)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Locks(*ino),
                event: Follows::Nothing,
            },
            Command::CancelLock { ino, .. } | Command::ReleaseOwner { ino, .. } => Description {
                format: FORMAT_MIN,
                senders: Senders::Readers,
                operands: vec![Read(*ino)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Locks(*ino),
                event: Follows::Nothing,
            },
            Command::MakeNameless { parent, .. } => Description {
                format: 3,
                senders: Senders::Writers,
                operands: vec![Read(*parent)],
                touches_more: false,
                body_length: 0,
                grows: true,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::LinkNameless { ino, parent, name } => Description {
                format: 3,
                senders: Senders::Writers,
                operands: vec![Operand::Name(*parent, name), Operand::Inode(*ino)],
                touches_more: false,
                body_length: 0,
                grows: true,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::SetQuota { ino, .. } => Description {
                format: 5,
                senders: Senders::Writers,
                operands: vec![Tree(*ino)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Attributes(*ino),
            },
            Command::ExchangeEntries { directory, .. } => Description {
                format: 5,
                senders: Senders::Writers,
                operands: vec![Tree(*directory)],
                touches_more: true,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::Overwrite { ino, offset, length } => Description {
                format: 6,
                senders: Senders::Writers,
                operands: vec![Operand::Inode(*ino)],
                touches_more: false,
                body_length: u64::from(*length),
                grows: *length > 0,
                effort: Effort::Extents(*ino, *offset, u64::from(*length)),
                event: Follows::Nothing,
            },
            Command::Restore(step) => step.describe(),
            Command::SetLifetime { .. } => Description {
                format: 7,
                senders: Senders::Readers,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Closed { inodes } => Description {
                format: 7,
                senders: Senders::Writers,
                operands: inodes.iter().copied().map(Mentioned).collect(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Items(inodes.len()),
                event: Follows::Nothing,
            },
            Command::Stage { length } => Description {
                format: 7,
                senders: Senders::Writers,
                operands: Vec::new(),
                touches_more: false,
                body_length: u64::from(*length),
                grows: *length > 0,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Transaction(transaction) => transaction.describe(),
            Command::PutFile { parent, source, name, .. } => Description {
                format: 8,
                senders: Senders::Writers,
                operands: vec![Operand::Name(*parent, &source.0), Operand::Name(*parent, name)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Close,
            },
            Command::Barrier => Description {
                format: 8,
                senders: Senders::Writers,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Queued(queued) => queued.describe(),
            Command::ReportLoss { .. } => Description {
                format: COURTESY_FORMAT,
                senders: Senders::Writers,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::RegisterMount(_) | Command::ReportPrograms { .. } => Description {
                format: OUTAGES_FORMAT,
                senders: Senders::Readers,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            Command::Recall(Blocked { cause, .. }) => Description {
                format: if *cause == Cause::Shutdown { COURTESY_FORMAT } else { DELEGATIONS_FORMAT },
                senders: Senders::Nodes,
                operands: Vec::new(),
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Nothing,
                event: Follows::Nothing,
            },
            // Without an operand, it recalls no delegation and outdates no answer. It may be what frees a full disk.
            Command::Rewrite(rewrite) => Description {
                format: REWRITES_FORMAT,
                senders: Senders::Nodes,
                operands: Vec::new(),
                touches_more: false,
                body_length: u64::from(rewrite.length()),
                grows: false,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
            Command::Snapshot(command) => Description {
                format: SNAPSHOTS_FORMAT,
                senders: match command {
                    SnapshotCommand::RunSchedule { .. } | SnapshotCommand::GiveUp { .. } => Senders::Nodes,
                    _ => Senders::Writers,
                },
                operands: vec![Operand::Inode(Ino::SNAPSHOTS)],
                touches_more: false,
                body_length: 0,
                grows: false,
                effort: Effort::Anything,
                event: Follows::Nothing,
            },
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
            RestoreStep::Make { .. }
            | RestoreStep::Write { .. }
            | RestoreStep::Link { .. }
            | RestoreStep::Rename { .. }
            | RestoreStep::Exchange { .. } => 6,
        }
    }

    fn describe(&self) -> Description<'_> {
        use Operand::{Inode, Name};
        let (operands, length, grows) = match self {
            RestoreStep::Make { parent, name, length, .. } => (vec![Name(*parent, name)], *length, true),
            RestoreStep::Write { ino, length, .. } => (vec![Inode(*ino)], *length, true),
            RestoreStep::Link { ino, parent, name } => (vec![Name(*parent, name), Inode(*ino)], 0, true),
            RestoreStep::Copy { from, to, .. } => (vec![Read(*from), Inode(*to)], 0, true),
            RestoreStep::Rename { directory, name, to, .. } | RestoreStep::Replace { directory, name, to, .. } => {
                (vec![Name(*directory, name), Name(*directory, to)], 0, false)
            }
            RestoreStep::Exchange { directory, .. } | RestoreStep::Merge { directory, .. } => {
                (vec![Tree(*directory)], 0, false)
            }
        };
        let touches_more = operands.iter().any(|operand| matches!(operand, Tree(_)));
        Description {
            format: self.format(),
            senders: Senders::Writers,
            operands,
            touches_more,
            body_length: u64::from(length),
            grows,
            effort: Effort::Anything,
            event: Follows::Nothing,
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
            senders: Senders::Writers,
            operands,
            touches_more: false,
            body_length: 0,
            grows: self.steps.iter().any(|step| matches!(step, Step::Write { .. })),
            effort: Effort::Anything,
            event: Follows::Nothing,
        }
    }
}

impl Queued {
    /// It never counts as growing: programs have been told that its changes are made.
    fn describe(&self) -> Description<'_> {
        let mut operands = Vec::new();
        let mut body_length = 0_u64;
        let mut effort = Effort::Anything;
        match &self.step {
            QueuedStep::Grant(grant) => operands.extend(grant.inodes.iter().copied().map(Granted)),
            QueuedStep::Return => {}
            QueuedStep::Changes(changes) => {
                effort = Effort::Nothing;
                for change in changes {
                    let description = change.command.describe();
                    operands.extend(description.operands);
                    body_length = body_length.saturating_add(description.body_length);
                }
            }
        }
        Description {
            format: DELEGATIONS_FORMAT,
            senders: Senders::Writers,
            operands,
            touches_more: false,
            body_length,
            grows: false,
            effort,
            event: Follows::Nothing,
        }
    }
}

fn changed(at: &Location) -> Operand<'_> {
    Operand::Name(at.parent, &at.name)
}
