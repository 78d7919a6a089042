use super::*;

/// Prints its token again and again from a child process, and ignores SIGTERM.
const STUBBORN: &str =
    "trap '' TERM; (for i in $(seq 3000); do echo $KEELFS_LOCK_TOKEN | tee -a tokens; sleep 0.05; done) & wait";

fn hold(cluster: &Cluster, name: &str, options: &str, script: &str) -> Running {
    Running::start(cluster, name, command(cluster, &format!("lock {options} -- sh -c")).arg(script))
}

fn shell(cluster: &Cluster, options: &str, script: &str) -> Finished {
    run(command(cluster, &format!("lock {options} -- sh -c")).arg(script), Some("input"), PATIENCE)
}

/// Holds [L11].
#[test]
fn a_lock_excludes_mounts_and_other_holders() {
    let cluster = Cluster::start(3, [1]);
    let token = |options| {
        shell(&cluster, options, "echo $KEELFS_LOCK_TOKEN")
            .expect_success()
            .stdout
            .trim()
            .parse::<u64>()
            .expect("a token")
    };
    let first = token("/l");
    fs::remove_file(cluster.at(1).join("l")).expect("the file that the lock has created");
    let (shared, next) = (token("/l --shared"), token("/l --wait 0"));
    assert!(first <= shared && shared < next, "{first} {shared} {next}");

    let inside = shell(&cluster, "/l", "cat; flock -sn mnt1/l true || exit 42");
    expect_exit(&inside, 42, "");
    assert_eq!(inside.stdout, "input");
    shell(&cluster, "/l --shared", "flock -sn mnt1/l true && ! flock -n mnt1/l true").expect_success();
    expect_exit(&shell(&cluster, "/l", "kill -USR1 $$"), 128 + libc::SIGUSR1, "");
    shell(&cluster, "/l", "(sleep 0.5; flock -n mnt1/l true || touch held) & exit").expect_success();
    assert!(cluster.outside("held").exists(), "the lock lasts as long as any process of the command");
    expect_exit(&finished(&cluster, "lock /l -- ./missing"), 127, "cannot run ./missing");
    expect_exit(&finished(&cluster, "lock / -- true"), 1, "is a directory");
    expect_exit(&finished(&cluster, "lock /missing/l -- true"), 4, "no such file");
    expect_exit(&finished(&cluster, "lock /l --ttl 1s -- true"), 2, "from 2 seconds");
    expect_exit(&finished(&cluster, "lock /l --publish /l=x -- true"), 2, "it is the locked file");
    expect_exit(&finished(&cluster, "lock /k --publish /l=x --publish /missing/x=x -- true"), 4, "no such file");

    let file = File::open(cluster.at(1).join("l")).expect("an open");
    file.lock().expect("a lock");
    for wait in ["0", "300ms"] {
        expect_exit(&finished(&cluster, &format!("lock /l --wait {wait} -- true")), 6, "somebody else holds it");
    }
    let mut waiters = ["first", "second"].map(|name| hold(&cluster, name, "/l", "flock -n mnt1/l true || echo held"));
    let waiting = || finished(&cluster, "locks").stdout.matches("wait").count();
    wait_for("two waiters", || (waiting() == 2).then_some(()));
    waiters[0].signal(Signal::INT);
    assert_eq!((waiters[0].exit_code(), waiting()), (Some(130), 1));
    // The waiter must lock the file that is at the path then.
    fs::remove_file(cluster.at(1).join("l")).expect("an unlink");
    drop(file);
    assert_eq!((waiters[1].exit_code(), text(&waiters[1].output)), (Some(0), "held\n".into()));
}

/// Holds [L12].
#[test]
fn the_command_ends_before_the_next_one_begins() {
    let cluster = Cluster::start(3, []);
    let begin = |name: &str, script| {
        let holder = hold(&cluster, name, &format!("/l --ttl 4s --publish /leader={name}"), script);
        holder.lines_until("\n");
        assert_eq!(finished(&cluster, "read /leader").stdout, name);
        holder
    };
    let killed = begin("killed", STUBBORN);
    killed.signal(Signal::KILL);
    let mut stopped = begin("stopped", STUBBORN);
    stopped.signal(Signal::STOP);
    // `timeout` makes a process group of its own.
    let in_other_group = format!("timeout 600 sh -c \"{}\"; true", STUBBORN.replace('$', "\\$"));
    let mut cut_off = begin("cut-off", &in_other_group);
    assert_eq!(stopped.exit_code(), None);
    (1..=3).for_each(|node| cluster.signal(node, "STOP"));
    assert_eq!(cut_off.exit_code(), Some(5));
    (1..=3).for_each(|node| cluster.signal(node, "CONT"));
    let last = "for i in 1 2 3 4 5; do echo $KEELFS_LOCK_TOKEN >>tokens; sleep 0.1; done";
    shell(&cluster, "/l", last).expect_success();
    expect_exit(&finished(&cluster, "read /leader"), 4, "");
    let mut tokens: Vec<u64> =
        text(&cluster.outside("tokens")).lines().map(|line| line.parse().expect("a token")).collect();
    tokens.dedup();
    assert!(tokens.is_sorted() && tokens.len() == 4, "{tokens:?}");
}

#[test]
fn a_new_leader_ends_nothing_and_signals_reach_the_command() {
    let cluster = Cluster::start(3, []);
    let options = format!("/l --publish /leader=me --node {}", cluster.address(cluster.wait_for_leader(None)));
    let mut holder = hold(&cluster, "holder", &options, "trap 'exit 9' TERM; echo begun; sleep 600 & wait");
    holder.lines_until("begun");
    cluster.kill_leader();
    // Longer than the lock lasts without a renewal.
    expect_exit(&finished(&cluster, "lock /l --wait 32s -- true"), 6, "");
    assert_eq!(finished(&cluster, "read /leader").stdout, "me");
    holder.signal(Signal::TERM);
    assert_eq!(holder.exit_code(), Some(9));
    finished(&cluster, "lock /l --wait 0 -- true").expect_success();
    expect_exit(&finished(&cluster, "read /leader"), 4, "");
}

#[test]
fn a_command_can_use_the_terminal() {
    let cluster = Cluster::start(1, []);
    let lock = command(&cluster, "lock /l -- head -n1");
    let words: Vec<_> =
        [lock.get_program()].into_iter().chain(lock.get_args()).map(|word| word.to_string_lossy()).collect();
    let script = format!("{} | sed s/^/first:/; sed 's/^/second:/;q'", words.join(" "));
    let mut terminal = Command::new("python3");
    terminal.args(["-c", "import pty, sys; pty.spawn(['sh', '-c', sys.argv[1]])", &script]);
    let shown = run(&mut terminal, Some("one\ntwo\n"), PATIENCE).expect_success().stdout;
    assert!(shown.contains("first:one") && shown.contains("second:two"), "{shown}");
}
