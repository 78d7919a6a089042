//! Computes the virtual attributes when they are read. Remaining times are measured from the last applied entry,
//! because this module has no clock.

use crate::state::State;
use crate::state::expiry_setting::ExpirySetting;
use crate::state::inode::{Inode, InodeKind};
use crate::syntax::{self, Virtual};
use crate::{Details, Ino, LockHolder, LockMode, LockOwner, Refusal, SessionId};
use bytes::Bytes;
use keelfs_base::limits::XATTR_VALUE_BYTES_MAX;
use serde_json::{Value, json};

const SECOND_NS: i128 = 1_000_000_000;
const HALF_SECOND_NS: i128 = SECOND_NS / 2;
/// This leaves space for the other fields of the attribute `info`.
const LOCK_LINES_BYTES_MAX: usize = XATTR_VALUE_BYTES_MAX - 4096;

impl State {
    /// `bare_name` is the name without the prefix.
    pub(super) fn virtual_attribute(&self, ino: Ino, inode: &Inode, bare_name: &[u8]) -> Result<Bytes, Refusal> {
        let text = match Virtual::named(bare_name).ok_or(Refusal::Invalid)? {
            Virtual::Version => Some(inode.version.0.to_string()),
            Virtual::Change => Some(inode.change.0.to_string()),
            // These can only be set.
            Virtual::Cas | Virtual::Stage | Virtual::CasStaged | Virtual::Txn => None,
            Virtual::ReplaceIf => inode.replace_if().map(|version| version.0.to_string()),
            Virtual::Ttl => self.seconds_left(inode).map(|seconds| seconds.to_string()),
            Virtual::Expires => self.expires(inode).map(|seconds| seconds.to_string()),
            Virtual::DefaultTtl => {
                let word = if inode.is_temporary_folder() { inode.default_ttl_ns().suffix() } else { " own" };
                default_ttl(inode).map(|seconds| format!("{seconds}{word}"))
            }
            Virtual::Ephemeral => inode.ephemeral().map(|_| "session".to_string()),
            Virtual::Quota => self.quotas.get(&ino).map(|quota| syntax::quota_text(*quota)),
            Virtual::Owner => self.owner(ino, inode),
            Virtual::LockGen => Some(self.locks.generation(ino).to_string()),
            Virtual::Locks => Some(self.lock_lines(ino).iter().map(|line| format!("{line}\n")).collect()),
            Virtual::Info => Some(self.info(ino, inode).to_string()),
        };
        text.map(Bytes::from).ok_or(Refusal::NoSuchXattr)
    }

    pub(crate) fn details(&self, ino: Ino) -> Result<Details, Refusal> {
        let inode = self.inode(ino)?;
        let stored = self.xattrs_of(ino).map(|(name, value)| (name.clone(), value.clone()));

        let expires = self.expires_of_copy(ino, inode).map(|value| ("user.keelfs.expires", value));
        // The copy gets the exact duration in nanoseconds, and not the rounded seconds that the attribute shows.
        let ttl_suffix = inode.default_ttl_ns().suffix();
        let default_ttl =
            inode.default_ttl_ns().get().map(|ns| ("user.keelfs.default-ttl", format!("{ns}ns{ttl_suffix}")));
        let quota = self.quotas.get(&ino).map(|quota| ("user.keelfs.quota", syntax::quota_text(*quota)));
        let settable = [expires, default_ttl, quota].into_iter().flatten();
        let xattrs = stored.chain(settable.map(|(name, value)| (Bytes::from(name), Bytes::from(value)))).collect();

        // A format before 5 does not record moves, so each inode counts as moved by the last entry.
        let moved = if !self.rules().records_moves() { self.applied } else { inode.moved() };
        Ok(Details { xattrs, moved })
    }

    /// The value of `user.keelfs.expires` for a copy of the inode, in Unix seconds. `None` if the copy needs no value.
    ///
    /// The value 0 means that the copy never expires, so the value 1 stands for "already expired".
    fn expires_of_copy(&self, ino: Ino, inode: &Inode) -> Option<String> {
        // An ephemeral inode ends with its session. A copy belongs to no session, so it has expired already.
        if inode.ephemeral().is_some() {
            return Some("1".into());
        }
        if let Some(seconds) = self.expires(inode) {
            return Some(format!("{}{}", seconds.max(1), inode.rare.get().deadline.suffix()));
        }
        // A copy below a folder for temporary files would otherwise get a deadline.
        self.copy_would_be_temporary(ino, inode).then(|| "0".into())
    }

