//! What nodes and mounts report about their process. The metrics `process_*` have the names that all exporters for
//! Prometheus use. A value that cannot be read from /proc is taken as 0.

use super::text::Writer;
use keelfs_base::proc;
use keelfs_base::telemetry::{lines, stalls};
use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};
use std::fmt::Result;
use std::fs::{read_dir, read_to_string};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The length of a clock tick, the unit of times in /proc. Linux fixes it at 10 ms on all common architectures.
const CLOCK_TICK_MS: u64 = 10;

pub fn write(writer: &mut Writer) -> Result {
    writer.info("keelfs_build", "The version of the program", &[("version", crate::VERSION)])?;
    let help = "The longest time for which the tasks of this process did not run";
    writer.gauge("keelfs_longest_stall_seconds", help, stalls::longest().as_secs_f64())?;
    writer.counter(
        "keelfs_dropped_log_lines",
        "Lines that the log of this process did not take",
        lines::dropped() as f64,
    )?;
    let cpu = elapsed(ClockId::ProcessCPUTime).as_secs_f64();
    writer.counter("process_cpu_seconds", "Processor time that this process has used", cpu)?;
    writer.gauge("process_start_time_seconds", "When this process started, since 1970", started().as_secs_f64())?;
    writer.gauge("process_resident_memory_bytes", "Memory of this process", resident_bytes())?;
    let files = read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64);
    writer.gauge("process_open_fds", "Open files and connections of this process", files)?;
    let files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    writer.gauge("process_max_fds", "The most files and connections that this process may open", files_max)
}

fn elapsed(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

/// The start of this process, since 1970.
fn started() -> Duration {
    // /proc gives the start in clock ticks since the boot.
    let start_ticks = Stat::from_file("/proc/self/stat").map_or(0, |stat| stat.starttime);
    let age = elapsed(ClockId::Boottime).saturating_sub(Duration::from_millis(start_ticks * CLOCK_TICK_MS));
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(age)
}

fn resident_bytes() -> u64 {
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    let number = proc::field(&status, "VmRSS:").and_then(|value| value.strip_suffix(" kB"));
    let kib: u64 = number.and_then(|number| number.parse().ok()).unwrap_or(0);
    kib << 10
}
