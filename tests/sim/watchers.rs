//! Watchers: on each machine, one program looks up the busiest register again and again.
//!
//! So all caches are warm, and a stale answer is noticed even if it is given only for some milliseconds. These reads
//! are too many for the linearizability checker. They need none: no read may return an older version than anybody had
//! seen before it began.

use crate::clients::name;
use crate::history::{History, WATCHED};
use crate::network::Host;
use crate::os::{self, Rng};
use keelfs_fs::{Answer, Ino, Query, Refusal};
use keelfs_proxy::{Failure, Proxy};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PAUSE_MS: (u64, u64) = (4, 24);
const LOOKUP_TIME: Duration = Duration::from_secs(1);

pub async fn watch(proxy: Proxy, host: Host, history: History, mut rng: Rng) {
    let lookup = Query::Lookup { parent: Ino::ROOT, name: name(&format!("r{WATCHED}")) };
    while !history.with(|records| records.ending) {
        sleep(Duration::from_millis(rng.between(PAUSE_MS.0, PAUSE_MS.1))).await;
        let known = history.with(|records| records.newest_watched);
        let version = match proxy.query(lookup.clone(), Instant::now() + LOOKUP_TIME).await {
            Ok(Answer::Attributes(attributes)) => attributes.version.0,
            Err(Failure::Refused(Refusal::NoSuchName)) => 0,
            _ => continue,
        };
        history.saw(WATCHED, version);
        if version < known {
            let stale = format!("stale read: host {host} saw version {version} at {} ms, after {known}", os::now_ms());
            history.with(|records| records.violations.push(stale));
        }
    }
}
