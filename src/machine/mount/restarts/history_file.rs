//! Stores the histories of one mount point in a local file, for the next mount there.
//!
//! When a mount is killed, its containers may crash before the next mount runs. Only this file then says that they were
//! running, and so should run again. Other releases read the file too, so its JSON must not change.

use super::rules::History;
use super::subject::SubjectKey;
use keelfs_base::durable;
use keelfs_base::proc;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};
use xxhash_rust::xxh3::xxh3_64;

pub const DIRECTORY: &str = "/var/lib/keelfs-containers";

pub type Histories = BTreeMap<SubjectKey, History>;

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    /// The id of the boot during which the file was written.
    boot: String,
    records: Vec<(SubjectKey, History)>,
}

pub fn save(point: &Path, histories: &Histories) -> io::Result<()> {
    let stored = Stored { boot: proc::boot_id(), records: Vec::from_iter(histories.clone()) };
    fs::create_dir_all(DIRECTORY)?;
    durable::replace(&file_of(point), &serde_json::to_vec(&stored)?, 0o600)
}

/// Empty if the file is missing or damaged.
pub fn inherit(point: &Path) -> Histories {
    parse(&fs::read(file_of(point)).unwrap_or_default(), &proc::boot_id())
}

/// `boot` is the id of the present boot.
fn parse(bytes: &[u8], boot: &str) -> Histories {
    let stored: Stored = serde_json::from_slice(bytes).unwrap_or_default();
    let has_rebooted = stored.boot != boot;
    let mut inherited = Histories::new();
    for (key, history) in stored.records {
        if let Some(history) = inherited_history(&key, history, has_rebooted) {
            inherited.insert(key, history);
        }
    }
    inherited
}

/// What a history of the former mount means to the new one. `None`: the subject is forgotten.
fn inherited_history(key: &SubjectKey, history: History, has_rebooted: bool) -> Option<History> {
    match (key, history) {
        // Supervisors such as Swarm and Kubernetes move their containers away from a machine that is down.
        (SubjectKey::SwarmService(_) | SubjectKey::Volumes(_), _) if has_rebooted => None,
        // A boot gives a failed unit a new chance. Only units get the history `Unrelated`.
        (_, History::Unrelated) | (SubjectKey::Unit(_), History::GivenUp) if has_rebooted => None,
        // This case has a history of its own, because after a boot, a container without a restart policy is meant to
        // stay down.
        (SubjectKey::Container(..), History::Runs | History::Awaited) if has_rebooted => Some(History::BeforeBoot),
        // The end of the former mount may have harmed a subject that ran.
        (_, History::Runs) => Some(History::Awaited),
        _ => Some(history),
    }
}

fn file_of(point: &Path) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{:016x}.json", xxh3_64(point.as_os_str().as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::{History::*, *};

    #[test]
    fn the_file_of_release_0_8_is_inherited() {
        let file = br#"{"boot":"1","records":[[{"Unit":"a"},"Unrelated"],[{"Container":["Docker","b"]},"Runs"],
            [{"Container":["Podman","c"]},"Ended"],[{"SwarmService":"d"},"Runs"],[{"Volumes":"/e"},"Awaited"]]}"#;
        let inherited = |boot| Vec::from_iter(parse(file, boot).into_values());
        assert_eq!(inherited("1"), [Unrelated, Awaited, Ended, Awaited, Awaited]);
        assert_eq!(inherited("2"), [BeforeBoot, Ended]);
    }
}
