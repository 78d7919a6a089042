//! The mount option `notify`, with one test for each rule in docs/kernel.md.

use super::*;
use crate::common::{is_mounted, mount_process, process::shell};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use std::collections::HashMap;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

struct Watches {
    fd: OwnedFd,
    names: HashMap<i32, String>,
    seen: Vec<String>,
}

impl Watches {
    fn of(root: &Path, names: &[&str]) -> Watches {
        let fd = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).expect("inotify");
        let wanted = WatchFlags::ALL_EVENTS - WatchFlags::OPEN - WatchFlags::ACCESS - WatchFlags::CLOSE_NOWRITE;
        let add = |name: &&str| (inotify::add_watch(&fd, root.join(name), wanted).expect("a watch"), name.to_string());
        Watches { names: names.iter().map(add).collect(), fd, seen: Vec::new() }
    }

    /// All events so far, as `WATCHED KIND NAME`. A changed number of links is no event on a mount.
    fn read(&mut self) -> &[String] {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&self.fd, &mut buffer);
        while let Ok(event) = reader.next() {
            let kind = (event.events() - ReadFlags::ISDIR).iter_names().map(|(kind, _)| kind).collect::<String>();
            let name = event.file_name().map_or(String::new(), |name| format!(" {}", name.to_string_lossy()));
            let line = format!("{} {kind}{name}", self.names[&event.wd()]);
            if line != "f ATTRIB" && self.seen.last() != Some(&line) {
                self.seen.push(line);
            }
        }
        &self.seen
    }

    fn until(&mut self, event: &str) -> Vec<String> {
        wait_for(event, || self.read().iter().any(|seen| seen == event).then_some(()));
        std::mem::take(&mut self.seen)
    }
}

/// A cluster with a mount that makes changes, and one with `notify`.
struct Pair {
    cluster: Cluster,
    point: PathBuf,
}

impl Pair {
    fn start(export: &str, options: &str) -> Option<Pair> {
        if !rustix::process::geteuid().is_root() {
            crate::common::skip("only root can mount other file systems");
            return None;
        }
        let cluster = Cluster::start_with(1, [1], &["--tls"]);
        let pair = Pair { point: cluster.outside("point"), cluster };
        pair.change("mkdir team ../point");
        scoped_certificate(&pair.cluster, "key", &["--read-only"]);
        let mut mount = keelfs();
        mount.current_dir(pair.cluster.outside("")).args([
            "mount",
            &format!("{}:{export}", pair.cluster.address(1)),
            "point",
        ]);
        run(mount.args(["--background", "--log=point.log"]).args(options.split(' ')), None, PATIENCE).expect_success();
        Some(pair)
    }

    fn plain() -> Option<Pair> {
        Pair::start("/", "--tls=cluster/keys/client -onotify")
    }

    /// Run a command at the top of the mount that makes changes.
    fn change(&self, command: &str) {
        self.changes(&[command]);
    }

    /// The same for several commands, which one shell runs without a pause.
    fn changes(&self, commands: &[&str]) {
        let script = format!("cd \"$AT\"\n{}", commands.join("\n"));
        shell(&script, &[("AT", self.cluster.at(1))], PATIENCE).expect_success();
    }

    /// Wait until all earlier changes are replayed.
    fn settle(&self) {
        static MARKS: AtomicU32 = AtomicU32::new(0);
        let (mut root, mark) = (Watches::of(&self.point, &["."]), format!("mark{}", MARKS.fetch_add(1, Relaxed)));
        self.changes(&[&format!("mkdir {mark}"), &format!("rmdir {mark}")]);
        root.until(&format!(". DELETE {mark}"));
    }

