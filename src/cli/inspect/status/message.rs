//! The text of `keelfs status --check`.
//!
//! A phone shows only the beginning of a message, and Nagios only its first line. So the verdict and one problem come
//! first, and the summary last:
//!
//! ```text
//! needs attention; node 3 (keel3): connection refused; start its machine, or run `keelfs doctor` there
//! no node is spare; stop no further node until the others are ready
//! needs attention; the next failure of a node stops the cluster; 91G free; format 17
//! ```

use keelfs_base::text::printable;
use keelfs_monitor::health::ClusterHealth;

/// The push service ntfy turns a message of more than 4,096 bytes into an attachment, and the script that forwards the
/// message may add an error to it.
pub const NEWS_BYTES_MAX: usize = 3500;
/// In a message of `--news`, the summary and the description of each problem are cut to this length, because they may
/// list many names.
const PART_BYTES_MAX: usize = 700;
/// Advice is never cut, because half a command may mean something else. Longer advice is replaced by [`SEE_STATUS`].
const ADVICE_BYTES_MAX: usize = 2 * PART_BYTES_MAX;
const SEE_STATUS: &str = "see `keelfs status`";

pub struct ProblemText {
    /// What is wrong, with the name of the problem's node.
    pub what: String,
    pub advice: String,
}

impl ProblemText {
    pub fn line(&self) -> String {
        escaped(&format!("{}; {}", self.what, self.advice))
    }

    fn short_line(&self) -> String {
        let advice = escaped(&self.advice);
        let advice = if advice.len() <= ADVICE_BYTES_MAX { &advice } else { SEE_STATUS };
        format!("{}; {advice}", cut(escaped(&self.what)))
    }
}

pub fn complete(state: ClusterHealth, summary: &str, problems: &[&ProblemText]) -> String {
    let lines = problems.iter().map(|problem| problem.line()).collect();
    compose(state, escaped(summary), lines)
}

/// The message in at most [`NEWS_BYTES_MAX`] bytes, with as many of the first problems as fit.
pub fn short(state: ClusterHealth, summary: &str, problems: &[&ProblemText]) -> String {
    // Space for the verdict, and for the line that counts the problems that do not fit.
    const FRAME_BYTES: usize = 100;
    let summary = cut(escaped(summary));
    let mut bytes = FRAME_BYTES + summary.len();
    let mut lines = Vec::new();
    for problem in problems {
        let line = problem.short_line();
        bytes += line.len() + 1;
        if bytes > NEWS_BYTES_MAX {
            lines.push(format!("{} more: {SEE_STATUS}", problems.len() - lines.len()));
            break;
        }
        lines.push(line);
    }
    compose(state, summary, lines)
}

/// The problems of a healthy cluster are only notices, so there the summary comes first.
fn compose(state: ClusterHealth, summary: String, lines: Vec<String>) -> String {
    let problems = lines.join("\n");
    match state {
        _ if lines.is_empty() => summary,
        ClusterHealth::Healthy => format!("{summary}\n{problems}"),
        ClusterHealth::Attention | ClusterHealth::Unavailable => format!("{}; {problems}\n{summary}", state.verdict()),
    }
}

/// Nagios takes what follows a `|` for performance data, and the names of files and machines may contain one.
fn escaped(text: &str) -> String {
    printable(text.as_bytes()).replace('|', r"\x7c")
}

fn cut(mut text: String) -> String {
    if text.len() > PART_BYTES_MAX {
        text.truncate(text.floor_char_boundary(PART_BYTES_MAX));
        text.push('…');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(what: &str, advice: &str) -> ProblemText {
        ProblemText { what: what.into(), advice: advice.into() }
    }

    #[test]
    fn a_message_begins_with_the_verdict_and_a_problem_and_names_stay_text() {
        let items = [&item("/a|b\n is lost", "restore it"), &item("no spare", "wait")];
        assert_eq!(
            complete(ClusterHealth::Attention, "needs attention; 1G free", &items),
            "needs attention; /a\\x7cb\\n is lost; restore it\nno spare; wait\nneeds attention; 1G free"
        );
        assert_eq!(complete(ClusterHealth::Healthy, "healthy; a|b", &items[1..]), "healthy; a\\x7cb\nno spare; wait");
        assert_eq!(complete(ClusterHealth::Healthy, "healthy", &[]), "healthy");
    }

    #[test]
    fn news_is_short_however_many_and_long_the_problems_are() {
        for length in [1, 100, 350, 699, 700, 701, 100_000] {
            let long = "é".repeat(length);
            let first = item(&format!("first {long}"), &format!("run `{long}`"));
            let other = item(&long, "wait");
            let items: Vec<&ProblemText> = [&first].into_iter().chain([&other; 1000]).collect();
            let message = short(ClusterHealth::Attention, &long, &items);
            assert!(message.len() <= NEWS_BYTES_MAX, "{length}: {}", message.len());
            assert!(message.starts_with("needs attention; first é") && message.contains(" more: see"), "{message}");
            assert!(message.matches('`').count().is_multiple_of(2), "a command is cut: {message}");
        }
    }
}
