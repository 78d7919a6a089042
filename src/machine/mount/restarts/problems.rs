//! Reports the containers and services that do not work, in the log and for `keelfs status`.
//!
//! A dead mount or a lost lock can break a *subject*: a container or service that uses the mount. So every few seconds,
//! the mount [*checks*](super) all subjects, and plans an action for each. A subject that must be started, stopped or
//! killed is reported too, because only a later check can show that the action has helped.

use super::memory::{Problem, Restarts};
use super::rules::{Action, SubjectState};
use super::subject::Subject;
use std::collections::BTreeSet;

impl Restarts<'_> {
    /// Logs the new problems, and hands all to the mount, which tells the cluster. `failure`: why the check has missed
    /// some subjects.
    pub(super) fn report(&mut self, plan: &[(Subject, Action)], failure: Option<String>) {
        let mut problems = BTreeSet::new();
        for (subject, action) in plan {
            match action {
                Action::Nothing => {}
                // The subject runs, but has only just started. In a crash loop, it runs briefly between its restarts.
                // So if the previous check has reported that the subject is being restarted, that report stays.
                Action::KeepReport => {
                    let known = self.problems.iter().filter(|known| known.restarting.as_ref() == Some(&subject.key));
                    problems.extend(known.cloned());
                }
                Action::Report | Action::Start | Action::Stop | Action::Kill => {
                    // `Changing`: its engine or systemd is starting or stopping the subject. Note the subject's key, so
                    // that `KeepReport` can find this problem in the next check.
                    let restarting = (subject.state == SubjectState::Changing).then(|| subject.key.clone());
                    problems.insert(Problem { restarting, text: subject.problem(*action) });
                }
            }
        }
        if let Some(why) = failure {
            let text = format!("some containers or services cannot be checked; {why}");
            problems.insert(Problem { restarting: None, text });
        }

        for Problem { text: problem, .. } in problems.difference(&self.problems) {
            tracing::warn!("{problem}");
        }
        self.problems = problems;
        let texts = self.problems.iter().map(|problem| problem.text.clone());
        self.mount.update_findings(|findings| findings.problems = texts.collect());
    }
}
