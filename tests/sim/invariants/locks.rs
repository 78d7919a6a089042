//! Locks exclude each other: while one is certainly held exclusively, nobody else certainly holds any of its bytes. A
//! later exclusive grant on the same file has a higher generation. A lock that is not released is held until its
//! session can have ended, which takes a fixed time from the session's last request. At the end of the run no lock is
//! held, except by a silent mount whose lock nobody wants.
//!
//! Source: `flock(2)`, `fcntl(2)`; for sessions and generations (fencing tokens) Burrows, "The Chubby lock service for
//! loosely-coupled distributed systems" (2006), sections 2.4 and 2.8. The clients check themselves that no lock and no
//! waiting request is lost.

use super::Check;
use crate::history::{HeldLock, History};
use crate::lockers::{FILES, file_name};
use keelfs_fs::{Answer, Ino, LockMode, LockOwner, LockRange, Name, Query, SessionId};
use keelfs_net::NodeId;
use keelfs_raft::Replica;

pub fn hold(history: &History) -> Check {
    let held_locks = history.with(|records| records.held_locks.clone());
    for (place, one) in held_locks.iter().enumerate() {
        for other in held_locks.iter().skip(place + 1).filter(|other| other.file == one.file) {
            exclude(one, other)?;
            rise(one, other)?;
            rise(other, one)?;
        }
    }
    Ok(())
}

fn exclude(one: &HeldLock, other: &HeldLock) -> Check {
    let (from, until) = (one.from_ms.max(other.from_ms), one.until_ms.min(other.until_ms));
    if from < until && conflict(one, other) {
        Err(format!("locks: both were held from {from} to {until} ms: {one:?}, {other:?}"))
    } else {
        Ok(())
    }
}

fn conflict(one: &HeldLock, other: &HeldLock) -> bool {
    let same_family = matches!(
        (one.owner, other.owner),
        (LockOwner::Posix(_), LockOwner::Posix(_)) | (LockOwner::Flock(_), LockOwner::Flock(_))
    );
    let overlap = one.range.start <= other.range.end && other.range.start <= one.range.end;
    (one.exclusive || other.exclusive) && same_family && one.owner != other.owner && overlap
}

/// The generation of a grant is that of the last exclusive grant, which may be itself.
fn rise(earlier: &HeldLock, later: &HeldLock) -> Check {
    let twice = earlier.exclusive && later.exclusive && earlier.generation == later.generation;
    let in_order = earlier.from_ms <= later.asked_ms;
    let falls =
        if later.exclusive { later.generation <= earlier.generation } else { later.generation < earlier.generation };
    if twice || in_order && falls {
        Err(format!("locks: the generation does not rise from {earlier:?} to {later:?}"))
    } else {
        Ok(())
    }
}

pub fn are_free(replicas: &[(NodeId, Replica)]) -> Check {
    replicas.iter().try_for_each(|(node, replica)| (0..FILES).try_for_each(|file| is_free(*node, replica, file)))
}

fn is_free(node: NodeId, replica: &Replica, file: u64) -> Check {
    let name = Name::new(file_name(file).as_bytes()).map_err(|e| e.to_string())?;
    let state = replica.state();
    let Ok(Answer::Attributes(found)) = state.answer(&Query::Lookup { parent: Ino::ROOT, name }) else {
        return Ok(());
    };
    for owner in [LockOwner::Flock(0), LockOwner::Posix(0)] {
        let (range, mode) = (LockRange { start: 0, end: u64::MAX }, LockMode::Exclusive);
        let anyone = Query::TestLock { ino: found.ino, session: SessionId(0), owner, range, mode };
        let is_kept_by_courtesy =
            |session| state.deserves_courtesy(session) && state.blocks(&anyone, SessionId(0)).is_some();
        if let Ok(Answer::Lock(Some(left))) = state.answer(&anyone)
            && !is_kept_by_courtesy(left.session)
        {
            return Err(format!("{} is still locked on node {node}: {left:?}", file_name(file)));
        }
    }
    Ok(())
}
