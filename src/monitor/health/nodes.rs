//! The problems of single nodes. In their texts, "it" is the node.

use super::links::mtu_test;
use super::problem::{Problem, Severity};
use super::report::NodeReport;
use crate::metrics::MOUNT_IS_SILENT;
use keelfs_base::text::size;
use keelfs_raft::{Roster, RosterEntry, ScrubStatus, TargetRole};
use std::collections::BTreeSet;

/// A disk with a smaller share of free space needs attention, unless it has [`AMPLE_BYTES`] left.
const FREE_SHARE_MIN: f64 = 0.1;
const AMPLE_BYTES: u64 = 200 << 30;
/// A node with less space than this will soon be full.
const LOW_BYTES: u64 = 1 << 30;
/// So many crashes in a row give a warning. Fewer may come from a power failure, or from an operator who tests
/// failover.
const CRASHES_MIN: u64 = 3;

pub fn of_nodes(reports: &[NodeReport], roster: &Roster) -> Vec<Problem> {
    let mut problems = Vec::new();
    for report in reports {
        let mut found = vec![of_storage(report), of_replica(report, roster), of_crashes(report)];
        // A node that cannot use its data directory may seem full too, but advice about space would mislead.
        if !report.has_storage_fault() {
            found.extend([of_witness(report, reports), of_space(report)]);
        }
        found.push(of_mount(report));
        problems.extend(found.into_iter().flatten().map(|problem| problem.at(report.id)));
    }
    problems
}

fn is_trial(report: &NodeReport) -> bool {
    report.host.starts_with("127.0.0.1:")
}

fn of_storage(report: &NodeReport) -> Option<Problem> {
    if let Some(missing) = &report.data_missing {
        let what = format!("it may not start again, because {missing}");
        let advice = "stop no node, and follow \"Deleted files of a node\" in docs/disks.md. Often it is enough to move \
                      the file back, or to run `keelfs check --repair`";
        return Some(Problem::warning("data-missing", what, advice));
    }
    let what = format!("it cannot use its disk: {}", report.disk_unusable.as_ref()?);
    let advice =
        "correct that on its machine, where `df -i` and `dmesg` tell more. Delete nothing in its data directory";
    Some(Problem::warning("disk-unusable", what, advice))
}

/// Why the node does not follow the leader. Only the first reason is given, because it can cause the later ones, as a
/// hanging disk makes a node fall behind.
fn of_replica(report: &NodeReport, roster: &Roster) -> Option<Problem> {
    let voter_entry = roster.nodes.get(&report.id).filter(|entry| entry.voter);
    if let Some(why) = &report.error {
        return Some(Problem::warning("node-down", why, advice_for_absence(report, roster)));
    }
    if report.shutting_down {
        let advice = "before you stop another node, run `keelfs status --wait`";
        return Some(Problem::warning("shutting-down", "its machine is shutting down", advice));
    }
    if report.disk_hangs {
        let advice = "look for errors with `dmesg` on its machine. If the disk has failed, replace the node";
        return Some(Problem::warning("disk-hangs", "its disk hangs", advice));
    }
    if voter_entry.is_some_and(|entry| entry.answers == Some(false)) {
        let advice = "if this lasts, check its disk, and run `keelfs doctor` on the machine of the leader";
        return Some(Problem::warning("node-cut-off", "it runs, but the leader does not reach it", advice));
    }
    // A full node falls behind too, but `of_space` reports that.
    if report.is_behind() && report.storage_full != Some(true) {
        let severity = if voter_entry.is_some() { Severity::Warning } else { Severity::Notice };
        let what = report.progress().unwrap_or("it is behind the leader".into());
        let advice = format!(
            "wait until it has caught up. If it makes no progress, a wrong MTU is a likely cause: on the leader's machine, \
             {}. Otherwise run `keelfs doctor` on its machine, and `keelfs check --repair`",
            mtu_test(report)
        );
        return Some(Problem { severity, ..Problem::warning("node-behind", what, advice) });
    }
    let advice = "if this lasts, run `keelfs doctor` on its machine";
    report.lacks_metrics.then(|| Problem::warning("no-metrics", "it has not sent its metrics in time", advice))
}

/// Such a node still counts as ready for the majority: it works between its crashes, and the remedy may be a reboot or
/// an upgrade.
fn of_crashes(report: &NodeReport) -> Option<Problem> {
    let crashes = report.crashes.filter(|crashes| *crashes >= CRASHES_MIN)?;
    let what = format!("it has crashed {crashes} times in a row");
    let advice = "its log and `dmesg` on its machine give the reason, such as a lack of memory. This ends after an hour \
                  without a crash, or with an orderly restart of the node";
    Some(Problem::warning("node-crashes", what, advice))
}

fn advice_for_absence(report: &NodeReport, roster: &Roster) -> String {
    let is_successor = |entry: &RosterEntry| !entry.voter && entry.member.becomes == TargetRole::Instead(report.id);
    let answers_leader = roster.nodes.get(&report.id).is_some_and(|entry| entry.answers == Some(true));
    match roster.nodes.iter().find(|(_, entry)| is_successor(entry)) {
        Some((new, _)) => format!("node {new} replaces it, once that has caught up"),
        None if is_trial(report) => {
            format!("start it again, in a trial cluster with `keelfs cluster restart {}`", report.id)
        }
        None if answers_leader => {
            "the leader still reaches it. If this lasts, check the route and the firewall between this machine and it"
                .into()
        }
        None if report.may_be_rebooting() => {
            "if its machine reboots, wait. Otherwise start its machine, or run `keelfs doctor` there".into()
        }
        None => "start its machine, or run `keelfs doctor` there. If the machine is lost for good, replace it \
                 (docs/membership.md)"
            .into(),
    }
}

