//! The faults.
//!
//! An episode injects one fault and ends it again. It returns whether the fault really happened, and fails if the
//! cluster does not recover by itself.

mod clock;
mod damage;
mod full;
mod held;
mod liveness;
mod members;
mod network;
mod processes;
mod storage;

pub use held::main as holder;

use crate::cluster::{Cluster, libfaketime};
use crate::common::random::{Choose, Rng};
use crate::host;
use std::time::Duration;

pub struct Nemesis {
    pub name: &'static str,
    /// The rows of `FAULTS.md` that it tests; `tests/integration/faults.rs` checks them.
    pub about: &'static str,
    /// Workloads that are needed to test those rows.
    pub wants: &'static [&'static str],
    pub episode: fn(&mut Context) -> Episode,
    /// Errors that clients may get besides timeouts.
    pub errors: &'static [&'static str],
    /// Clients must not get any error, with the default timeout.
    pub unnoticed: bool,
    /// There may be no service while the fault lasts.
    pub outage: bool,
    pub needs: Needs,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    PacketFilter,
    Clocks,
    /// The commands that change the membership.
    MemberVerbs,
    MemberLead,
}

/// Whether the fault happened.
pub type Episode = Result<bool, String>;

/// What an episode works with.
pub struct Context<'a> {
    pub cluster: &'a mut Cluster,
    pub rng: &'a mut Rng,
    /// Notes for the report.
    pub notes: &'a mut Vec<String>,
}

impl Context<'_> {
    pub fn hold(&mut self, low_ms: u64, high_ms: u64) {
        std::thread::sleep(Duration::from_millis(self.rng.u64(low_ms..=high_ms)));
    }

    /// The same, or, half of the time if the timeout is short, until calls have timed out.
    pub fn hold_perhaps_until_calls_fail(&mut self, low_ms: u64, high_ms: u64) {
        let timeout_ms = self.cluster.setup.timeout_s * 1000;
        if timeout_ms <= 10_000 && self.rng.percent(50) {
            self.hold(timeout_ms + 1000, timeout_ms + 3000)
        } else {
            self.hold(low_ms, high_ms)
        }
    }

    pub fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    pub fn any_node(&mut self) -> u64 {
        self.rng.u64(1..=self.cluster.size())
    }

    /// This many random nodes, without those in `but`.
    pub fn nodes_but(&mut self, but: &[u64], count: usize) -> Vec<u64> {
        let others: Vec<u64> = (1..=self.cluster.size()).filter(|node| !but.contains(node)).collect();
        self.rng.sample(&others, count)
    }

    /// As many random followers as may fail.
    pub fn minority_but(&mut self, leader: u64) -> Vec<u64> {
        self.nodes_but(&[leader], self.cluster.minority())
    }
}

const fn plain(name: &'static str, about: &'static str, episode: fn(&mut Context) -> Episode) -> Nemesis {
    Nemesis { name, about, wants: &[], episode, errors: &[], unnoticed: false, outage: false, needs: Needs::Nothing }
}

const fn filtered(name: &'static str, about: &'static str, episode: fn(&mut Context) -> Episode) -> Nemesis {
    Nemesis { needs: Needs::PacketFilter, ..plain(name, about, episode) }
}

const fn wanting(wants: &'static [&'static str], nemesis: Nemesis) -> Nemesis {
    Nemesis { wants, ..nemesis }
}

const fn outage(nemesis: Nemesis) -> Nemesis {
    Nemesis { outage: true, ..nemesis }
}

/// Errors that a client may get if its session has ended.
const SESSION_ENDED: &[&str] = &["EIO", "ESTALE"];

const fn losing_a_session(nemesis: Nemesis) -> Nemesis {
    Nemesis { errors: SESSION_ENDED, ..nemesis }
}

/// The mounts outside the majority may be cut off for longer than their sessions live.
const fn lasting(nemesis: Nemesis) -> Nemesis {
    outage(losing_a_session(nemesis))
}

pub const ALL: &[Nemesis] = &[
    wanting(&["expiry", "append", "names"], plain("kill-leader", "1, 29, 31, 32, 33", processes::kill_leader)),
    plain("kill-followers", "2", processes::kill_followers),
    outage(plain("kill-majority", "3, 43", processes::kill_majority)),
    outage(plain("kill-all", "4", processes::kill_all)),
    plain("pause-leader", "7", processes::pause_leader),
    plain("pause-followers", "2", processes::pause_followers),
    Nemesis { unnoticed: true, ..plain("rolling-restart", "27", processes::rolling_restart) },
    wanting(&["lock", "names"], losing_a_session(plain("pause-mount", "34, 46", processes::pause_mount))),
    filtered("cut-minority", "8", network::cut_minority),
    filtered("cut-leader", "8", network::cut_leader),
    filtered("cut-leader-minority", "8", network::cut_leader_minority),
    filtered("one-way", "9", network::one_way),
    filtered("mute-leader", "9", network::mute_leader),
    outage(filtered("ring", "10", network::ring)),
    outage(filtered("lossy", "10", network::lossy)),
    lasting(filtered("lasting-cuts", "10", liveness::cuts)),
    lasting(filtered("lasting-mtu", "10", liveness::small_packets)),
    lasting(filtered("lasting-mixed", "10", liveness::mixed)),
    wanting(&["lock", "names"], losing_a_session(filtered("cut-holder", "34, 46", network::cut_holder))),
    plain("power-one", "6", storage::power_one),
    outage(plain("power-all", "5", storage::power_all)),
    plain("torn", "11", damage::torn),
    plain("flip", "12", damage::flip),
    plain("failing-disk", "16", storage::failing_disk),
    plain("full-leader", "17", full::leader),
    plain("full-followers", "18", full::followers),
    wanting(&["large"], Nemesis { errors: &["ENOSPC"], ..plain("full-majority", "19", full::majority) }),
    plain("slow-disk", "20", storage::slow_disk),
    plain("hung-disk", "20", storage::hung_disk),
    Nemesis { needs: Needs::MemberVerbs, ..plain("add", "26", members::add) },
    Nemesis { needs: Needs::MemberVerbs, ..plain("replace", "26", members::replace) },
    Nemesis { needs: Needs::MemberVerbs, ..plain("remove-leader", "26", members::remove_leader) },
    Nemesis { needs: Needs::MemberLead, unnoticed: true, ..plain("member-lead", "27", members::lead) },
    wanting(&["expiry"], Nemesis { needs: Needs::Clocks, ..plain("clock", "28", clock::shift) }),
];

pub fn named(name: &str) -> Option<&'static Nemesis> {
    ALL.iter().find(|nemesis| nemesis.name == name)
}

impl Nemesis {
    /// Why this machine or program does not support it.
    pub fn lacks(&self, binary: &str) -> Option<&'static str> {
        match self.needs {
            Needs::MemberVerbs if host::try_run(&[binary, "member", "--help"]).is_err() => {
                Some("the program has no command `member`")
            }
            Needs::MemberLead if host::try_run(&[binary, "member", "lead", "--help"]).is_err() => {
                Some("a program has no command `member lead`")
            }
            Needs::PacketFilter if !host::has("nft") => Some("nft is missing (Debian package nftables)"),
            Needs::Clocks if libfaketime().is_none() => Some("libfaketime is missing (Debian package faketime)"),
            _ => None,
        }
    }
}