    fn replay_process(&self) -> Pid {
        let line = [b"keelfs\0replay\0", self.point.as_os_str().as_encoded_bytes(), b"\0"].concat();
        let names = fs::read_dir("/proc").expect("/proc").flatten().map(|entry| entry.file_name());
        let mut pids = names.filter_map(|name| name.to_str()?.parse().ok());
        let found = pids.find(|pid| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|found| found == line));
        found.and_then(Pid::from_raw).expect("a replay process")
    }

    /// The changes of `work` are replayed only afterwards.
    fn delayed(&self, work: impl FnOnce()) {
        self.settle();
        let process = self.replay_process();
        kill_process(process, Signal::STOP).expect("a signal");
        let first = self.cluster.at(1).join("first");
        if fs::remove_dir(&first).is_err() {
            fs::create_dir(&first).expect("a directory");
        }
        work();
        kill_process(process, Signal::CONT).expect("a signal");
    }

    /// Mount a tmpfs at this name, until the result is dropped.
    fn cover(&self, name: &str) -> Covered {
        let path = self.point.join(name);
        rustix::mount::mount("tmpfs", &path, "tmpfs", rustix::mount::MountFlags::empty(), None).expect("a tmpfs");
        Covered(path)
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        println!("{}", text(&self.cluster.outside("point.log")));
        self.cluster.keelfs(&["umount", "--lazy", self.point.to_str().expect("a path")]);
    }
}

struct Covered(PathBuf);

impl Drop for Covered {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.0, rustix::mount::UnmountFlags::DETACH);
    }
}

/// Holds [V17].
#[test]
fn events_are_those_of_a_local_disk() {
    const STEPS: [&str; 15] = [
        "echo one >a",
        "echo two >>f",
        "chmod 600 a",
        "mv a d/b",
        "ln -s b d/link",
        "ln -s a d/new",
        "mv -T d/new d/link",
        "mv f g",
        "echo new >d/f",
        "mv d/f g",
        "mv d e/d",
        "echo three >e/d/b",
        "rm e/d/b e/d/link",
        "rmdir e/d",
        "rmdir e",
    ];
    let mounts = [("/team", "--tls=cluster/keys/client -onotify"), ("/", "--tls=key -onotify")];
    for (export, options) in mounts {
        let Some(pair) = Pair::start(export, options) else { return };
        let change_both = |command: &str| {
            pair.changes(&["cd ../local", command]);
            pair.changes(&["cd team", command]);
        };
        pair.change("mkdir ../local");
        change_both("mkdir d e");
        change_both("echo old >f");
        let mut root = Watches::of(&pair.point, &["."]);
        pair.change("touch team");
        root.until(". ATTRIB");
        let [mut local, mut remote] =
            [&pair.cluster.outside("local"), &pair.point].map(|root| Watches::of(root, &[".", "d", "e", "f"]));
        for step in STEPS {
            change_both(step);
            let (mut expected, mut seen) = (local.read().to_vec(), Vec::new());
            local.seen.clear();
            for _ in 0..400 {
                if expected.iter().all(|event| remote.read().contains(event)) {
                    break;
                }
                std::thread::sleep(Duration::from_millis(100));
            }
            seen.append(&mut remote.seen);
            // A mount merges writes.
            for events in [&mut expected, &mut seen] {
                let mut known = std::collections::HashSet::new();
                events.retain(|event| known.insert(event.clone()));
            }
            assert_eq!(seen, expected, "{step}");
        }
        assert_eq!(fs::write(pair.point.join("x"), "").is_err(), options.contains("=key"), "that key may only read");
    }
}

#[test]
fn the_replay_process_ends_with_a_killed_mount_and_lost_events_are_made_up_for() {
    let Some(pair) = Pair::plain() else { return };
    pair.changes(&["mkdir d", ": >d/f"]);
    pair.settle();
    let mut watches = Watches::of(&pair.point, &["d", "d/f"]);
    let process = pair.replay_process();
    let descriptors = fs::read_dir(format!("/proc/{}/fd", process.as_raw_pid())).expect("its descriptors").flatten();
    assert!(descriptors.flat_map(|fd| fs::read_link(fd.path())).all(|target| target != Path::new("/dev/fuse")));
    kill_process(process, Signal::KILL).expect("a signal");
    pair.change("chmod 700 d");
    watches.until("d ATTRIB");
    // With paths so long, the events of the restore are too large for one entry.
    let deep = format!("d/{}", vec!["n".repeat(250); 12].join("/"));
    pair.change(&format!("mkdir -p {deep}"));
    finished(&pair.cluster, "backup /d --to d.tar").expect_success();
    pair.changes(&["echo changed >d/f", &format!("cd {deep}"), "touch $(seq 400)"]);
    finished(&pair.cluster, "restore d.tar /d --replace").expect_success();
    assert!(watches.until("d/f DELETE_SELF").contains(&"d ATTRIB".into()));

    let process = pair.replay_process();
    kill_process(mount_process(&pair.point).expect("a process"), Signal::KILL).expect("a signal");
    let line = format!("/proc/{}/cmdline", process.as_raw_pid());
    wait_for("the end of the replay process", || text(Path::new(&line)).is_empty().then_some(()));
}

