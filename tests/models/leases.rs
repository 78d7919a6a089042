//! A model of the leases of `src/raft/leases`, searched for a read that returns an old value.
//!
//! The model has three nodes, one value, and clocks that tick. With all rules, the search finds nothing. Without any
//! one of them, it finds a stale read, and prints the steps that lead to it. Whoever changes a rule should change it
//! here first.
//!
//! Absent: clients with leases, changes of the membership, snapshots, and messages that arrive late. The simulation
//! covers them.

use std::collections::HashSet;

const NODES: usize = 3;
const LOG_MAX: usize = 4;
/// The length of all leases, in ticks.
const LEASE: u8 = 2;
const TERMS: u8 = 2;
/// How many steps the search looks ahead. The longest way to a stale read without a rule is shorter.
const STEPS: usize = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A voter that has heard its leader elects nobody else for one lease.
    VotersWait,
    /// A leader that steps down still keeps its promises.
    DeposedLeadersWait,
    /// A restarted voter waits for one lease.
    RestartedVotersWait,
    /// A leader hands over only when all leases that it gave have ended.
    HandOverWaits,
    /// A committed entry is announced only when every leaseholder has heard it.
    LeaseholdersHear,
    /// A leaseholder answers nothing before it has applied everything that the leader had when it gave the lease.
    LeaseHasFirst,
    /// A leaseholder does not answer while an entry that it has heard is missing in its state.
    HeardIsAwaited,
    /// A leader answers by itself only while it is trusted.
    LeadersAreTrusted,
}

