//! `keelfs bench`: how fast a directory is, and what the disk and the network of this machine allow.
//!
//! The [`operations`] use ordinary system calls, so the directory may be on any file system. With `--compare`, each
//! operation runs on one directory after the other, so that both meet the same load of the machine.

mod chart;
mod floor;
mod operations;
mod report;

use crate::cli::args::{BenchArgs, RemoteArgs};
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::console::Progress;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_net::NodeId;
use keelfs_node::signals::Signals;
use operations::{OPERATIONS, TimeLimit, WorkDirectory};
use report::{DISK, Floor, Hardware, OperationRates, Report};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How often a disk sync and a round trip are measured. The fastest time counts.
const TRIES: usize = 10;
/// The number of nodes for the [`floor`], if none has responded.
const DEFAULT_NODES: usize = 5;
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn bench(args: BenchArgs, output: Output) -> ExitResult {
    let mut signals = Signals::listen()?;
    let directories: Vec<PathBuf> = std::iter::once(args.directory).chain(args.compare).collect();
    let round_trip_ms = tokio::select! {
        times = round_trips(&args.remote) => times,
        () = signals.next() => return Err(ExitError::failed("interrupted")),
    };
    let nodes = if round_trip_ms.is_empty() { DEFAULT_NODES } else { round_trip_ms.len() };

    let is_stopped = Arc::new(AtomicBool::new(false));
    let mut measuring = tokio::task::spawn_blocking({
        let directories = directories.clone();
        let is_stopped = is_stopped.clone();
        move || {
            let operations = measure(&directories, args.time, &is_stopped)?;
            let floor = measure_floor(nodes, args.time, &is_stopped);
            ExitResult::Ok((operations, floor))
        }
    });
    let measured = tokio::select! {
        measured = &mut measuring => measured,
        () = signals.next() => {
            // Wait for the thread, which removes its files.
            is_stopped.store(true, Ordering::Relaxed);
            measuring.await
        }
    };
    let (operations, floor) = measured.context(|| "cannot measure".into())??;
    if is_stopped.load(Ordering::Relaxed) {
        return Err(ExitError::failed("interrupted; the files of the benchmark are removed"));
    }

    let machine = Hardware { disk_sync_ms: disk_sync_ms(), round_trip_ms, floor };
    let names = directories.iter().map(|path| path.to_string_lossy().into_owned()).collect();
    let report = Report { directories: names, operations, machine };
    if let Some(path) = &args.chart {
        std::fs::write(path, chart::svg(&report)).context(|| format!("cannot write {}", path.display()))?;
    }
    output.show(&report, || report::text(&report, &directories))
}

/// If `is_stopped` is set, the results are incomplete.
fn measure(directories: &[PathBuf], duration: Duration, is_stopped: &AtomicBool) -> ExitResult<Vec<OperationRates>> {
    let work_directories: Vec<WorkDirectory> =
        directories.iter().map(|directory| WorkDirectory::new(directory)).collect::<ExitResult<_>>()?;
    let mut progress = Progress::new();
    let mut results = Vec::new();
    for (number, operation) in OPERATIONS.iter().enumerate() {
        progress.show(&format!("{} of {}: {}", number + 1, OPERATIONS.len(), operation.name));
        let mut per_second = Vec::new();
        for (work, directory) in work_directories.iter().zip(directories) {
            let started = Instant::now();
            let time = TimeLimit { end: Instant::now() + duration, is_stopped };
            let result = (operation.run)(work, &time);
            let units_done = result.context(|| format!("cannot {} in {}", operation.name, directory.display()))?;
            per_second.push(units_done as f64 / started.elapsed().as_secs_f64());
            if is_stopped.load(Ordering::Relaxed) {
                return Ok(results);
            }
        }
        results.push(OperationRates { name: operation.name, unit: operation.unit, per_second });
    }
    Ok(results)
}

fn measure_floor(nodes: usize, duration: Duration, is_stopped: &AtomicBool) -> Option<Floor> {
    let time = TimeLimit { end: Instant::now() + duration, is_stopped };
    let per_change = floor::measure(Path::new(DISK), nodes, &time).ok()?;
    Some(Floor { nodes, ms: per_change.as_secs_f64() * 1000.0 })
}

fn disk_sync_ms() -> Option<f64> {
    let work = WorkDirectory::new(Path::new(DISK)).ok()?;
    let mut times = Vec::new();
    for _ in 0..TRIES {
        let started = Instant::now();
        let written = work.write_synced();
        if written.is_ok() {
            times.push(started.elapsed());
        }
    }
    fastest_ms(&times)
}

async fn round_trips(remote: &RemoteArgs) -> BTreeMap<NodeId, f64> {
    // Without a cluster, the directories are measured all the same.
    let Ok(remote) = find::cluster(remote) else { return BTreeMap::new() };
    let Ok(members) = remote.members().await else { return BTreeMap::new() };
    let mut found = BTreeMap::new();
    for (node, address) in members {
        let mut times = Vec::new();
        for _ in 0..TRIES {
            let started = Instant::now();
            let response = remote.status_of(address, started + NODE_TIMEOUT).await;
            if response.is_err() {
                break;
            }
            times.push(started.elapsed());
        }
        if let Some(ms) = fastest_ms(&times) {
            found.insert(node, ms);
        }
    }
    found
}

fn fastest_ms(times: &[Duration]) -> Option<f64> {
    times.iter().min().map(|time| time.as_secs_f64() * 1000.0)
}
