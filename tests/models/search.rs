//! The search through all states of a small model.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// What happens, and the state afterwards, or the promise that is broken.
pub type Step<World> = (String, Result<World, &'static str>);

/// Check that no promise is broken with all rules, and that one is without any single rule. `steps` gets the rule that
/// is left out, and returns all next steps.
pub fn check_rules<World: Copy + Eq + Hash, Rule: Copy + Debug>(
    start: World,
    rules: &[Rule],
    steps: impl Fn(Option<Rule>, World) -> Vec<Step<World>>,
) {
    assert_eq!(find_fault(start, |world| steps(None, world)), None, "a fault, although all rules hold");
    for rule in rules {
        let way = find_fault(start, |world| steps(Some(*rule), world));
        let way = way.unwrap_or_else(|| panic!("without {rule:?}, no fault was found"));
        println!("without {rule:?}: {way}");
    }
}

/// The shortest way to a broken promise.
fn find_fault<World: Copy + Eq + Hash>(start: World, steps: impl Fn(World) -> Vec<Step<World>>) -> Option<String> {
    let mut known = HashSet::from([start]);
    let mut unvisited = std::collections::VecDeque::from([(start, String::new())]);
    while let Some((world, way)) = unvisited.pop_front() {
        for (what, next) in steps(world) {
            match next {
                Err(fault) => return Some(format!("{way}\n  {what}\n  {fault}")),
                Ok(next) if known.insert(next) => unvisited.push_back((next, format!("{way}\n  {what}"))),
                Ok(_) => {}
            }
        }
    }
    None
}
