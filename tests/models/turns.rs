//! A model of the turns of `src/machine/turn`, searched for a lost majority and for machines that wait for ever.
//!
//! Three machines each want to restart their node or to reboot, and their steps interleave in every way. A machine may
//! be killed at any step, and one node may be broken until its own restart. With all rules, the search finds nothing.
//! Without any one of them, it finds a fault, and prints the steps that lead to it. Whoever changes a rule should
//! change it here first.
//!
//! Absent: mounts and services, changes of the membership, and an intent that expires after its machine has read the
//! intents. That takes a machine that is paused or cut off for 30 s.

use std::collections::HashMap;

/// The machines that want a turn. A larger cluster has further nodes, which stay up.
const MACHINES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A machine opens its intent before it checks anything.
    IntentComesFirst,
    /// A machine reads the intents before it asks the nodes.
    IntentsBeforeNodes,
    /// A machine gives up if it finds an older intent.
    OldestIntentWins,
    /// A machine gives up if its own intent has expired.
    OwnIntentIsFound,
    /// A machine gives up if another one shuts down.
    ShutdownHasTheTurn,
    /// A machine gives up unless a majority is ready without its node.
    MajorityStays,
    /// A machine keeps its intent until its node is down, or its shutdown has an intent too.
    TurnLasts,
    /// A machine that gives up closes its intent.
    WaitersHaveNoIntent,
}

const RULES: [Rule; 8] = [
    Rule::IntentComesFirst,
    Rule::IntentsBeforeNodes,
    Rule::OldestIntentWins,
    Rule::OwnIntentIsFound,
    Rule::ShutdownHasTheTurn,
    Rule::MajorityStays,
    Rule::TurnLasts,
    Rule::WaitersHaveNoIntent,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    OpenIntent,
    ReadIntents,
    /// Ask the node of this machine whether it is ready.
    Ask(usize),
    CountReadyNodes,
    CloseIntent,
    BeginShutdown,
    StopNode,
    EndShutdown,
    StartNode,
}