fn of_space(report: &NodeReport) -> Option<Problem> {
    let advice = match report.witness {
        // Deleted files free nothing on a witness.
        Some(_) => "free space on its disk",
        None => "delete files, free space on its disk, or move to a larger disk (docs/disks.md)",
    };
    let is_full = report.storage_full?;
    if is_full {
        return Some(Problem::warning("disk-full", "its disk is full, so it stores no new data", advice));
    }
    let free = report.free_bytes?;
    // Earlier releases do not tell the size of their disk.
    let disk_bytes = report.disk_bytes.unwrap_or(free + report.log_bytes.unwrap_or(0));
    // A trial cluster, as on a laptop, needs far less space.
    let ample_bytes = if is_trial(report) { LOW_BYTES } else { AMPLE_BYTES };
    // `free` includes the unused rest of the log's last segment, up to 64 MiB. On a full disk of 200 MiB, that rest
    // alone can exceed a tenth. So a tiny disk is judged as if its size were `LOW_BYTES`.
    let free_min = FREE_SHARE_MIN * disk_bytes.max(LOW_BYTES) as f64;
    let is_share_small = (free as f64) < free_min;
    if is_share_small && free < ample_bytes {
        let of_all = report.disk_bytes.map(|bytes| format!(" of {}", size(bytes))).unwrap_or_default();
        let what = format!("its disk has only {}{of_all} free", size(free));
        return Some(Problem::warning("disk-fills-up", what, advice));
    }
    (free < LOW_BYTES).then(|| Problem::notice("little-space", format!("it has only {} free", size(free)), advice))
}

/// While a data node is away, a witness keeps the new data in its place, and so fills up.
fn of_witness(report: &NodeReport, all: &[NodeReport]) -> Option<Problem> {
    let witness = report.witness.as_ref()?;
    let free = report.free_bytes?;
    let burden = witness.burden()?;
    let absent = witness.kept_for.first()?;
    if free >= LOW_BYTES.max(witness.kept_bytes?) {
        let what = format!("this witness {burden}, and has {} free", size(free));
        let advice = format!("that space is freed when node {absent} has caught up");
        return Some(Problem::notice("witness-stands-in", what, advice));
    }
    let space =
        if report.storage_full == Some(true) { "is full".into() } else { format!("has only {} free", size(free)) };
    let is_absent_full = all.iter().any(|other| other.id == *absent && other.storage_full == Some(true));
    let advice = if is_absent_full {
        format!("node {absent} is full: delete files, or free space on the disk of that node (docs/disks.md)")
    } else {
        format!(
            "files cannot grow while it is full, and deleting old files does not help. Let node {absent} catch up, or \
             replace it, or enlarge this disk. To continue with fewer copies, run `keelfs member remove {absent} {}` \
             (docs/witness.md)",
            report.id
        )
    };
    Some(Problem::warning("witness-fills-up", format!("this witness {burden}, and {space}"), advice))
}

/// A mount that is down is expected while the machine shuts down.
fn of_mount(report: &NodeReport) -> Option<Problem> {
    let why = report.mount_failure.as_ref()?;
    let what = format!("its mount at {} is down: {why}", report.mount.as_ref()?.display());
    let advice = if why == MOUNT_IS_SILENT {
        "if this lasts, programs there hang: run `keelfs doctor` on its machine"
    } else {
        "to mount again, restart the node, as with `systemctl restart keelfs`. If it needs no mount, first remove its \
         setting `mount`, or --mount"
    };
    (!report.shutting_down).then(|| Problem::warning("mount-down", what, advice))
}

/// Damage that the node itself has found.
pub fn damage(report: &NodeReport) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(compared) = &report.compared
        && !compared.differ.is_empty()
    {
        let what = format!("its state after entry {} differs from that of {:?}", compared.index, compared.differ);
        problems.push(Problem::warning("state-differs", what, "compare all nodes with `keelfs check`").at(report.id));
    }
    if let Some(scrub) = &report.scrub
        && scrub.damaged > 0
    {
        problems.push(of_scrub(scrub).at(report.id));
    }
    problems
}

/// Repaired damage is reported too, because it is often the first sign of a failing disk.
fn of_scrub(scrub: &ScrubStatus) -> Problem {
    let left = scrub.damaged.saturating_sub(scrub.mended);
    if left == 0 {
        let what = format!("damaged records that were repaired: {}", scrub.mended);
        let advice = "check its disk with `smartctl`. This ends when a scrub or `keelfs check --data` finds no damage";
        return Problem::warning("damage-repaired", what, advice);
    }
    let what = format!("damaged records that are not repaired: {left}{}", in_files([scrub]));
    Problem::warning("damage", what, "run `keelfs check --repair`, which repairs them, or says which files to restore")
}

/// The end of a sentence that names the files with unrepaired damage, as in `, in /a, /b`.
pub fn in_files<'a>(scrubs: impl IntoIterator<Item = &'a ScrubStatus>) -> String {
    let scrubs = Vec::from_iter(scrubs);
    let findings = scrubs.iter().flat_map(|scrub| &scrub.findings).filter(|finding| !finding.mended);
    // A scrub counts all damage, but lists only its first findings.
    let unrepaired: u64 = scrubs.iter().map(|scrub| scrub.damaged.saturating_sub(scrub.mended)).sum();
    let more = if unrepaired > findings.clone().count() as u64 { " and perhaps in further files" } else { "" };
    let files: BTreeSet<&str> = findings.flat_map(|finding| &finding.files).map(String::as_str).collect();
    if files.is_empty() { String::new() } else { format!(", in {}{more}", Vec::from_iter(files).join(", ")) }
}
