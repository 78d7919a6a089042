//! Counts the checks, and the differences by their kind, so that one run reports all kinds.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

/// A row of SEMANTICS.md allows a difference only in a rare race. It may explain one in so many checks, and a few more.
const CHECKS_PER_EXCEPTION: u64 = 100;
const EXCEPTIONS_MIN: u64 = 3;

#[derive(Default)]
pub struct Findings(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    checks: u64,
    /// The checks to which a row could apply.
    racing: u64,
    defects: BTreeMap<String, Kind>,
    exceptions: BTreeMap<String, Kind>,
}

struct Kind {
    count: u64,
    first: String,
}

impl Findings {
    /// Count a check. `row`: the row of SEMANTICS.md that allows a difference here.
    pub fn check(&self, kind: impl fmt::Display, row: Option<&str>, difference: Option<String>) {
        let mut counts = self.0.lock().expect("the counts");
        counts.checks += 1;
        counts.racing += u64::from(row.is_some());
        let Some(first) = difference else { return };
        let entry = match row {
            Some(row) => counts.exceptions.entry(format!("{row}: {kind}")),
            None => counts.defects.entry(format!("DEFECT: {kind}")),
        };
        entry.or_insert(Kind { count: 0, first }).count += 1;
    }

    pub fn is_acceptable(&self) -> bool {
        let counts = self.0.lock().expect("the counts");
        let exceptions: u64 = counts.exceptions.values().map(|kind| kind.count).sum();
        counts.defects.is_empty() && exceptions <= EXCEPTIONS_MIN + counts.racing / CHECKS_PER_EXCEPTION
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counts { checks, racing, defects, exceptions } = &*self.0.lock().expect("the counts");
        write!(f, "{checks} checks, {racing} of them under an exception; {} kinds of defects", defects.len())?;
        let mut kinds = defects.iter().chain(exceptions);
        kinds.try_for_each(|(name, Kind { count, first })| write!(f, "\n  {name}: {count} times, first: {first}"))
    }
}
