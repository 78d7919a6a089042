use super::*;
use crate::cluster::shell::SOURCES;
use crate::common::lacks;

const STUBBORN: &str = include_str!("lock/stubborn.sh");

fn hold(cluster: &Cluster, name: &str, options: &str, script: &str) -> Running {
    Running::start(
        cluster,
        name,
        command(cluster, &format!("lock {options} -- sh -c")).arg(script).env("SOURCES", SOURCES),
    )
}

fn shell(cluster: &Cluster, options: &str, script: &str) -> Finished {
    run(command(cluster, &format!("lock {options} -- sh -c")).arg(script), Some("input"), PATIENCE)
}

/// Holds [L11].
#[test]
fn a_later_holder_gets_a_higher_token_even_on_a_new_file() {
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
    let shared = token("/l --shared");
    let next = token("/l --wait 0");
    assert!(first <= shared && shared < next, "{first} {shared} {next}");
}

/// Holds [L11].
#[test]
fn a_lock_excludes_mounts_and_other_holders() {
    let cluster = Cluster::start(3, [1]);
    let inside = shell(&cluster, "/l", include_str!("lock/exclusive.sh"));
    expect_exit(&inside, 42, "");
    assert_eq!(inside.stdout, "input");
    expect_exit(&shell(&cluster, "/l --shared", include_str!("lock/shared.sh")), 42, "");
    expect_exit(&shell(&cluster, "/l", "kill -USR1 $$"), 128 + libc::SIGUSR1, "");
    shell(&cluster, "/l", include_str!("lock/orphan.sh")).expect_success();
    assert!(cluster.outside("held").exists(), "the lock lasts as long as any process of the command");
}

#[test]
fn a_command_that_cannot_run_under_its_lock_gets_the_reason() {
    let cluster = Cluster::start(3, []);
    expect_exit(&finished(&cluster, "lock /l -- ./missing"), 127, "cannot run ./missing");
    expect_exit(&finished(&cluster, "lock / -- true"), 1, "is a directory");
    expect_exit(&finished(&cluster, "lock /missing/l -- true"), 4, "no such file");
    expect_exit(&finished(&cluster, "lock /l --ttl 1s -- true"), 2, "from 2 seconds");
    expect_exit(&finished(&cluster, "lock /l --publish /l=x -- true"), 2, "it is the locked file");
    expect_exit(&finished(&cluster, "lock /k --publish /l=x --publish /missing/x=x -- true"), 4, "no such file");
}

/// Holds [L11].
#[test]
fn a_waiter_times_out_or_is_interrupted_or_locks_the_file_that_is_there_in_the_end() {
    let cluster = Cluster::start(3, [1]);
    let file = File::create(cluster.at(1).join("l")).expect("a file");
    file.lock().expect("a lock");
    for wait in ["0", "300ms"] {
        expect_exit(&finished(&cluster, &format!("lock /l --wait {wait} -- true")), 6, "somebody else holds it");
    }
    let mut waiters = ["first", "second"].map(|name| hold(&cluster, name, "/l", include_str!("lock/is-held.sh")));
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
    let mut cut_off = begin("cut-off", include_str!("lock/in-other-group.sh"));
    assert_eq!(stopped.exit_code(), None);
    (1..=3).for_each(|node| cluster.signal(node, "STOP"));
    assert_eq!(cut_off.exit_code(), Some(5));
    (1..=3).for_each(|node| cluster.signal(node, "CONT"));
    shell(&cluster, "/l", include_str!("lock/five-tokens.sh")).expect_success();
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
    let mut holder = hold(&cluster, "holder", &options, include_str!("lock/until-terminated.sh"));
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
    if lacks("python3") {
        return;
    }
    let cluster = Cluster::start(1, []);
    let lock = command(&cluster, "lock /l -- head -n1");
    let mut terminal = Command::new("python3");
    terminal.args(["-c", include_str!("in_terminal.py"), "sh", "-c", include_str!("lock/two-readers.sh"), "sh"]);
    terminal.arg(lock.get_program()).args(lock.get_args());
    let shown = run(&mut terminal, Some("one\ntwo\n"), PATIENCE).expect_success().stdout;
    assert!(shown.contains("first:one") && shown.contains("second:two"), "{shown}");
}
