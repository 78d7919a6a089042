//! Reports the subjects that do not work, in the log and for `keelfs status`.

use super::memory::{Problem, Restarts};
use super::rules::{Action, SubjectState};
use super::subject::Subject;
use std::collections::BTreeSet;

impl Restarts<'_> {
    /// `failure`: why the check has missed some subjects.
    pub(super) fn report(&mut self, plan: &[(Subject, Action)], failure: Option<String>) {
        let mut problems = BTreeSet::new();
        for (subject, action) in plan {
            match action {
                Action::Nothing => {}
                Action::KeepReport => {
                    let known = self.problems.iter().filter(|known| known.restarting.as_ref() == Some(&subject.key));
                    problems.extend(known.cloned());
                }
                Action::Report | Action::Start | Action::Stop | Action::Kill => {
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
