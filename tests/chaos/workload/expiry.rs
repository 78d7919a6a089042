//! Files that expire: never before their time, never seen again afterwards, and all deleted at the end.
//!
//! Some expire at a time of the wall clock. The leader reads its clock when the expiry is set, so these are not used
//! while clocks are wrong. As soon as the clocks are right again, such expiries must be exact.

use crate::client::{Clocks, Worker};
use crate::common::random::Choose;
use crate::common::xattr;
use crate::final_tree::FinalTree;
use crate::history::{Answer, Call, History, Nanos, Op, Outcome, now};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const SECOND: Nanos = 1_000_000_000;
/// The wall clock may be adjusted meanwhile, and some times are rounded to microseconds.
const CLOCK_MARGIN: Nanos = 10_000_000;

#[derive(Clone, Copy)]
enum Time {
    For(u64),
    /// At the first full second after this many seconds.
    Until(u64),
}

pub fn run(worker: &mut Worker) {
    while worker.running() {
        let file = format!("expiry/{}", worker.unique());
        let (path, seconds, coin) = (worker.own().join(&file), worker.rng.u64(1..=3), worker.rng.percent(40));
        let time = match worker.clocks() {
            Clocks::RightAgain => Time::Until(seconds),
            Clocks::Right if coin => Time::Until(seconds),
            _ => Time::For(seconds),
        };
        let made = worker.call(Call::Do { what: format!("create {file}") }, || {
            File::create_new(&path)?;
            Ok(Answer::Done)
        });
        if matches!(made, Outcome::Ok(_)) && expire(worker, &file, time) {
            watch(worker, &file, time);
        }
        worker.pause(100, 400);
    }
}

/// Set the expiry. True if it was acknowledged.
fn expire(worker: &Worker, file: &str, time: Time) -> bool {
    let path = worker.own().join(file);
    let (call, name, value) = match time {
        Time::For(ttl_s) => (Call::Expire { file: file.into(), ttl_s }, "ttl", format!("{ttl_s}s")),
        Time::Until(seconds) => {
            let (unix_s, due) = until(seconds);
            (Call::ExpireAt { file: file.into(), unix_s, due }, "expires", unix_s.to_string())
        }
    };
    let outcome = worker.call(call, || {
        match xattr::set(&path, name, &value) {
            Ok(()) => Ok(Answer::Done),
            // It had expired before.
            Err(rustix::io::Errno::NOENT | rustix::io::Errno::STALE) => Ok(Answer::Refused),
            Err(error) => Err(error.into()),
        }
    });
    outcome == Outcome::Ok(Answer::Done)
}

/// The first full second after this many seconds, by the wall clock and by the monotonic clock.
fn until(seconds: u64) -> (u64, Nanos) {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let unix_s = wall.as_secs() + seconds + 1;
    let left = Duration::from_secs(unix_s).saturating_sub(wall);
    (unix_s, now() + left.as_nanos() as Nanos)
}

/// Look for the file on all mounts until it was missing several times. Possibly renew it once.
fn watch(worker: &mut Worker, file: &str, time: Time) {
    let (mut missing, mut may_renew) = (0, worker.rng.percent(50));
    while missing < 3 && worker.running() {
        let path = worker.any().join(file);
        let looked = worker.call(Call::IsThere { file: file.into() }, || match fs::symlink_metadata(&path) {
            Ok(_) => Ok(Answer::Present),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Answer::Absent),
            Err(error) => Err(error),
        });
        missing += u64::from(looked == Outcome::Ok(Answer::Absent));
        if may_renew && missing == 0 && worker.rng.percent(15) {
            may_renew = false;
            expire(worker, file, time);
        }
        worker.pause(80, 250);
    }
}

/// The longest time for which a file was seen after it was due.
pub fn latest(history: &History) -> Duration {
    let mut due: BTreeMap<&str, Nanos> = BTreeMap::new();
    let mut latest = 0;
    for op in history.of("expiry") {
        let has_effect = !op.failed() && op.answer() != Some(&Answer::Refused);
        match (&op.call, op.answer()) {
            // A renewal with an unknown outcome may have delayed the expiry.
            (Call::Expire { file, ttl_s }, _) if has_effect => {
                due.insert(file, op.end.map_or(Nanos::MAX, |end| end + ttl_s * SECOND));
            }
            (Call::ExpireAt { file, due: at, .. }, _) if has_effect => {
                due.insert(file, op.end.map_or(Nanos::MAX, |end| end.max(*at)));
            }
            (Call::IsThere { file }, Some(Answer::Present)) => {
                latest = latest.max(op.begin.saturating_sub(due.get(file.as_str()).copied().unwrap_or(Nanos::MAX)));
            }
            _ => {}
        }
    }
    Duration::from_nanos(latest)
}

/// The number of files that were set to expire at a time of the wall clock.
pub fn by_clock(history: &History) -> usize {
    let given = |op: &&Op| matches!(op.call, Call::ExpireAt { .. }) && op.answer() == Some(&Answer::Done);
    history.of("expiry").filter(given).count()
}

pub fn check(history: &History, final_tree: &FinalTree) -> Vec<String> {
    let mut files: BTreeMap<&str, Vec<&Op>> = BTreeMap::new();
    for op in history.of("expiry") {
        if let Call::Expire { file, .. } | Call::ExpireAt { file, .. } | Call::IsThere { file } = &op.call {
            files.entry(file).or_default().push(op);
        }
    }
    files
        .iter()
        .filter_map(|(file, ops)| check_one(file, ops, final_tree).map(|what| format!("{file} {what}")))
        .collect()
}

fn check_one(file: &str, ops: &[&Op], final_tree: &FinalTree) -> Option<String> {
    // All renewals of a file use the same kind of time, so one with an unknown outcome can only have delayed the
    // expiry.
    let mut earliest: Nanos = 0;
    let mut missing: Option<&Op> = None;
    for op in ops {
        match (&op.call, op.answer()) {
            (Call::Expire { .. } | Call::ExpireAt { .. }, Some(Answer::Done)) => {
                earliest = earliest.max(not_before(op));
                if let Some(missing) = missing {
                    return Some(format!("was renewed by {op:?} after {missing:?}"));
                }
            }
            (_, Some(Answer::Absent | Answer::Refused)) => {
                if op.ended() < earliest {
                    return Some(format!("expired {} ns too early: {op:?}", earliest - op.ended()));
                }
                missing = Some(op);
            }
            (Call::IsThere { .. }, Some(Answer::Present)) => {
                if let Some(missing) = missing {
                    return Some(format!("was seen by {op:?} after {missing:?}"));
                }
            }
            _ => {}
        }
    }
    let is_timed = ops.iter().any(|op| not_before(op) > 0 && op.answer() == Some(&Answer::Done));
    (is_timed && final_tree.has(file)).then(|| "still exists at the end".to_owned())
}

/// The earliest expiry that this call allows; 0 if it sets none.
fn not_before(op: &Op) -> Nanos {
    match &op.call {
        Call::Expire { ttl_s, .. } => op.begin + ttl_s * SECOND,
        Call::ExpireAt { due, .. } => due.saturating_sub(CLOCK_MARGIN),
        _ => 0,
    }
}
