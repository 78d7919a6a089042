//! What the cluster knows of nightly backups.
//!
//! Each machine that makes nightly backups keeps a *record* of them in an extended attribute of the root directory.
//! `keelfs status` reads the records to report backups that have failed or are overdue. And an increment may continue
//! an archive only while a record names it (see [`Plan::base`]).
//!
//! Records describe the cluster, not its files. So backups omit them, and a restore of the root keeps the present ones.

use super::plan::{CLOCK_MARGIN, Plan, is_on_time};
use bytes::Bytes;
use keelfs_client::Client;
use keelfs_fs::syntax::NIGHTLY_RECORD_PREFIX as PREFIX;
use keelfs_fs::{Command, Ino, XattrMode};
use keelfs_proxy::{Failure, ask};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::SystemTime;

/// The state of one machine's nightly backup. It is stored as JSON, so a new field needs a default.
#[derive(Clone, Serialize, Deserialize)]
pub struct NightlyRecord {
    pub directory: PathBuf,
    pub every_seconds: u64,
    /// When the machine began to use the directory.
    pub since: SystemTime,
    /// The time of the newest backup that the machine has seen there.
    pub newest: Option<SystemTime>,
    /// The name of the last archive that the machine has made.
    pub made: Option<String>,
    pub has_failed: bool,
}

/// The records of all machines, by the name of the machine.
pub struct Records(pub BTreeMap<String, NightlyRecord>);

impl Records {
    /// The records among the extended attributes of the root. Invalid ones are ignored.
    pub fn parse(xattrs: &[(Bytes, Bytes)]) -> Records {
        let records = xattrs.iter().filter_map(|(name, value)| {
            let machine = machine_name(str::from_utf8(name).ok()?.strip_prefix(PREFIX)?);
            Some((machine, serde_json::from_slice(value).ok()?))
        });
        Records(records.collect())
    }

    pub async fn load(client: &Client) -> Result<Records, Failure> {
        Ok(Records::parse(&client.ask(ask::details(Ino::ROOT)).await?.xattrs))
    }

    /// The first of these times that exists decides:
    ///
    /// 1. The newest backup in any record with this directory, because several machines may share one directory. Times
    ///    far in the future are skipped, so that one wrong clock does not hide the backups of the other machines.
    /// 2. This record's own newest backup. Step 1 has skipped it, so it is far in the future, and counts as overdue.
    /// 3. When the machine began to use the directory.
    pub fn is_overdue(&self, record: &NightlyRecord, now: SystemTime) -> bool {
        let of_directory = self.0.values().filter(|other| other.directory == record.directory);
        let newest = of_directory.filter_map(|other| other.newest).filter(|time| *time <= now + CLOCK_MARGIN).max();
        let deciding_time = newest.or(record.newest).unwrap_or(record.since);
        !is_on_time(deciding_time, record.every_seconds, now)
    }
}

/// If the machine has no record, or `plan` names another directory than the record does, `change` gets a new record.
pub async fn update(
    client: &Client,
    machine: &str,
    plan: &Plan,
    change: impl FnOnce(&mut NightlyRecord),
) -> Result<(), Failure> {
    let Records(mut records) = Records::load(client).await?;
    let old = records.remove(machine).filter(|old| old.directory == plan.directory);
    let mut record = old.unwrap_or_else(|| NightlyRecord::new(plan, SystemTime::now()));
    record.every_seconds = plan.every_seconds;
    change(&mut record);
    let value = serde_json::to_vec(&record).expect("the settings were text, and the times are after 1970").into();
    client.run(Command::SetXattr { ino: Ino::ROOT, name: attribute(machine), value, mode: XattrMode::Any }).await
}

pub async fn remove(client: &Client, machine: &str) -> Result<(), Failure> {
    client.run(Command::RemoveXattr { ino: Ino::ROOT, name: attribute(machine) }).await
}

impl NightlyRecord {
    pub fn new(plan: &Plan, since: SystemTime) -> NightlyRecord {
        let directory = plan.directory.clone();
        NightlyRecord {
            directory,
            every_seconds: plan.every_seconds,
            since,
            newest: None,
            made: None,
            has_failed: false,
        }
    }
}

/// A host name that is safe as the label of a metric, and in a printed command.
pub fn machine_name(host: &str) -> String {
    host.trim().replace(|sign: char| !sign.is_ascii_alphanumeric() && !".-".contains(sign), "_")
}

fn attribute(machine: &str) -> Bytes {
    format!("{PREFIX}{machine}").into()
}