#[test]
fn a_replay_process_that_hangs_is_replaced() {
    let Some(pair) = Pair::plain() else { return };
    pair.change(": >f");
    pair.settle();
    let mut watches = Watches::of(&pair.point, &["f"]);
    kill_process(pair.replay_process(), Signal::STOP).expect("a signal");
    pair.change("echo more >>f");
    watches.until("f MODIFY");
}

#[test]
fn an_event_survives_an_outage_between_its_plan_and_its_replay() {
    let Some(pair) = Pair::start("/", "--tls=cluster/keys/client -onotify,consistency=quorum") else { return };
    let mut watches = Watches::of(&pair.point, &["."]);
    pair.delayed(|| {
        // Meanwhile, the mount plans the event of the directory `first`, which `delayed` has created.
        std::thread::sleep(Duration::from_secs(1));
        pair.cluster.signal(1, "STOP");
    });
    // Longer than a request of the replay process waits.
    std::thread::sleep(Duration::from_secs(4));
    pair.cluster.signal(1, "CONT");
    let is_news = |event: &String| event == ". CREATE first" || event == ". ATTRIB";
    wait_for("the event or its substitute", || watches.read().iter().any(is_news).then_some(()));
}

#[test]
fn a_replay_changes_nothing_in_the_tree() {
    let Some(pair) = Pair::plain() else { return };
    pair.delayed(|| {
        pair.changes(&[
            "echo old >f",
            "mv f g",
            "rm g",
            "mkdir d",
            "rmdir d",
            "echo new >f",
            "echo new >g",
            "mkdir d",
            "touch -d @5 f",
        ])
    });
    pair.settle();
    assert_eq!([text(&pair.point.join("f")), text(&pair.point.join("g"))], ["new\n"; 2]);
    assert!(pair.point.join("d").is_dir() && pair.point.join("f").metadata().expect("a stat").mtime() == 5);
}

#[test]
fn a_replay_changes_no_other_file_system() {
    let Some(pair) = Pair::plain() else { return };
    pair.changes(&["mkdir d", ": >d/f", ": >f"]);
    for name in ["d", ""] {
        let (_watches, mut covered) = (Watches::of(&pair.point, &["d"]), None);
        let directory = pair.point.join(name);
        pair.delayed(|| {
            covered = Some(pair.cover(name));
            fs::write(directory.join("f"), "precious").expect("a file");
            pair.changes(&[&format!("cd ./{name}"), "rm f", ": >new"]);
        });
        match name {
            "d" => pair.settle(),
            _ => wait_for("a warning", || {
                text(&pair.cluster.outside("point.log")).contains("no longer at its place").then_some(())
            }),
        }
        assert_eq!(
            (text(&directory.join("f")), fs::read_dir(&directory).expect("a listing").count()),
            ("precious".into(), 1)
        );
    }
}

#[test]
fn no_other_process_sees_the_past() {
    let Some(pair) = Pair::plain() else { return };
    let (there, here, is_done) = (pair.cluster.at(1), &pair.point, AtomicBool::new(false));
    fs::write(there.join("f"), "").expect("a file");
    std::thread::scope(|scope| {
        let looking = scope.spawn(|| {
            let mut last = 0;
            while !is_done.load(Relaxed) {
                let found = here.join("f").metadata().expect("the file always exists");
                assert!(found.ino() >= last && found.ino() < 1 << 40, "inode {} after {last}", found.ino());
                last = found.ino();
            }
        });
        for _ in (0..300).take_while(|_| !looking.is_finished()) {
            fs::write(there.join("new"), "")
                .and_then(|()| fs::rename(there.join("new"), there.join("f")))
                .expect("a replacement");
        }
        is_done.store(true, Relaxed);
    });
}

