//! Outcomes as JSON lines, which a run passes to the process that started it, and their summary.

use crate::world::Outcome;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub fn line(outcome: &Outcome) -> Value {
    json!({
        "violation": outcome.violation, "void": outcome.void, "simulated_ms": outcome.simulated_ms,
        "operations": outcome.operations, "answered": outcome.answered, "during_faults": outcome.during_faults, "entries": outcome.entries,
        "leaders": outcome.leaders, "faults": outcome.faults, "consequences": outcome.consequences, "trace": outcome.trace,
    })
}

/// The outcome in a line. `None` if the process printed none, because it failed.
pub fn parse(text: &str) -> Option<Outcome> {
    let value: Value = serde_json::from_str(text.lines().last()?).ok()?;
    let number = |name: &str| value[name].as_u64();
    let words = |name: &str| value[name].as_str().map(str::to_owned);
    let counts = |name: &str| {
        let counts = value[name].as_object()?.iter();
        Some(counts.filter_map(|(kind, count)| Some((kind.clone(), count.as_u64()?))).collect())
    };
    Some(Outcome {
        violation: words("violation"),
        void: words("void"),
        simulated_ms: number("simulated_ms")?,
        operations: number("operations")?,
        answered: number("answered")?,
        during_faults: counts("during_faults")?,
        entries: number("entries")?,
        leaders: number("leaders")?,
        faults: counts("faults")?,
        consequences: counts("consequences")?,
        trace: number("trace")?,
    })
}

/// In this many runs every kind of operation has had a response during faults.
const SEEDS_FOR_ALL: u64 = 10;

#[derive(Default)]
pub struct Sum {
    pub seeds: u64,
    pub failed: Vec<u64>,
    simulated_ms: u64,
    operations: u64,
    answered: u64,
    during_faults: BTreeMap<String, u64>,
    entries: u64,
    leaders: u64,
    faults: BTreeMap<String, u64>,
    consequences: BTreeMap<String, u64>,
}

impl Sum {
    pub fn add(&mut self, seed: u64, outcome: &Outcome) {
        self.seeds += 1;
        self.simulated_ms += outcome.simulated_ms;
        self.operations += outcome.operations;
        self.answered += outcome.answered;
        self.entries += outcome.entries;
        self.leaders += outcome.leaders;
        add(&mut self.faults, &outcome.faults);
        add(&mut self.consequences, &outcome.consequences);
        add(&mut self.during_faults, &outcome.during_faults);
        if outcome.violation.is_some() || outcome.void.is_some() {
            self.failed.push(seed);
        }
    }

    /// Kinds of operations without any response during faults, if there were enough runs for that.
    pub fn unanswered(&self) -> Vec<&String> {
        let never = self.during_faults.iter().filter(|(_, count)| **count == 0 && self.seeds >= SEEDS_FOR_ALL);
        never.map(|(kind, _)| kind).collect()
    }

    pub fn print(&self) {
        let faults: u64 = self.faults.values().sum();
        println!(
            "{} seeds, {:.2} simulated hours, {} operations ({} answered), {} entries applied, {} leaders, {faults} faults",
            self.seeds,
            self.simulated_ms as f64 / 3_600_000.0,
            self.operations,
            self.answered,
            self.entries,
            self.leaders
        );
        // The liveness mode does not count these.
        if !self.during_faults.is_empty() {
            println!("faults: {}", list(&self.faults));
            println!("answered during faults: {}", list(&self.during_faults));
        }
        println!("consequences for nodes: {}", list(&self.consequences));
        match self.unanswered().as_slice() {
            [] => {}
            never => println!("VOID: no response during faults to {never:?}"),
        }
        match self.failed.as_slice() {
            [] => println!("no violation"),
            failed => println!("FAILED seeds: {failed:?}"),
        }
    }
}

fn add(sum: &mut BTreeMap<String, u64>, more: &BTreeMap<String, u64>) {
    more.iter().for_each(|(kind, count)| *sum.entry(kind.clone()).or_default() += count);
}

fn list(counts: &BTreeMap<String, u64>) -> String {
    counts.iter().map(|(kind, count)| format!("{kind} {count}")).collect::<Vec<_>>().join(", ")
}
