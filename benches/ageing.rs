//! What worn files cost a node, as docs/scale.md gives it. Each measurement has a new cluster of one node.
//!
//! `cargo bench --bench ageing -- [JOB…]` runs `logs`, `pages`, `trimmed` and `restless`, or those that are named.
//! `long-logs` has ten times the lines. `KEELFS_MOUNT_OPTIONS` has the options of the mount.

use std::fs::{self, File};
use std::io::{Result, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
const FILES: u64 = 8;
const PAGE_BYTES: u64 = 4096;
const DATABASE_BYTES: u64 = 32 * MIB;
const REST: Duration = Duration::from_secs(120);
/// How often the job `restless` overwrites each page, on average.
const RESTLESS_ROUNDS: u64 = 5;

fn main() -> Result<()> {
    let mut jobs: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    if jobs.is_empty() {
        jobs = ["logs", "pages", "trimmed", "restless"].map(String::from).into();
    }
    for job in jobs {
        println!("{job}");
        match job.as_str() {
            "logs" => compare(|file| append_lines(file, 25_000))?,
            "long-logs" => compare(|file| append_lines(file, 250_000))?,
            "pages" => compare(|file| fill(file, DATABASE_BYTES).and_then(|()| overwrite_pages(file, 2)))?,
            "trimmed" => compare(write_ahead_and_trim)?,
            "restless" => ["off", "on"].into_iter().try_for_each(restless)?,
            _ => panic!("there is no job {job}"),
        }
    }
    Ok(())
}

fn append_lines(mut file: &File, count: u64) -> Result<()> {
    (0..count).try_for_each(|number| file.write_all(format!("{number:099}\n").as_bytes()))
}

fn fill(mut file: &File, bytes: u64) -> Result<()> {
    file.write_all(&vec![1; bytes as usize])
}

fn overwrite_pages(file: &File, rounds: u64) -> Result<()> {
    let (mut random, pages) = (fastrand::Rng::with_seed(1), DATABASE_BYTES / PAGE_BYTES);
    (0..rounds * pages).try_for_each(|_| file.write_all_at(&[2; PAGE_BYTES as usize], random.u64(..pages) * PAGE_BYTES))
}

fn write_ahead_and_trim(file: &File) -> Result<()> {
    let (ahead, record) = (vec![3; 1000 << 10], 16 << 10);
    for number in 0..100 {
        file.write_all_at(&ahead, number * record)?;
        file.set_len((number + 1) * record)?;
    }
    Ok(())
}

/// The files of a job after a rest, and files of their size that were written in one go.
fn compare(job: impl Fn(&File) -> Result<()> + Sync) -> Result<()> {
    let aged = Node::start("on")?;
    aged.on_all_files(job)?;
    let bytes = aged.file(0).metadata()?.len();
    sleep(REST);
    aged.report("aged")?;
    drop(aged);
    let fresh = Node::start("on")?;
    fresh.on_all_files(|file| fill(file, bytes))?;
    fresh.report("fresh")
}

fn restless(rewriting: &'static str) -> Result<()> {
    let node = Node::start(rewriting)?;
    node.on_all_files(|file| fill(file, DATABASE_BYTES))?;
    let (began, segment, mut most) = (Instant::now(), node.last_segment()?, 0.0_f64);
    scope(|threads| {
        let writers = threads.spawn(|| node.on_all_files(|file| overwrite_pages(file, RESTLESS_ROUNDS)));
        while !writers.is_finished() {
            most = most.max(node.metric("keelfs_log_size_bytes"));
            sleep(Duration::from_millis(500));
        }
        writers.join().expect("no panic")
    })?;
    let (seconds, data) = (began.elapsed().as_secs_f64(), (FILES * DATABASE_BYTES) as f64);
    let logged = ((node.last_segment()? - segment) * 64 * MIB) as f64 / (RESTLESS_ROUNDS as f64 * data);
    println!(
        "  rewriting {rewriting}: {seconds:.1} s, disk {:.2} times the data, {logged:.2} bytes of log a byte",
        most / data
    );
    Ok(())
}

struct Node {
    directory: tempfile::TempDir,
    rewriting: &'static str,
}

impl Node {
    fn start(rewriting: &'static str) -> Result<Node> {
        let node = Node { directory: tempfile::tempdir()?, rewriting };
        let options = std::env::var("KEELFS_MOUNT_OPTIONS").unwrap_or("rw".into());
        let port = 20_000 + std::process::id() % 1000 * 10;
        let ports = format!("--base-port {port} --cs733-base-port {}", port + 5);
        node.keelfs(&format!("cluster start --nodes 1 --mount 1=mnt -o {options} {ports}"));
        Ok(node)
    }

    fn keelfs(&self, line: &str) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keelfs"));
        command.env("KEELFS_REWRITE", self.rewriting).env_remove("KEELFS_NODES").current_dir(&self.directory);
        let output = command.args(line.split(' ')).output().expect("keelfs");
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into()
    }

    fn metric(&self, name: &str) -> f64 {
        self.keelfs("metrics").lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).expect(name)
    }

    fn file(&self, number: u64) -> PathBuf {
        self.directory.path().join(format!("mnt/{number}"))
    }

    fn on_all_files(&self, job: impl Fn(&File) -> Result<()> + Sync) -> Result<()> {
        let run = &|number| {
            let file = File::options().create(true).truncate(false).write(true).open(self.file(number))?;
            job(&file).and_then(|()| file.sync_all())
        };
        scope(|threads| {
            let writers: Vec<_> = (0..FILES).map(|number| threads.spawn(move || run(number))).collect();
            writers.into_iter().try_for_each(|writer| writer.join().expect("no panic"))
        })
    }

    fn segments(&self) -> Result<impl Iterator<Item = PathBuf>> {
        let paths = self.directory.path().join("cluster/node-1/log").read_dir()?.flatten().map(|entry| entry.path());
        Ok(paths.filter(|path| path.extension() == Some("seg".as_ref())))
    }

    fn last_segment(&self) -> Result<u64> {
        Ok(self.segments()?.filter_map(|path| path.file_stem()?.to_str()?.parse().ok()).max().unwrap_or(0))
    }

    /// Restarts empty the caches of the node and of the mount, whose sizes have fixed limits.
    fn report(&self, name: &str) -> Result<()> {
        let mebibytes = |metric| self.metric(metric) / MIB as f64;
        let (data, disk) = (mebibytes("keelfs_file_bytes"), mebibytes("keelfs_log_size_bytes"));
        let (mut memory, mut seconds) = ([0.0; 3], [0.0; 3]);
        for run in 0..3 {
            self.keelfs("cluster stop");
            self.keelfs("cluster start");
            memory[run] = mebibytes("process_resident_memory_bytes");
            self.segments()?.try_for_each(|segment| drop_pages(&segment))?;
            let began = Instant::now();
            (0..FILES).try_for_each(|number| fs::read(self.file(number)).map(drop))?;
            seconds[run] = began.elapsed().as_secs_f64();
        }
        let (memory, seconds, extents) = (median(memory), median(seconds), self.metric("keelfs_extents"));
        println!(
            "  {name}: {data:.0} MiB in {extents} extents, disk {disk:.0} MiB, memory {memory:.1} MiB, read in {seconds:.3} s"
        );
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.keelfs("cluster stop");
    }
}

fn drop_pages(path: &Path) -> Result<()> {
    Ok(rustix::fs::fadvise(File::open(path)?, 0, None, rustix::fs::Advice::DontNeed)?)
}

fn median(mut values: [f64; 3]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[1]
}