const RULES: [Rule; 8] = [
    Rule::VotersWait,
    Rule::DeposedLeadersWait,
    Rule::RestartedVotersWait,
    Rule::HandOverWaits,
    Rule::LeaseholdersHear,
    Rule::LeaseHasFirst,
    Rule::HeardIsAwaited,
    Rule::LeadersAreTrusted,
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    /// The term that it has voted in, and for whom.
    term: u8,
    vote: u8,
    leads: bool,
    campaigns: bool,
    /// For each entry, twice its term, plus one if it writes the value.
    log: [u8; LOG_MAX],
    length: u8,
    /// Entries up to here are announced, as far as this node knows.
    announced: u8,
    applied: u8,
    /// It votes for nobody else for so many ticks.
    silent: u8,
    /// As leader: for how long it is trusted, its first entry, what each node has, and the leases that it gave.
    trusted: u8,
    first_own: u8,
    has: [u8; NODES],
    given: [u8; NODES],
    hands_over: bool,
    /// The lease that it has, and the entry that it must apply first.
    lease: u8,
    first: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct World {
    nodes: [Node; NODES],
    /// The newest entry that somebody has seen the effect of.
    seen: u8,
    written: bool,
    restarted: bool,
}

impl Node {
    /// The last entry up to `index` that writes the value.
    fn value(&self, index: u8) -> u8 {
        (1..=index).rev().find(|index| self.log[*index as usize - 1] % 2 == 1).unwrap_or(0)
    }

    fn append(&mut self, writes: bool) {
        self.log[self.length as usize] = 2 * self.term + u8::from(writes);
        self.length += 1;
    }

    fn end_term(&mut self) {
        let kept = Node { first_own: 0, trusted: 0, has: [0; NODES], given: [0; NODES], ..*self };
        *self = Node { leads: false, campaigns: false, hands_over: false, ..kept };
    }

    fn last(&self) -> (u8, u8) {
        (self.log[self.length as usize - 1] / 2, self.length)
    }
}

/// What happens, at which node, and to which other one.
type Step = (&'static str, usize, usize);

struct Model {
    without: Option<Rule>,
}

impl Model {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Node 0 leads in term 1, and all have its first entry.
    fn start() -> World {
        let mut node = Node { term: 1, announced: 1, applied: 1, ..Node::default() };
        node.append(false);
        let mut nodes = [node; NODES];
        nodes[0] = Node { leads: true, first_own: 1, has: [1; NODES], ..node };
        World { nodes, ..World::default() }
    }

    /// What a node answers by itself now.
    fn answer(&self, node: &Node) -> Option<u8> {
        let may_answer = if node.leads {
            let is_trusted = node.trusted > 0 && !node.hands_over || !self.has(Rule::LeadersAreTrusted);
            is_trusted && node.applied >= node.first_own && node.applied >= node.value(node.announced)
        } else {
            let has_first = node.applied >= node.first || !self.has(Rule::LeaseHasFirst);
            let has_heard = node.value(node.length) <= node.applied || !self.has(Rule::HeardIsAwaited);
            node.lease > 0 && has_first && has_heard
        };
        may_answer.then(|| node.value(node.applied))
    }

    /// All next steps.
    fn steps(&self, world: &World) -> Vec<(Step, World)> {
        let mut steps = Vec::new();
        let mut add = |what: Step, next: World| {
            if next != *world {
                steps.push((what, next));
            }
        };
        let mut next = *world;
        for node in &mut next.nodes {
            let timers = [&mut node.silent, &mut node.trusted, &mut node.lease];
            timers.into_iter().chain(&mut node.given).for_each(|timer| *timer = timer.saturating_sub(1));
        }
        add(("and all others wait", 0, 0), next);
        for (at, node) in world.nodes.iter().enumerate() {
            if let Some(value) = self.answer(node) {
                add(("answers", at, at), World { seen: world.seen.max(value), ..*world });
            }
            if node.applied < node.announced.min(node.length) {
                let mut next = *world;
                next.nodes[at].applied += 1;
                // The writer gets its reply.
                let value = if node.leads { node.value(node.applied + 1) } else { 0 };
                next.seen = next.seen.max(value);
                add(("applies an entry", at, at), next);
            }
            if !world.restarted {
                let mut next = World { restarted: true, ..*world };
                next.nodes[at].end_term();
                let silent = if self.has(Rule::RestartedVotersWait) { LEASE } else { 0 };
                next.nodes[at] = Node { silent, lease: 0, first: 0, announced: node.applied, ..next.nodes[at] };
                add(("restarts", at, at), next);
            }
            if !node.leads && node.silent == 0 && node.term < TERMS {
                let mut next = *world;
                next.nodes[at].end_term();
                next.nodes[at] = Node { term: node.term + 1, vote: at as u8, campaigns: true, ..next.nodes[at] };
                add(("campaigns", at, at), next);
            }
            for to in (0..NODES).filter(|to| *to != at) {
                self.messages(world, at, to, &mut add);
            }
            if node.leads {
                self.lead(world, at, &mut add);
            }
        }
        steps
    }

    fn messages(&self, world: &World, at: usize, to: usize, add: &mut impl FnMut(Step, World)) {
        let (node, other) = (&world.nodes[at], &world.nodes[to]);
        let mut next = *world;
        let is_bound = other.silent > 0 || other.leads && other.trusted > 0 && !other.hands_over;
        let may_vote = node.term > other.term || node.term == other.term && other.vote == at as u8;
        if node.campaigns && may_vote && !is_bound && node.last() >= other.last() {
            next.nodes[to].end_term();
            next.nodes[to] = Node { term: node.term, vote: at as u8, ..next.nodes[to] };
            let leader = &mut next.nodes[at];
            leader.end_term();
            leader.leads = true;
            leader.append(false);
            leader.first_own = leader.length;
            add(("leads with the vote of", at, to), next);
        }
        if !node.leads {
            return;
        }
        let mut next = *world;
        if other.term > node.term {
            next.nodes[at].end_term();
            let promised = if self.has(Rule::DeposedLeadersWait) && !node.hands_over { node.trusted } else { 0 };
            next.nodes[at] = Node { term: other.term, vote: other.vote, silent: promised, ..next.nodes[at] };
            add(("hears of a new term from", at, to), next);
        } else {
            next.nodes[to].end_term();
            let silent = if self.has(Rule::VotersWait) && !node.hands_over { LEASE } else { 0 };
            let Node { term, log, length, announced, .. } = *node;
            let announced = announced.max(other.announced);
            let vote = at as u8;
            next.nodes[to] = Node { term, vote, log, length, announced, silent, ..next.nodes[to] };
            let leader = &mut next.nodes[at];
            (leader.has[to], leader.trusted) = (length, LEASE);
            add(("sends its log to", at, to), next);
        }
    }

    fn lead(&self, world: &World, at: usize, add: &mut impl FnMut(Step, World)) {
        let node = &world.nodes[at];
        let others = || (0..NODES).filter(|other| *other != at);
        if !world.written && (node.length as usize) < LOG_MAX {
            let mut next = World { written: true, ..*world };
            next.nodes[at].append(true);
            add(("writes", at, at), next);
        }
        let index = node.announced + 1;
        let is_committed = others().any(|other| node.has[other] >= index.max(node.first_own));
        let is_heard = others().all(|other| node.given[other] == 0 || node.has[other] >= index);
        if index <= node.length && is_committed && (is_heard || !self.has(Rule::LeaseholdersHear)) {
            let mut next = *world;
            next.nodes[at].announced = index;
            add(("announces an entry", at, at), next);
        }
        if node.trusted > 0 && !node.hands_over && node.applied >= node.first_own {
            for to in others() {
                let mut next = *world;
                next.nodes[at].given[to] = node.trusted;
                if world.nodes[to].lease == 0 {
                    next.nodes[to].first = node.length;
                }
                next.nodes[to].lease = node.trusted;
                add(("gives a lease to", at, to), next);
            }
        }
        if !node.hands_over && (node.given == [0; NODES] || !self.has(Rule::HandOverWaits)) {
            let mut next = *world;
            next.nodes[at].hands_over = true;
            others().for_each(|other| next.nodes[other].silent = 0);
            add(("hands over", at, at), next);
        }
    }

    /// The shortest way to a stale read, and how many worlds were searched.
    fn search(&self) -> (Option<Vec<String>>, usize) {
        let mut worlds = vec![(Model::start(), 0, ("", 0, 0))];
        let mut known = HashSet::from([worlds[0].0]);
        let mut from = 0;
        for _ in 0..STEPS {
            let to = worlds.len();
            for at in from..to {
                let world = worlds[at].0;
                let is_stale = |node: &Node| self.answer(node).is_some_and(|value| value < world.seen);
                if let Some(stale) = world.nodes.iter().position(is_stale) {
                    let mut way = vec![format!("node {stale} answers an old value")];
                    let mut at = at;
                    while at > 0 {
                        let (_, before, (what, node, other)) = worlds[at];
                        way.push(if node == other {
                            format!("{node} {what}")
                        } else {
                            format!("{node} {what} {other}")
                        });
                        at = before;
                    }
                    way.reverse();
                    return (Some(way), worlds.len());
                }
                for (what, next) in self.steps(&world) {
                    if known.insert(next) {
                        worlds.push((next, at, what));
                    }
                }
            }
            from = to;
        }
        (None, worlds.len())
    }
}

#[test]
fn no_read_is_stale_and_every_rule_is_needed() {
    let (way, worlds) = Model { without: None }.search();
    assert_eq!(way, None, "a stale read, although all rules hold");
    println!("{worlds} worlds, {STEPS} steps: no stale read");
    for rule in RULES {
        let (way, worlds) = Model { without: Some(rule) }.search();
        let way = way.unwrap_or_else(|| panic!("without {rule:?}, no stale read was found in {worlds} worlds"));
        println!("without {rule:?}:\n  {}", way.join("\n  "));
    }
}
