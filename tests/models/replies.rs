//! A model of a client that caches the replies to its own changes (`src/proxy/client/cache/replies.rs`), searched for a
//! stale read. It builds on the [model of the leases](crate::leases), which covers the nodes.
//!
//! The model has one value. Two programs of the client change it, and so does another client.

use crate::search::{Step, check_rules};

/// So many changes are made at most.
const CHANGES_MAX: u8 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A reply is not cached after an invalidation.
    InvalidationDisturbs,
    /// Nor after another own change has ended.
    OwnChangeDisturbs,
    /// Nor after a gap in the lease.
    GapDisturbs,
    /// The cache does not answer while an own change is in flight.
    ChangeInFlightHides,
}

const RULES: [Rule; 4] =
    [Rule::InvalidationDisturbs, Rule::OwnChangeDisturbs, Rule::GapDisturbs, Rule::ChangeInFlightHides];

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct World {
    /// The value after the last entry of the log, and the newest one that another client can have seen.
    newest: u8,
    visible: u8,
    /// The first change of the other client that this client has not heard of.
    unheard: Option<u8>,
    has_lease: bool,
    cached: Option<u8>,
    in_flight: [Option<Change>; 2],
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Change {
    /// The value in the reply, once the change is in the log.
    reply: Option<u8>,
    is_disturbed: bool,
}

impl World {
    /// Outdate the cached value, and if `disturbs`, also the replies that are on their way.
    fn touched(mut self, disturbs: bool) -> World {
        self.cached = None;
        self.in_flight.iter_mut().flatten().for_each(|change| change.is_disturbed |= disturbs);
        self
    }
}

fn steps(without: Option<Rule>, world: World) -> Vec<Step<World>> {
    let has = |rule| without != Some(rule);
    let mut steps = Vec::new();
    let mut add = |what: &str, next| steps.push((what.to_owned(), next));
    let may_change = world.newest < CHANGES_MAX;
    let changed = World { newest: world.newest + 1, ..world };

    if may_change {
        let unheard = world.unheard.or(Some(changed.newest));
        add("the other client's change is appended", Ok(World { unheard, ..changed }));
    }
    let is_awaited = world.has_lease && world.unheard == Some(world.visible + 1);
    if world.visible < world.newest && !is_awaited {
        add("a change becomes visible", Ok(World { visible: world.visible + 1, ..world }));
    }

    let heard = World { unheard: None, has_lease: true, ..world };
    if world.has_lease {
        add("the lease ends", Ok(World { has_lease: false, ..world }));
        if world.unheard.is_some() {
            add("an invalidation arrives", Ok(heard.touched(has(Rule::InvalidationDisturbs))));
        }
    } else {
        add("a new lease begins", Ok(heard.touched(has(Rule::GapDisturbs))));
    }

    let is_idle = world.in_flight == [None; 2];
    if world.has_lease && is_idle && world.visible == world.newest {
        add("the client fetches the value", Ok(World { cached: Some(world.visible), ..world }));
    }
    let may_answer = world.has_lease && (is_idle || !has(Rule::ChangeInFlightHides));
    if may_answer && world.cached.is_some_and(|cached| cached < world.visible) {
        add("a program reads", Err("the value is stale"));
    }

    for (program, in_flight) in world.in_flight.into_iter().enumerate() {
        let with = |mut world: World, change| {
            world.in_flight[program] = change;
            world
        };
        match in_flight {
            None => {
                let change = Change { reply: None, is_disturbed: world.cached.is_none() || !is_idle };
                add("an own change is sent", Ok(with(world, Some(change))));
            }
            Some(change @ Change { reply: None, .. }) if may_change => {
                let change = Change { reply: Some(changed.newest), ..change };
                add("an own change is appended", Ok(with(changed, Some(change))));
            }
            Some(Change { reply: Some(reply), is_disturbed }) if reply <= world.visible => {
                let ended = with(world, None).touched(has(Rule::OwnChangeDisturbs));
                add("a reply arrives", Ok(World { cached: (!is_disturbed).then_some(reply), ..ended }));
            }
            Some(_) => {}
        }
    }
    steps
}

/// Holds [V1].
#[test]
fn no_cached_reply_is_stale_and_every_rule_is_needed() {
    check_rules(World::default(), &RULES, steps);
}
