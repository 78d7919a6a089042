//! The metrics of the nightly backups. Their records are in the tree, so every node can report them.

use super::text::Writer;
use crate::{label, names};
use keelfs_backup::nightly::record::{NightlyRecord, Records};
use keelfs_fs::{Answer, Ino, Query, State};
use std::fmt::Result;
use std::time::{SystemTime, UNIX_EPOCH};

pub fn write(writer: &mut Writer, state: &State) -> Result {
    let records = match state.answer(&Query::Details { ino: Ino::ROOT }) {
        Ok(Answer::Details(root)) => Records::parse(&root.xattrs),
        _ => Records::parse(&[]),
    };
    let Records(by_machine) = &records;
    let mut gauges = |name, help, value: &dyn Fn(&NightlyRecord) -> u64| {
        writer.gauges(name, help, label::MACHINE, by_machine.iter().map(|(machine, record)| (machine, value(record))))
    };
    let help = "1 if the last nightly backup of the machine has failed";
    gauges(names::BACKUP_FAILED, help, &|record| record.has_failed.into())?;
    // Several machines may share a directory, so whether one record is overdue depends on all `records`.
    let help = "1 if no nightly backup in its directory was reported in time";
    gauges(names::BACKUP_OVERDUE, help, &|record| records.is_overdue(record, SystemTime::now()).into())?;
    let help = "The time of the newest backup that it has seen there, since 1970; 0: none";
    gauges(names::BACKUP_TIMESTAMP_SECONDS, help, &|record| {
        record.newest.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default().as_secs()
    })
}