#[derive(Clone, Copy, Debug)]
enum Task {
    Restart,
    Reboot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Node {
    Ready,
    /// Stopped on purpose.
    Stopped,
    /// Not ready until its own restart.
    Broken,
    /// No rule can prevent a kill, so a killed node is not counted against the rules.
    Killed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Machine {
    /// The index of its next step.
    next: usize,
    node: Node,
    /// How many of the other machines' nodes have answered in this try that they are ready.
    ready_seen: usize,
    shuts_down: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct World {
    machines: [Machine; MACHINES],
    /// The machines with an open intent, the oldest intent first.
    intents: Vec<usize>,
}

struct Model {
    without: Option<Rule>,
    voters: usize,
    /// The steps of each machine.
    programs: [Vec<Step>; MACHINES],
}

fn program(machine: usize, task: Task, without: Option<Rule>) -> Vec<Step> {
    use Step::*;
    let mut asking: Vec<Step> = (0..MACHINES).filter(|other| *other != machine).map(Ask).collect();
    asking.push(CountReadyNodes);
    let getting_the_turn = match without {
        Some(Rule::IntentComesFirst) => [&[ReadIntents][..], &asking, &[OpenIntent]].concat(),
        Some(Rule::IntentsBeforeNodes) => [&[OpenIntent][..], &asking, &[ReadIntents]].concat(),
        _ => [&[OpenIntent, ReadIntents][..], &asking].concat(),
    };
    let using_the_turn: &[Step] = match (task, without) {
        (Task::Restart, Some(Rule::TurnLasts)) => &[CloseIntent, StopNode, StartNode],
        (Task::Restart, _) => &[StopNode, StartNode, CloseIntent],
        (Task::Reboot, Some(Rule::TurnLasts)) => &[CloseIntent, BeginShutdown, StopNode, EndShutdown, StartNode],
        (Task::Reboot, _) => &[BeginShutdown, CloseIntent, StopNode, EndShutdown, StartNode],
    };
    [&getting_the_turn, using_the_turn].concat()
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn may_pass_intents(&self, world: &World, at: usize) -> bool {
        if self.has(Rule::ShutdownHasTheTurn) && world.machines.iter().any(|machine| machine.shuts_down) {
            return false;
        }
        let has_opened = self.has(Rule::IntentComesFirst);
        match world.intents.iter().position(|machine| *machine == at) {
            Some(place) => place == 0 || !self.has(Rule::OldestIntentWins),
            None if has_opened && self.has(Rule::OwnIntentIsFound) => false,
            None => world.intents.is_empty(),
        }
    }

    /// The world after this step of the machine `at`.
    fn after(&self, before: &World, at: usize, step: Step) -> World {
        let mut world = before.clone();
        let machine = &mut world.machines[at];
        machine.next += 1;
        let mut gives_up = false;
        match step {
            Step::OpenIntent if before.intents.contains(&at) => {}
            Step::OpenIntent => world.intents.push(at),
            Step::ReadIntents => gives_up = !self.may_pass_intents(before, at),
            Step::Ask(other) => machine.ready_seen += usize::from(before.machines[other].node == Node::Ready),
            Step::CountReadyNodes => {
                let ready = std::mem::take(&mut machine.ready_seen) + self.voters - MACHINES;
                gives_up = self.has(Rule::MajorityStays) && ready <= self.voters / 2;
            }
            Step::CloseIntent => world.intents.retain(|other| *other != at),
            Step::BeginShutdown => machine.shuts_down = true,
            Step::StopNode => machine.node = Node::Stopped,
            Step::EndShutdown => machine.shuts_down = false,
            Step::StartNode => machine.node = Node::Ready,
        }
        if gives_up {
            machine.next = 0;
            if self.has(Rule::WaitersHaveNoIntent) {
                world.intents.retain(|other| *other != at);
            }
        }
        world
    }

    /// All that can happen next to the machine `at`.
    fn events(&self, world: &World, at: usize) -> Vec<(String, World)> {
        let mut events = Vec::new();
        let machine = world.machines[at];
        let step = self.programs[at].get(machine.next).copied();
        if let Some(step) = step {
            events.push((format!("{at}: {step:?}"), self.after(world, at, step)));
        }
        // The intent of a killed process expires, and so may that of a machine that is slow to read the intents.
        if world.intents.contains(&at) && matches!(step, None | Some(Step::ReadIntents)) {
            let mut next = world.clone();
            next.intents.retain(|other| *other != at);
            events.push((format!("{at}: its intent expires"), next));
        }
        if machine.node == Node::Killed {
            let mut next = world.clone();
            next.machines[at].node = Node::Ready;
            events.push((format!("{at}: boots"), next));
        }
        events
    }

    fn after_kill(&self, world: &World, at: usize) -> World {
        let mut next = world.clone();
        next.machines[at] =
            Machine { next: self.programs[at].len(), node: Node::Killed, ready_seen: 0, shuts_down: false };
        next
    }

    fn lacks_majority(&self, world: &World) -> bool {
        let is_away = |machine: &&Machine| matches!(machine.node, Node::Stopped | Node::Broken);
        self.voters - world.machines.iter().filter(is_away).count() <= self.voters / 2
    }

    fn is_done(&self, world: &World) -> bool {
        world.machines.iter().zip(&self.programs).all(|(machine, program)| machine.next == program.len())
    }

    /// The steps to a fault, if there is one.
    fn search(&self, start: World) -> Option<Vec<String>> {
        let mut worlds = vec![start.clone()];
        let mut indexes = HashMap::from([(start, 0)]);
        // For each world: the shortest way to it, and the worlds that lead to it without a kill or an expiry.
        let mut ways: Vec<Vec<String>> = vec![Vec::new()];
        let mut sources: Vec<Vec<usize>> = vec![Vec::new()];
        let mut from = 0;
        while let Some(world) = worlds.get(from).cloned() {
            if self.lacks_majority(&world) {
                return Some([&ways[from][..], &["the majority is lost".into()]].concat());
            }
            for at in 0..MACHINES {
                let has_process = world.machines[at].next < self.programs[at].len();
                let mut events = self.events(&world, at);
                if has_process {
                    events.push((format!("{at}: is killed"), self.after_kill(&world, at)));
                }
                for (what, next) in events {
                    let is_accident = has_process && (what.ends_with("killed") || what.ends_with("expires"));
                    let to = *indexes.entry(next.clone()).or_insert(worlds.len());
                    if to == worlds.len() {
                        worlds.push(next);
                        ways.push([&ways[from][..], &[what]].concat());
                        sources.push(Vec::new());
                    }
                    if !is_accident {
                        sources[to].push(from);
                    }
                }
            }
            from += 1;
        }

        // Walk back from the worlds in which all machines are done. Any world that this misses is a deadlock.
        let mut can_finish = vec![false; worlds.len()];
        let mut pending: Vec<usize> = (0..worlds.len()).filter(|index| self.is_done(&worlds[*index])).collect();
        while let Some(index) = pending.pop() {
            if !std::mem::replace(&mut can_finish[index], true) {
                pending.extend(&sources[index]);
            }
        }
        let stuck = can_finish.iter().position(|can| !can)?;
        Some([&ways[stuck][..], &["a machine waits for ever".into()]].concat())
    }
}

/// The steps to the first fault, among clusters of three and five voters, and all mixes of restarts and reboots.
fn find_fault(without: Option<Rule>) -> Option<Vec<String>> {
    for voters in [3, 5] {
        for first_node in [Node::Ready, Node::Broken] {
            for reboots in 0..1 << MACHINES {
                let task = |at: usize| if reboots >> at & 1 == 1 { Task::Reboot } else { Task::Restart };
                let programs = std::array::from_fn(|at| program(at, task(at), without));
                let mut machines = [Machine { next: 0, node: Node::Ready, ready_seen: 0, shuts_down: false }; MACHINES];
                machines[0].node = first_node;
                let fault = Model { without, voters, programs }.search(World { machines, intents: Vec::new() });
                if fault.is_some() {
                    return fault;
                }
            }
        }
    }
    None
}

#[test]
fn turns_keep_the_majority_and_block_nobody_and_every_rule_is_needed() {
    assert_eq!(find_fault(None), None, "a fault, although all rules hold");
    for rule in RULES {
        let way = find_fault(Some(rule)).unwrap_or_else(|| panic!("without {rule:?}, no fault was found"));
        println!("without {rule:?}:\n  {}", way.join("\n  "));
    }
}
