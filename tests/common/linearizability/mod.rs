//! Checks whether a history is linearizable, with the search of Wing and Gong and Lowe's cache of configurations.
//!
//! A history is a set of calls of a sequential object. Each call has the time at which it began and, if its response is
//! known, the time at which it ended. The history is linearizable if every call can be assigned an instant between
//! begin and end, so that the object, executing the calls in that order, returns the responses that were received.
//!
//! A call with an unknown outcome (a timeout) has no end: it may take effect at any time after its begin, or never.
//!
//! Cost: in the worst case exponential in the number of overlapping calls. To keep it low, check each file (register,
//! lock) by itself, which is enough because linearizability is local, and keep calls short. The search gives up after a
//! number of configurations and reports that; an undecided history proves nothing.
//!
//! Sources: Wing and Gong, "Testing and Verifying Concurrent Objects" (1993); Lowe, "Testing for linearizability"
//! (2016).

pub mod register;

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;

/// A sequential object.
pub trait Spec {
    type State: Clone + Eq + Hash + Debug;
    type Input: Debug;
    type Output: Debug;

    fn initial(&self) -> Self::State;

    /// The state after `input` was executed in `state`; `None` if the object cannot return `output` there. Without an
    /// output any result is possible.
    fn step(&self, state: &Self::State, input: &Self::Input, output: Option<&Self::Output>) -> Option<Self::State>;
}

/// One call of a client, in any unit of time.
#[derive(Clone, Debug)]
pub struct Call<I, O> {
    /// The caller, shown in explanations.
    pub client: u64,
    pub begin: u64,
    pub input: I,
    /// When the response arrived, and the response. `None`: unknown.
    pub end: Option<(u64, O)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    /// No order explains the calls. The text shows the longest order that was found.
    Violated(String),
    /// The search gave up after this many configurations.
    Undecided(usize),
}

