//! What to do about one container or service. Where the facts leave a doubt, the rules report and change nothing.
//!
//! A start needs the owner's wish for restarts, and evidence that the subject should run now. For a container, only a
//! record is such evidence, because the engines keep an error for ever. For a unit, the journal of this boot is too.

use crate::fs::Harm;
use serde::{Deserialize, Serialize};

/// systemd repeats the start of a unit by itself, so a unit gets only one start.
const CONTAINER_STARTS_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It runs, and sees the live mount.
    Works,
    /// The same, but not for long enough to rule out a crash loop.
    Young,
    Faulty(Fault),
    /// Its supervisor is starting or stopping it.
    Changing,
    /// Its engine has tried to start it, and may have failed for lack of the mount.
    NotStarted,
    /// A unit is down, although the last order was to start it.
    Failed,
    /// The journal may still say the same, but its owner has given up with `systemctl reset-failed`.
    Reset,
    /// It has ended, and not in the way that a stop usually does.
    Crashed,
    Stopped,
    /// Its supervisor cannot be asked, or only its supervisor knows that it runs.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It has lost a lock, changes, or open files.
    Loss(Harm),
    /// It has lost nothing, but sees a dead mount, or the local directory under the mount.
    Volume,
    /// It has such a volume although it began after the mount. A restart would meet the same.
    LastingVolume,
    /// Its volume was deleted or replaced. Only its owner knows when the path has the right files again.
    DeletedVolume,
    /// It shares a namespace, such as the network, with a container that has been restarted since.
    Namespace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// It has a restart policy, or is a unit but no job.
    Restart,
    Never,
    /// It has a restart policy, but its owner has told keelfs to leave it alone.
    Exempt,
    /// It was started with `--rm`. Whoever did that may start a successor.
    Disposable,
    /// Another supervisor, such as Swarm or the kubelet, replaces it.
    Supervised,
}

/// What is remembered from one check to the next, also across mounts and boots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    Runs,
    /// It ran when the mount failed, and has not worked since.
    Awaited,
    /// It ran when the machine went down.
    BeforeBoot,
    /// keelfs has ended it, and owes it a start.
    Ended,
    /// It has failed while the mount worked.
    Unrelated,
    /// The starts of keelfs have not helped. No later mount repeats them, because its owner may have replaced it by then.
    GivenUp,
}

#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub state: State,
    pub policy: Policy,
    /// It had a restart policy at the last check.
    pub had_policy: bool,
    pub record: Option<Record>,
    /// False with `norestart`, and for a container that is paused or exempt.
    pub may_end: bool,
    /// How often keelfs has started it since it last worked.
    pub starts: u32,
    /// The mount is new, or has just had an outage.
    pub is_settling: bool,
}

/// `keelfs status` names the subject of each action from `Report` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Nothing,
    /// If it was reported as restarting.
    KeepReport,
    Report,
    Start,
    Stop,
    Kill,
}

/// The action, and the new record.
pub fn decide(facts: Facts) -> (Action, Option<Record>) {
    use Record::{Awaited, BeforeBoot, Ended, GivenUp, Runs, Unrelated};
    let Facts { state, policy, record, starts, is_settling, .. } = facts;
    let is_awaited = matches!(record, Some(Awaited | BeforeBoot | Ended | GivenUp));
    let has_policy = policy == Policy::Restart;
    let start_at_most = |limit, next| {
        let may_start = has_policy && starts < limit && record != Some(GivenUp);
        if may_start { (Action::Start, Some(next)) } else { (Action::Report, Some(GivenUp)) }
    };
    match state {
        State::Unknown => (Action::Nothing, record.or(Some(Runs))),
        State::Works if is_awaited && is_settling => (Action::Nothing, Some(Awaited)),
        State::Young if is_awaited => (Action::KeepReport, Some(Awaited)),
        State::Works | State::Young => (Action::Nothing, Some(Runs)),
        State::Faulty(fault) => cure(fault, facts),
        State::Changing if is_awaited => (Action::Report, record),
        State::Changing => (Action::Nothing, record),

        State::Failed if is_awaited || (is_settling && record != Some(Unrelated)) => start_at_most(1, Awaited),
        State::Failed | State::Reset => (Action::Nothing, Some(Unrelated)),
        // Its owner has removed the policy to keep it down, or no boot starts it.
        _ if policy == Policy::Never && (facts.had_policy || matches!(record, Some(GivenUp | BeforeBoot))) => {
            (Action::Nothing, None)
        }
        _ if record == Some(Ended) && !has_policy => (Action::Report, record),
        _ if record == Some(Ended) => start_at_most(CONTAINER_STARTS_MAX, Ended),
        State::NotStarted if has_policy && record.is_some() => start_at_most(CONTAINER_STARTS_MAX, Awaited),
        State::NotStarted if has_policy => (Action::Report, None),
        State::NotStarted | State::Crashed if is_awaited => (Action::Report, record),
        State::NotStarted | State::Crashed | State::Stopped => (Action::Nothing, None),
    }
}

fn cure(fault: Fault, facts: Facts) -> (Action, Option<Record>) {
    let action = match (fault, facts.policy) {
        _ if !facts.may_end => Action::Report,
        (Fault::LastingVolume | Fault::DeletedVolume, _) => Action::Report,
        (Fault::Loss(_), _) => Action::Kill,
        // A supervisor could take an orderly end for a completed job.
        (_, Policy::Supervised) => Action::Kill,
        // It could not be started again, and may still do useful work.
        _ if facts.policy == Policy::Never || facts.starts >= CONTAINER_STARTS_MAX => Action::Report,
        _ => Action::Stop,
    };
    let record = match (fault, facts.policy) {
        (Fault::DeletedVolume, _) => Some(Record::Runs),
        // After a partition, the successor usually runs on another machine.
        (Fault::Loss(Harm::LostLock | Harm::LostChanges), Policy::Supervised) => None,
        (_, Policy::Supervised | Policy::Disposable) => facts.record,
        _ if facts.record == Some(Record::Ended) => facts.record,
        _ => Some(Record::Awaited),
    };
    (action, record)
}