    /// Only files and directories count, because tar and rsync can set no attributes on other inodes.
    fn copy_would_be_temporary(&self, ino: Ino, inode: &Inode) -> bool {
        let can_have_xattrs = matches!(inode.kind, InodeKind::File { .. } | InodeKind::Directory { .. });
        // A snapshot does not list its folders.
        let may_have_folders = self.is_snapshot || self.has_folders();
        let is_folder = |directory| self.inodes.get(&directory).is_some_and(Inode::is_temporary_folder);
        let is_inside = |parent| self.derived.upwards(parent).any(is_folder);
        can_have_xattrs && may_have_folders && self.derived.parents(ino).any(is_inside)
    }

    /// The seconds until the deadline, rounded up. An inode can outlive its deadline, but the result is at least 1,
    /// because 0 means that there is no deadline.
    fn seconds_left(&self, inode: &Inode) -> Option<u64> {
        let left_ns = inode.deadline()?.0.saturating_sub(self.cluster.0);
        Some(syntax::seconds_rounded_up(left_ns).max(1))
    }

    /// In Unix seconds, rounded to the nearest, so that users read the value they have set.
    fn expires(&self, inode: &Inode) -> Option<i128> {
        let nanos = self.wall_time_of(inode.deadline()?);
        Some(nanos.saturating_add(HALF_SECOND_NS).div_euclid(SECOND_NS))
    }

    fn owner(&self, ino: Ino, inode: &Inode) -> Option<String> {
        let holder = self.locks.held(ino).find(|lock| lock.mode == LockMode::Exclusive).map(|lock| lock.session);
        match holder.unwrap_or(inode.creator) {
            SessionId(0) => None,
            session => Some(self.session_text(session)),
        }
    }

    fn session_text(&self, id: SessionId) -> String {
        match self.sessions.get(&id) {
            Some(session) => format!("{} session {}", session.label, id.0),
            None => format!("session {} (ended)", id.0),
        }
    }

    /// The locks on the inode, as many as fit into the value of an attribute.
    fn lock_lines(&self, ino: Ino) -> Vec<Value> {
        let held = self.locks.held(ino).map(|lock| self.lock_line(&lock, "held"));
        let waiting = self.locks.waiting(ino).map(|lock| self.lock_line(&lock, "waiting"));

        let mut lines = Vec::new();
        let mut bytes = 0_usize;
        for line in held.chain(waiting) {
            let with_newline = line.to_string().len().saturating_add(1);
            bytes = bytes.saturating_add(with_newline);
            if bytes > LOCK_LINES_BYTES_MAX {
                break;
            }
            lines.push(line);
        }
        lines
    }

    fn lock_line(&self, lock: &LockHolder, state: &str) -> Value {
        let (family, owner) = match lock.owner {
            LockOwner::Posix(owner) => ("posix", owner),
            LockOwner::Flock(owner) => ("flock", owner),
        };
        let mode = match lock.mode {
            LockMode::Shared => "shared",
            LockMode::Exclusive => "exclusive",
            LockMode::Unlock => "unlock",
        };
        let end = if lock.range.end == u64::MAX { Value::Null } else { lock.range.end.into() };
        json!({
            "state": state, "family": family, "mode": mode, "start": lock.range.start, "end": end,
            "owner": self.session_text(lock.session), "session": lock.session.0, "lock_owner": owner, "pid": lock.pid,
        })
    }

    fn info(&self, ino: Ino, inode: &Inode) -> Value {
        json!({
            "ino": ino.0,
            "version": inode.version.0,
            "change": inode.change.0,
            "replace-if": inode.replace_if().map(|version| version.0),
            "ttl": self.seconds_left(inode),
            "expires": self.expires(inode).and_then(|seconds| i64::try_from(seconds).ok()),
            "expires-inside": inode.expires_inside(),
            "default-ttl": default_ttl(inode),
            "default-ttl-inside": inode.is_temporary_folder(),
            "default-ttl-unchanged": matches!(inode.default_ttl_ns(), ExpirySetting::Unchanged(_)),
            "ephemeral": inode.ephemeral().map(|_| "session"),
            "quota": self.quotas.get(&ino).map(|quota| syntax::quota_text(*quota)),
            "owner": self.owner(ino, inode),
            "lock-gen": self.locks.generation(ino),
            "locks": self.lock_lines(ino),
        })
    }
}

/// In seconds.
fn default_ttl(inode: &Inode) -> Option<u64> {
    inode.default_ttl_ns().get().map(syntax::seconds_rounded_up)
}
