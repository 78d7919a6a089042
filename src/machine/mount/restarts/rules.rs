//! Decides what to do about one subject. [`decide`] is a pure function of the [`Facts`]. The *live* mount is the one
//! that makes the check. A *former* mount at its path may have died.
//!
//! Wherever the facts leave a doubt, the rules report and change nothing. keelfs starts a subject only if its policy is
//! [`Policy::Restart`], and there is evidence that it should run now. For a container, only a history is such evidence.
//! A failed start is no evidence, because the engines keep its error for ever. For a unit, a failed start is evidence
//! too, because only the journal of this boot is searched for it.

use keelfs_fs::Harm;
use serde::{Deserialize, Serialize};

/// How often keelfs starts a container that keeps failing.
const CONTAINER_STARTS_MAX: u32 = 3;
/// systemd repeats the start of a unit by itself, so keelfs starts a unit only once.
const UNIT_STARTS_MAX: u32 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectState {
    /// The subject runs, and sees the live mount.
    Works,
    /// The subject runs and sees the live mount, but has not run for long enough to rule out a crash loop.
    Young,
    /// The subject runs, but cannot work properly.
    Faulty(Fault),
    /// Its *supervisor*, such as the engine or systemd, is starting or stopping the subject.
    Changing,
    /// The engine has tried to start a container, and may have failed for lack of the mount.
    NotStarted,
    /// A unit is down, although the last order was to start it.
    Failed,
    /// A unit had failed, but its owner has given up with `systemctl reset-failed`. The journal may still show a start.
    Reset,
    /// The subject has ended, and not in the way that a stop usually ends it.
    Crashed,
    /// The subject has ended as after an orderly stop.
    Stopped,
    /// The supervisor cannot be asked, or only the supervisor knows that the subject runs.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The subject has lost a lock, changes, or open files.
    Loss(Harm),
    /// The subject has lost nothing, but sees a dead mount, or the local directory under the mount.
    Volume,
    /// Like `Volume`, but the subject started when the live mount was there already. So a restart would not help.
    LastingVolume,
    /// A volume was deleted or replaced. Only the owner knows when the path has the right files again.
    DeletedVolume,
    /// The subject shares a namespace, such as the network, with a container that has been restarted since.
    Namespace,
}

/// Who starts a subject again after it has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// keelfs may start it: it is a container with a restart policy, or a unit that is not a job.
    Restart,
    /// Nobody: it is a container without a restart policy, or a job.
    Never,
    /// The container has a restart policy, but its owner has told keelfs to leave it alone.
    Exempt,
    /// The container was started with `--rm`. Whoever did that may start a successor.
    Disposable,
    /// Another supervisor, such as Swarm or the kubelet, replaces the container.
    Supervised,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum History {
    /// The subject ran at the last check.
    Runs,
    /// The subject is expected to come back: it ran when the mount failed, and has not worked since.
    Awaited,
    /// The subject ran when the machine went down.
    BeforeBoot,
    /// keelfs has ended the subject, and must start it again. [`decide`] only keeps this history; its caller sets it.
    Ended,
    /// The subject has failed while the mount worked.
    Unrelated,
    /// The starts by keelfs have not helped. No later mount repeats them, because the owner may have replaced the
    /// subject by then.
    GivenUp,
}

#[derive(Clone, Copy, Debug)]
pub struct Facts {
    pub state: SubjectState,
    pub policy: Policy,
    /// The subject had a restart policy at the last check.
    pub had_policy: bool,
    pub history: Option<History>,
    pub may_end: bool,
    /// How often keelfs has started the subject since it last worked.
    pub starts: u32,
    pub is_settling: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Nothing,
    /// If the last check has reported that the subject's supervisor is restarting it, repeat that report: a subject in
    /// a crash loop runs briefly between its restarts.
    KeepReport,
    /// Have `keelfs status` name the subject. `Start`, `Stop` and `Kill` do that too.
    Report,
    Start,
    Stop,
    Kill,
}

impl Action {
    pub fn ends(self) -> bool {
        matches!(self, Action::Stop | Action::Kill)
    }

    pub fn starts_or_ends(self) -> bool {
        self == Action::Start || self.ends()
    }
}