#[cfg(test)]
mod tests {
    use super::{Action::*, Fault::*, Policy::*, Record::*, State::*, *};

    #[test]
    fn each_situation_has_its_action() {
        let new = |state, policy| Facts {
            state,
            policy,
            had_policy: false,
            record: None,
            may_end: true,
            starts: 0,
            is_settling: false,
        };
        let of = |record, state, policy| Facts { record: Some(record), ..new(state, policy) };
        let settling = |facts| Facts { is_settling: true, ..facts };
        let tried = |starts, facts| Facts { starts, ..facts };
        let updated = |facts| Facts { had_policy: true, ..facts };
        let fenced = Faulty(Loss(Harm::LostLock));
        let table = [
            ("a new user", new(Young, Never), Nothing, Some(Runs)),
            ("it has come back", of(Ended, Works, Restart), Nothing, Some(Runs)),
            ("it may yet fail", settling(of(Awaited, Works, Restart)), Nothing, Some(Awaited)),
            ("a crash loop, up", of(Ended, Young, Restart), KeepReport, Some(Awaited)),
            ("a crash loop, down", of(Awaited, Changing, Restart), Report, Some(Awaited)),
            ("its engine is down", of(Ended, Unknown, Never), Nothing, Some(Ended)),
            ("it is fenced", of(Runs, fenced, Never), Kill, Some(Awaited)),
            ("it is paused", Facts { may_end: false, ..of(Runs, fenced, Restart) }, Report, Some(Awaited)),
            ("an idle volume", new(Faulty(Volume), Restart), Stop, Some(Awaited)),
            ("an idle volume, no policy", new(Faulty(Volume), Never), Report, Some(Awaited)),
            ("an idle volume, --rm", of(Awaited, Faulty(Volume), Disposable), Stop, Some(Awaited)),
            ("an idle volume, Swarm", of(Awaited, Faulty(Volume), Supervised), Kill, Some(Awaited)),
            ("Swarm has failed over", of(Runs, fenced, Supervised), Kill, None),
            ("Swarm has not replaced it", of(Awaited, Crashed, Supervised), Report, Some(Awaited)),
            ("no restart helps", new(Faulty(LastingVolume), Restart), Report, Some(Awaited)),
            ("a deleted volume", new(Faulty(DeletedVolume), Restart), Report, Some(Runs)),
            ("its VPN has restarted", new(Faulty(Namespace), Restart), Stop, Some(Awaited)),
            ("its VPN keeps restarting", tried(3, new(Faulty(Namespace), Restart)), Report, Some(Awaited)),
            ("keelfs has stopped it", of(Ended, Stopped, Restart), Start, Some(Ended)),
            ("keelfs has killed it, no policy", of(Ended, Stopped, Never), Report, Some(Ended)),
            ("it has vanished after the kill", tried(1, of(Ended, Crashed, Supervised)), Report, Some(Ended)),
            ("its start has failed", tried(2, of(Awaited, NotStarted, Restart)), Start, Some(Awaited)),
            ("a boot has failed to start it", of(BeforeBoot, NotStarted, Restart), Start, Some(Awaited)),
            ("an error of unknown age", settling(new(NotStarted, Restart)), Report, None),
            ("its starts keep failing", tried(3, of(Ended, NotStarted, Restart)), Report, Some(GivenUp)),
            ("an earlier mount has given up", of(GivenUp, NotStarted, Restart), Report, Some(GivenUp)),
            ("its owner has given up", updated(of(Awaited, Crashed, Never)), Nothing, None),
            ("it has failed with the mount, no policy", of(Awaited, Crashed, Never), Report, Some(Awaited)),
            ("its policy was removed", updated(of(Ended, NotStarted, Never)), Nothing, None),
            ("its owner has stopped it", settling(of(Awaited, Stopped, Restart)), Nothing, None),
            ("its owner may have stopped it", of(Awaited, Crashed, Restart), Report, Some(Awaited)),
            ("it has crashed by itself", of(Runs, Crashed, Restart), Nothing, None),
            ("a stop just before a boot", of(BeforeBoot, Stopped, Restart), Nothing, None),
            ("a boot has not started it", of(BeforeBoot, Crashed, Restart), Report, Some(BeforeBoot)),
            ("a boot, exempt", of(BeforeBoot, NotStarted, Exempt), Report, Some(BeforeBoot)),
            ("a boot, no policy", of(BeforeBoot, Crashed, Never), Nothing, None),
            ("a unit has lacked the mount", settling(new(Failed, Restart)), Start, Some(Awaited)),
            ("a unit has failed again", tried(1, of(Awaited, Failed, Restart)), Report, Some(GivenUp)),
            ("a job has failed", of(Awaited, Failed, Never), Report, Some(GivenUp)),
            ("a unit has failed by itself", of(Runs, Failed, Restart), Nothing, Some(Unrelated)),
            ("a unit was reset", of(GivenUp, Reset, Restart), Nothing, Some(Unrelated)),
            ("a unit had failed before", settling(of(Unrelated, Failed, Restart)), Nothing, Some(Unrelated)),
        ];
        for (situation, facts, action, record) in table {
            assert_eq!(decide(facts), (action, record), "{situation}");
        }
    }
}