/// Search for an order that explains all calls, through at most `configurations_max` configurations.
pub fn check<S: Spec>(spec: &S, calls: &[Call<S::Input, S::Output>], configurations_max: usize) -> Verdict {
    let mut search = Search::new(spec, calls);
    loop {
        if search.unanswered == 0 {
            return Verdict::Linearizable;
        }
        if search.seen.len() > configurations_max {
            return Verdict::Undecided(configurations_max);
        }
        let can_go_on = match search.events[search.at] {
            Event::Call(call) => search.try_call(call) || search.skip(),
            Event::Return(_) => search.undo(),
            Event::Edge => search.skip(),
        };
        if !can_go_on {
            return Verdict::Violated(search.explain());
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// Where the ring begins and ends.
    Edge,
    Call(usize),
    Return(usize),
}

/// The state of the search. The events of calls that are not in the order yet form a ring, sorted by time.
struct Search<'a, S: Spec> {
    spec: &'a S,
    calls: &'a [Call<S::Input, S::Output>],
    events: Vec<Event>,
    next: Vec<usize>,
    previous: Vec<usize>,
    /// The two events of each call; the second is the edge if the call has no end.
    places: Vec<(usize, usize)>,
    at: usize,
    state: S::State,
    done: Box<[u64]>,
    /// Calls that have a response and are not in the order yet.
    unanswered: usize,
    /// The order so far, with the state before each call.
    order: Vec<(usize, S::State)>,
    furthest: (Vec<usize>, S::State),
    seen: HashSet<(Box<[u64]>, S::State)>,
}

const EDGE: usize = 0;

impl<'a, S: Spec> Search<'a, S> {
    fn new(spec: &'a S, calls: &'a [Call<S::Input, S::Output>]) -> Search<'a, S> {
        let mut timed: Vec<(u64, bool, Event)> = Vec::new();
        for (number, call) in calls.iter().enumerate() {
            timed.push((call.begin, false, Event::Call(number)));
            if let Some((end, _)) = &call.end {
                assert!(*end >= call.begin, "call {number} ends before it begins");
                timed.push((*end, true, Event::Return(number)));
            }
        }
        // At the same time, begins come before ends, so that the calls overlap.
        timed.sort_by_key(|(at, is_return, _)| (*at, *is_return));
        let events: Vec<Event> =
            [Event::Edge].into_iter().chain(timed.into_iter().map(|(_, _, event)| event)).collect();
        let mut places = vec![(EDGE, EDGE); calls.len()];
        for (place, event) in events.iter().enumerate() {
            match event {
                Event::Call(call) => places[*call].0 = place,
                Event::Return(call) => places[*call].1 = place,
                Event::Edge => {}
            }
        }
        let count = events.len();
        Search {
            spec,
            calls,
            next: (0..count).map(|place| (place + 1) % count).collect(),
            previous: (0..count).map(|place| (place + count - 1) % count).collect(),
            at: 1 % count,
            events,
            places,
            state: spec.initial(),
            done: vec![0; calls.len().div_ceil(64)].into(),
            unanswered: calls.iter().filter(|call| call.end.is_some()).count(),
            order: Vec::new(),
            furthest: (Vec::new(), spec.initial()),
            seen: HashSet::new(),
        }
    }

    /// Append a call to the order, if the object allows it and the configuration is new.
    fn try_call(&mut self, number: usize) -> bool {
        let call = &self.calls[number];
        let output = call.end.as_ref().map(|(_, output)| output);
        let Some(state) = self.spec.step(&self.state, &call.input, output) else { return false };
        // A call without a response that changes nothing explains nothing.
        if output.is_none() && state == self.state {
            return false;
        }
        self.done[number / 64] |= 1 << (number % 64);
        if !self.seen.insert((self.done.clone(), state.clone())) {
            self.done[number / 64] &= !(1 << (number % 64));
            return false;
        }
        self.order.push((number, std::mem::replace(&mut self.state, state)));
        self.unanswered -= usize::from(output.is_some());
        let (call_at, return_at) = self.places[number];
        self.unlink(call_at);
        if return_at != EDGE {
            self.unlink(return_at);
        }
        if self.order.len() > self.furthest.0.len() {
            self.furthest = (self.order.iter().map(|(number, _)| *number).collect(), self.state.clone());
        }
        self.at = self.next[EDGE];
        true
    }

    fn skip(&mut self) -> bool {
        self.at = self.next[self.at];
        true
    }

    /// The search reached the end of a call that is not in the order: remove the last call from the order and try the
    /// next one.
    fn undo(&mut self) -> bool {
        let Some((number, state)) = self.order.pop() else { return false };
        self.state = state;
        self.done[number / 64] &= !(1 << (number % 64));
        self.unanswered += usize::from(self.calls[number].end.is_some());
        let (call_at, return_at) = self.places[number];
        if return_at != EDGE {
            self.link(return_at);
        }
        self.link(call_at);
        self.at = self.next[call_at];
        true
    }

    fn unlink(&mut self, place: usize) {
        self.next[self.previous[place]] = self.next[place];
        self.previous[self.next[place]] = self.previous[place];
    }

    /// Undo the latest `unlink` that has not been undone yet.
    fn link(&mut self, place: usize) {
        self.next[self.previous[place]] = place;
        self.previous[self.next[place]] = place;
    }

    fn explain(&self) -> String {
        let (order, state) = &self.furthest;
        let shown = |number: &usize| shown(*number, &self.calls[*number]);
        let tail: String = order.iter().rev().take(12).rev().map(shown).collect();
        let mut left: Vec<usize> = (0..self.calls.len()).filter(|number| !order.contains(number)).collect();
        left.sort_by_key(|number| self.calls[*number].begin);
        let left: String = left.iter().take(12).map(shown).collect();
        format!(
            "no order explains these {} calls; the longest order has {} and ends with\n{tail}then the state is {state:?}, \
             and these calls do not fit:\n{left}",
            self.calls.len(),
            order.len()
        )
    }
}

fn shown<I: Debug, O: Debug>(number: usize, call: &Call<I, O>) -> String {
    let Call { client, begin, input, end } = call;
    match end {
        Some((end, output)) => format!("  #{number} client {client}, {begin} to {end}: {input:?} -> {output:?}\n"),
        None => format!("  #{number} client {client}, from {begin}: {input:?} -> unknown\n"),
    }
}