/// With the history `None`, the subject is forgotten.
pub fn decide(facts: Facts) -> (Action, Option<History>) {
    use History::{Awaited, BeforeBoot, Ended, GivenUp, Runs, Unrelated};
    let Facts { state, policy, history, starts, is_settling, .. } = facts;
    let has_yet_to_recover = matches!(history, Some(Awaited | BeforeBoot | Ended | GivenUp));
    let has_policy = policy == Policy::Restart;
    let is_meant_to_stay_down =
        policy == Policy::Never && (facts.had_policy || matches!(history, Some(GivenUp | BeforeBoot)));
    let start_at_most = |limit, next_history| {
        let may_start = has_policy && starts < limit && history != Some(GivenUp);
        if may_start { (Action::Start, Some(next_history)) } else { (Action::Report, Some(GivenUp)) }
    };

    match state {
        // A subject has not recovered while it is young, nor while the mount is settling, because the failure of the
        // mount may still bring it down.
        SubjectState::Unknown => (Action::Nothing, history.or(Some(Runs))),
        SubjectState::Works if has_yet_to_recover && is_settling => (Action::Nothing, Some(Awaited)),
        SubjectState::Young if has_yet_to_recover => (Action::KeepReport, Some(Awaited)),
        SubjectState::Works | SubjectState::Young => (Action::Nothing, Some(Runs)),
        SubjectState::Faulty(fault) => decide_on_fault(fault, facts),
        SubjectState::Changing if has_yet_to_recover => (Action::Report, history),
        SubjectState::Changing => (Action::Nothing, history),

        // A failed unit is started only if the mount may be the cause.
        SubjectState::Failed if has_yet_to_recover || (is_settling && history != Some(Unrelated)) => {
            start_at_most(UNIT_STARTS_MAX, Awaited)
        }
        SubjectState::Failed | SubjectState::Reset => (Action::Nothing, Some(Unrelated)),

        // A subject that is down in another way is started only if keelfs has ended it, or if a start has failed for
        // lack of the mount.
        _ if is_meant_to_stay_down => (Action::Nothing, None),
        _ if history == Some(Ended) && !has_policy => (Action::Report, history),
        _ if history == Some(Ended) => start_at_most(CONTAINER_STARTS_MAX, Ended),
        SubjectState::NotStarted if has_policy && history.is_some() => start_at_most(CONTAINER_STARTS_MAX, Awaited),
        // Without a history, the failed start may be months old.
        SubjectState::NotStarted if has_policy => (Action::Report, None),
        SubjectState::NotStarted | SubjectState::Crashed if has_yet_to_recover => (Action::Report, history),
        SubjectState::NotStarted | SubjectState::Crashed | SubjectState::Stopped => (Action::Nothing, None),
    }
}

fn decide_on_fault(fault: Fault, facts: Facts) -> (Action, Option<History>) {
    let action = match (fault, facts.policy) {
        _ if !facts.may_end => Action::Report,
        (Fault::LastingVolume | Fault::DeletedVolume, _) => Action::Report,
        (Fault::Loss(_), _) => Action::Kill,
        // After an orderly stop, the supervisor could take the work for completed, and create no successor.
        (_, Policy::Supervised) => Action::Kill,
        // After a stop, the subject would not be started again. It may still do useful work, so it keeps running.
        _ if facts.policy == Policy::Never || facts.starts >= CONTAINER_STARTS_MAX => Action::Report,
        _ => Action::Stop,
    };
    let history = match (fault, facts.policy) {
        // A deleted volume is no failure of the mount, so the subject is not awaited.
        (Fault::DeletedVolume, _) => Some(History::Runs),
        // A lost lock or lost changes suggest that a partition has cut this machine off. The supervisor then usually
        // starts the successor on another machine, so this mount awaits none.
        (Fault::Loss(Harm::LostLock | Harm::LostChanges), Policy::Supervised) => None,
        // keelfs never starts these containers itself, and its own stop or kill is no reason to await a successor.
        (_, Policy::Supervised | Policy::Disposable) => facts.history,
        _ if facts.history == Some(History::Ended) => facts.history,
        _ => Some(History::Awaited),
    };
    (action, history)
}

#[cfg(test)]
mod tests {
    use super::{Action::*, Fault::*, History::*, Policy::*, SubjectState::*, *};

    #[test]
    fn each_situation_has_its_action() {
        let new = |state, policy| Facts {
            state,
            policy,
            had_policy: false,
            history: None,
            may_end: true,
            starts: 0,
            is_settling: false,
        };
        let of = |history, state, policy| Facts { history: Some(history), ..new(state, policy) };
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
        for (situation, facts, action, history) in table {
            assert_eq!(decide(facts), (action, history), "{situation}");
        }
    }
}
