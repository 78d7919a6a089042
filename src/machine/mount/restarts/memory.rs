//! The records of one mount point, in a local file, for the next mount there.

use super::rules::Record;
use super::subject::Key;
use crate::durable;
use crate::proc;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};
use xxhash_rust::xxh3::xxh3_64;

pub const DIRECTORY: &str = "/var/lib/keelfs-containers";

pub type Records = BTreeMap<Key, Record>;

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    boot: String,
    records: Vec<(Key, Record)>,
}

pub fn save(point: &Path, records: &Records) -> io::Result<()> {
    let stored = Stored { boot: proc::boot_id(), records: Vec::from_iter(records.clone()) };
    fs::create_dir_all(DIRECTORY)?;
    durable::replace(&file_of(point), &serde_json::to_vec(&stored)?, 0o600)
}

/// What a new mount takes over.
pub fn inherit(point: &Path) -> Records {
    parse(&fs::read(file_of(point)).unwrap_or_default(), &proc::boot_id())
}

fn parse(bytes: &[u8], boot: &str) -> Records {
    let stored: Stored = serde_json::from_slice(bytes).unwrap_or_default();
    let has_booted = stored.boot != boot;
    let inherited = |(key, record): (Key, Record)| match (&key, record) {
        // Other supervisors move their containers away from a machine that is down.
        (Key::SwarmService(_) | Key::Volumes(_), _) | (_, Record::Unrelated) if has_booted => None,
        (Key::Unit(_), Record::GivenUp) if has_booted => None,
        (Key::Container(..), Record::Runs | Record::Awaited) if has_booted => Some((key, Record::BeforeBoot)),
        (_, Record::Runs) => Some((key, Record::Awaited)),
        _ => Some((key, record)),
    };
    stored.records.into_iter().filter_map(inherited).collect()
}

fn file_of(point: &Path) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{:016x}.json", xxh3_64(point.as_os_str().as_bytes())))
}

#[cfg(test)]
mod tests {
    use super::{Record::*, *};

    #[test]
    fn the_file_of_release_0_8_is_inherited() {
        let file = br#"{"boot":"1","records":[[{"Unit":"a"},"Unrelated"],[{"Container":["Docker","b"]},"Runs"],
            [{"Container":["Podman","c"]},"Ended"],[{"SwarmService":"d"},"Runs"],[{"Volumes":"/e"},"Awaited"]]}"#;
        let inherited = |boot| Vec::from_iter(parse(file, boot).into_values());
        assert_eq!(inherited("1"), [Unrelated, Awaited, Ended, Awaited, Awaited]);
        assert_eq!(inherited("2"), [BeforeBoot, Ended]);
    }
}