#[test]
fn a_file_keeps_its_watches_until_it_has_no_name() {
    let Some(pair) = Pair::plain() else { return };
    pair.change(": >a");
    pair.settle();
    let mut watches = Watches::of(&pair.point, &["a"]);
    pair.delayed(|| pair.changes(&["ln a b", "rm a", "ln b c", ": >new", "mv new c"]));
    pair.settle();
    pair.change("echo more >>b");
    let seen = watches.until("a CLOSE_WRITE");
    assert!(!seen.iter().any(|event| event.contains("SELF")), "{seen:?}");
    // Its directory disappears between the plan of the removal and its execution.
    pair.changes(&["mkdir d", "mv b d"]);
    pair.settle();
    kill_process(pair.replay_process(), Signal::STOP).expect("a signal");
    pair.changes(&["rm d/b", "sleep 0.3", "rmdir d"]);
    kill_process(pair.replay_process(), Signal::CONT).expect("a signal");
    watches.until("a DELETE_SELF");
}

#[test]
fn a_name_that_is_in_use_is_left_alone() {
    let Some(pair) = Pair::plain() else { return };
    let (mut covered, mut open) = (None, None);
    pair.delayed(|| {
        pair.change("mkdir d");
        covered = Some(pair.cover("d"));
    });
    pair.settle();
    assert!(is_mounted(&pair.point.join("d")));
    pair.delayed(|| {
        pair.change(": >f");
        open = File::open(pair.point.join("f")).ok();
        std::thread::sleep(Duration::from_millis(1500));
    });
    pair.settle();
    let link = format!("/proc/self/fd/{}", open.as_ref().expect("the file").as_raw_fd());
    assert_eq!(fs::read_link(link).expect("its path"), pair.point.join("f"));
}

#[test]
fn each_file_of_a_drop_folder_is_announced_once() {
    let Some(pair) = Pair::plain() else { return };
    let mut watches = Watches::of(&pair.point, &["team"]);
    pair.change(include_str!("notify/drop-folder.sh"));
    let seen = watches.until("team CLOSE_WRITE last");
    for n in 1..=60 {
        let events = [format!("MOVED_TO {n}.pdf"), format!("CLOSE_WRITE {n}.pdf"), format!("CLOSE_WRITE {n}.exe")];
        assert_eq!(events.map(|event| seen.iter().filter(|seen| seen.ends_with(&event)).count()), [1, 0, 1], "{n}");
    }
}

#[test]
fn late_events_are_raised_for_names_that_were_only_looked_at() {
    let Some(pair) = Pair::plain() else { return };
    pair.changes(&["mkdir -p old/sub", ": >old/sub/f"]);
    pair.settle();
    let mut watches = Watches::of(&pair.point, &["team", "old", "old/sub"]);
    let removed = File::open(pair.point.join("old/sub")).expect("a directory");
    pair.delayed(|| {
        pair.changes(&["rm -r old", "mkdir team/d", ": >team/f", "ls -lR ../point", "! ls ../point/old"]);
        std::thread::sleep(Duration::from_secs(3));
        std::thread::spawn(move || removed.metadata());
        std::thread::sleep(Duration::from_millis(100));
    });
    pair.settle();
    for event in ["old/sub DELETE f", "old DELETE sub", "team CREATE d", "team CREATE f"] {
        assert!(watches.read().contains(&event.into()), "{event}: {:?}", watches.seen);
    }
}

#[test]
fn a_restore_deletes_the_old_entries_and_creates_the_new_ones() {
    let Some(pair) = Pair::plain() else { return };
    pair.changes(&["mkdir team/d", "tar -cf ../team.tar -C team .", "mv team/d team/old"]);
    pair.settle();
    let mut watches = Watches::of(&pair.point, &["team"]);
    finished(&pair.cluster, "restore team.tar /team --replace").expect_success();
    finished(&pair.cluster, "restore team.tar /team/new").expect_success();
    pair.settle();
    let seen: Vec<_> =
        watches.read().iter().filter(|seen| !seen.contains("ATTRIB") && !seen.contains(".keelfs")).collect();
    assert_eq!(seen, ["team DELETE old", "team CREATE d", "team CREATE new"]);
}
