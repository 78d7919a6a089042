//! Which clients change what, and which mounts still use deleted files. Both reports are for people, and no command
//! depends on them.
//!
//! The state counts no changes. Instead, a node reads the latest requests from its log, and [`State::activity`] sums
//! them up.

use crate::interface::description::Operand;
use crate::state::State;
use crate::{
    Activity, ClientActivity, ClientKind, Command, DeletedFilesFilter, Ino, Load, OUTAGES_FORMAT, PathActivity, Queued,
    QueuedStep, Request, SessionId,
};
use bytes::Bytes;
use keelfs_base::limits::{ACTIVE_CLIENTS_MAX, ACTIVE_PATHS_MAX, ORPHANS_EXAMINED_MAX};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// When loads are ranked, each change counts as so many further bytes.
const CHANGE_BYTES: u64 = 4096;
/// Mounts before 0.7.0 do not register, and are recognized only by this part of their session's label.
const MOUNT_LABEL: &str = ", mount ";
const NO_SESSION: SessionId = SessionId(0);
/// No inode has this number, so it has no path.
const NO_INODE: Ino = Ino(0);

impl State {
    /// Sum up requests that were made within `ns` nanoseconds.
    pub fn activity(&self, requests: &[Request], ns: u64) -> Activity {
        // Mounts are listed even if they have changed nothing.
        let mut by_session: BTreeMap<SessionId, Load> = self.mounts().map(|id| (id, Load::default())).collect();
        let mut by_path = BTreeMap::<(SessionId, Option<Bytes>), Load>::new();
        for ((session, ino), load) in loads_by_inode(requests) {
            let path = self.path_to(ino).map(|path| if path.is_empty() { "/".into() } else { path.into() });
            by_session.entry(session).or_default().add(load);
            by_path.entry((session, path)).or_default().add(load);
        }

        let clients =
            busiest(by_session, ACTIVE_CLIENTS_MAX).map(|(session, load)| self.client_activity(session, load));
        let paths =
            busiest(by_path, ACTIVE_PATHS_MAX).map(|((session, path), load)| PathActivity { path, session, load });
        Activity { ns, clients: clients.collect(), paths: paths.collect() }
    }

    fn client_activity(&self, session: SessionId, load: Load) -> ClientActivity {
        let label = self.session_label(session).unwrap_or_default().into();
        ClientActivity { session, label, kind: self.kind_of_client(session), load }
    }

    /// The labels of the mounts that are still keepers of an orphan which the filter selects.
    pub fn users_of_deleted(&self, filter: &DeletedFilesFilter) -> Vec<String> {
        let is_user = |session: &SessionId| {
            let mut orphans = self.holds_of(*session).take(ORPHANS_EXAMINED_MAX);
            orphans.any(|orphan| self.is_selected(orphan, filter))
        };
        let users = self.mounts().filter(is_user).take(ACTIVE_CLIENTS_MAX);
        users.filter_map(|session| self.session_label(session).map(String::from)).collect()
    }

    fn is_selected(&self, orphan: Ino, filter: &DeletedFilesFilter) -> bool {
        // The orphan, the deleted directories above it, and the first directory that still exists. For example, after
        // `rm -r /srv/app`, the chain of `/srv/app/log` is `log`, `app`, `srv`.
        let chain: Vec<Ino> = [orphan].into_iter().chain(self.last_parents.above(orphan)).collect();
        // If the chain has only the orphan, its last place is unknown.
        let [.., topmost_deleted, existing] = chain[..] else { return false };

        let is_below_deleted_directory = topmost_deleted != orphan;
        let topmost_is_directory = is_below_deleted_directory || self.directory(orphan).is_ok();
        if topmost_is_directory && filter.directories_in == Some(existing) {
            return true;
        }

        let mut at_and_above = chain.into_iter().chain(self.derived.upwards(existing));
        at_and_above.any(|ino| filter.within.contains(&ino))
    }

    fn mounts(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.sessions.iter().map(|(id, _)| *id).filter(|id| self.kind_of_client(*id) != ClientKind::Other)
    }

    fn kind_of_client(&self, session: SessionId) -> ClientKind {
        if let Some(profile) = self.outages.mounts.get(&session) {
            return ClientKind::Mount(profile.clone());
        }
        let has_mount_label = self.sessions.get(&session).is_some_and(|found| found.label.contains(MOUNT_LABEL));
        if !has_mount_label {
            ClientKind::Other
        } else if self.format >= OUTAGES_FORMAT {
            ClientKind::OldMount
        } else {
            ClientKind::UnknownMount
        }
    }
}

impl Load {
    fn add(&mut self, more: Load) {
        self.changes = self.changes.saturating_add(more.changes);
        self.bytes = self.bytes.saturating_add(more.bytes);
    }
}

fn loads_by_inode(requests: &[Request]) -> BTreeMap<(SessionId, Ino), Load> {
    let mut loads = BTreeMap::<(SessionId, Ino), Load>::new();
    for request in requests.iter().filter(|request| request.session != NO_SESSION) {
        for command in commands_in(&request.command) {
            if let Some(ino) = subject(command) {
                let load = Load { changes: 1, bytes: command.body_length() };
                loads.entry((request.session, ino)).or_default().add(load);
            }
        }
    }
    loads
}

fn commands_in(command: &Command) -> Vec<&Command> {
    match command {
        Command::Queued(Queued { step: QueuedStep::Changes(changes), .. }) => {
            changes.iter().map(|change| &change.command).collect()
        }
        _ => vec![command],
    }
}

/// The file that a command changes or locks, or the directory whose entries it changes. `None` if it changes no file.
fn subject(command: &Command) -> Option<Ino> {
    // A piece has no file yet, so it counts as a file without a path.
    if matches!(command, Command::Stage { .. }) {
        return Some(NO_INODE);
    }
    // The last operand is the destination of a rename or a copy. `Read` is the operand of the commands on locks.
    command.describe().operands.into_iter().rev().find_map(|operand| match operand {
        Operand::Inode(ino)
        | Operand::Name(ino, _)
        | Operand::WithDirectories(ino)
        | Operand::Tree(ino)
        | Operand::Read(ino) => Some(ino),
        Operand::CheckedName(..) | Operand::Released(_) | Operand::Mentioned(_) | Operand::Granted(_) => None,
    })
}

fn busiest<K>(loads: BTreeMap<K, Load>, count: usize) -> impl Iterator<Item = (K, Load)> {
    let mut loads: Vec<_> = loads.into_iter().collect();
    loads.sort_by_key(|(_, load)| Reverse(load.changes.saturating_mul(CHANGE_BYTES).saturating_add(load.bytes)));
    loads.into_iter().take(count)
}
