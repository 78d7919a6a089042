//! The scripts, and installing from the source, with programs that only print their arguments in place of cargo and
//! apt-get.

use crate::common::process::{install_program, run};
use crate::common::{PATIENCE, free_ports, lacks, machine};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const START: &[&str] = &["scripts/cluster", "start"];
const BOTH_COMMANDS: &[&[&str]] = &[START, &["scripts/test"]];
/// The scripts ask cargo for its version before they use it.
const NEW_CARGO: &str = "[ \"$1\" != --version ] || exec echo cargo 1.1000.0";
/// The scripts look for these too before they build.
const COMPILERS: [(&str, &str); 2] = [("rustc", "echo rustc 1.1000.0"), ("cc", "true")];

/// A directory whose programs take precedence, and that is the target directory of the build.
struct StandIns(tempfile::TempDir);

impl StandIns {
    fn new(programs: &[(&str, &str)]) -> StandIns {
        let directory = tempfile::tempdir().expect("a directory");
        for (name, script) in COMPILERS.iter().chain(programs) {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            let version = if *name == "cargo" { NEW_CARGO } else { "" };
            let source = directory.path().join("source");
            fs::write(&source, format!("#!/bin/sh\n{version}\n{script}\n")).expect("a script");
            install_program(&source, &path);
        }
        StandIns(directory)
    }

    /// A command in the root of the source.
    fn command(&self, program: &str) -> Command {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").expect("PATH"));
        let mut command = Command::new(program);
        command.current_dir(env!("CARGO_MANIFEST_DIR")).env("PATH", path).env("CARGO_TARGET_DIR", self.0.path());
        command
    }
}

#[test]
fn the_gate_runs_all_steps_and_names_those_that_fail() {
    let gate = |formatter: &str, linter: &str| {
        let programs = [("cargo", formatter), ("shellcheck", linter), ("chromium", "true"), ("mkfs.ext4", "true")];
        let stand_ins = StandIns::new(&programs);
        let mut command = stand_ins.command("scripts/check");
        let finished = run(command.args(["--no-install", "format", "shellcheck"]), None, PATIENCE);
        (finished.succeeded(), finished.stderr.lines().last().unwrap_or_default().to_owned())
    };
    for (formatter, linter, failed) in [("false", "false", "format shellcheck"), ("true", "false", "shellcheck")] {
        let verdict = format!("check: these steps have failed: {failed}. To repeat them: scripts/check {failed}");
        assert_eq!(gate(formatter, linter), (false, verdict));
    }
    let (has_passed, verdict) = gate("true", "true");
    assert!(has_passed && verdict.starts_with("--- passed"), "{verdict}");
}

#[test]
fn the_readme_starts_a_cluster_and_runs_the_tests() {
    crate::common::needs_mounts();
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md")).expect("README.md");
    let examples = readme.split("```sh\n").skip(1).filter_map(|rest| rest.split_once("```"));
    let script: String = examples.map(|(example, _)| example).collect();
    let stand_ins = StandIns::new(&[
        ("apt-get", "true"),
        ("prometheus", "true"),
        ("promtool", "true"),
        ("sudo", "exec \"$@\""),
        ("cargo", "echo cargo \"$@\""),
        ("quick/keelfs", "echo keelfs \"$@\""),
    ]);
    let output = stand_ins.command("sh").args(["-euc", &script]).output().expect("a shell");
    let printed = String::from_utf8_lossy(&output.stdout);
    let commands: Vec<&str> = printed.lines().collect();
    assert!(output.status.success(), "{output:?}");
    assert!(commands[0].starts_with("cargo build --profile quick"), "{printed}");
    assert_eq!(commands[1], "keelfs cluster start");
    assert!(stand_ins.0.path().join("release/keelfs").exists(), "the manual names this program");
    assert!(commands[2..].iter().all(|line| line.contains(" --profile quick ")), "{printed}");
    for selection in ["--lib ", "--test integration ", "--test posix"] {
        let runs =
            |line: &&str| line.starts_with("cargo test ") && !line.contains("--no-run") && line.contains(selection);
        assert!(commands.iter().any(runs), "{selection} is missing: {printed}");
    }
}

#[test]
fn the_readme_names_the_version_of_rust() {
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md")).expect("README.md");
    assert!(readme.contains(concat!("Rust ", env!("CARGO_PKG_RUST_VERSION"))));
}

/// Runs a file of `tests/integration/scripts` in the root of the source, with an empty home directory.
fn run_script(mut bash: Command, name: &str, arguments: &[&str]) {
    let home = tempfile::tempdir().expect("a directory");
    bash.arg(format!("tests/integration/scripts/{name}")).args(arguments);
    bash.current_dir(env!("CARGO_MANIFEST_DIR")).env("HOME", home.path());
    run(&mut bash, None, PATIENCE).expect_success();
}

/// A shell whose mounts and processes end with it.
fn bash_in_namespaces() -> Option<Command> {
    if lacks("namespaces") {
        return None;
    }
    let mut bash = Command::new("unshare");
    bash.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash"]);
    Some(bash)
}

/// Runs a case of `first-start.sh` with each of the commands.
fn first_start(case: &str, commands: &[&[&str]]) {
    // `scripts/cluster start` would stop at that first.
    crate::common::needs_mounts();
    for command in commands {
        run_script(Command::new("bash"), "first-start.sh", &[&[case], *command].concat());
    }
}

fn first_start_as_root(case: &str, commands: &[&[&str]]) {
    for command in commands {
        let Some(bash) = bash_in_namespaces() else { return };
        run_script(bash, "first-start.sh", &[&[case], *command].concat());
    }
}

#[test]
fn another_system_is_refused_and_an_old_kernel_gets_a_warning() {
    first_start("another_system", BOTH_COMMANDS);
    first_start("old_kernel", BOTH_COMMANDS);
}

#[test]
fn an_old_rust_is_not_used() {
    first_start("rust_of_debian", BOTH_COMMANDS);
    first_start("old_toolchain", BOTH_COMMANDS);
    first_start("no_network", BOTH_COMMANDS);
}

#[test]
fn a_bare_image_gets_all_that_a_build_needs() {
    first_start("bare_image", BOTH_COMMANDS);
    first_start("compiler_without_headers", BOTH_COMMANDS);
}

#[test]
fn a_script_that_cannot_install_prints_commands_that_work() {
    first_start("no_installing", BOTH_COMMANDS);
    first_start("no_sudo", BOTH_COMMANDS);
}

#[test]
fn the_tests_run_although_tools_are_missing() {
    first_start("missing_tools", &[&["scripts/test"]]);
}

#[test]
fn the_load_is_bounded_by_the_cgroup_and_the_disk() {
    run_script(Command::new("bash"), "capacity.sh", &[]);
}

#[test]
fn a_typing_error_starts_no_build() {
    first_start("typing_error", &[START]);
}

#[test]
fn a_machine_that_cannot_mount_is_refused_before_the_build() {
    first_start_as_root("no_device", &[START]);
    first_start_as_root("device_of_root", &[START]);
    first_start_as_root("unprivileged_container", &[START]);
    first_start_as_root("no_mount_is_needed", &[START]);
}

#[test]
fn a_machine_that_has_never_booted_gets_the_table_of_mounts() {
    first_start_as_root("no_mount_table", &[START]);
}

#[test]
fn a_target_directory_of_another_user_is_refused() {
    first_start_as_root("target_of_root", BOTH_COMMANDS);
}

#[test]
fn a_refused_mount_says_how_to_stop_the_nodes() {
    machine::reserve(3);
    let Some(mut bash) = bash_in_namespaces() else { return };
    bash.env("KEELFS", env!("CARGO_BIN_EXE_keelfs")).env("PORT", free_ports().to_string());
    run_script(bash, "refused-mount.sh", &[]);
}

/// A renamed test would otherwise return to the quick ones unnoticed.
#[test]
fn each_slow_test_exists() {
    let program = std::env::current_exe().expect("this program");
    let listed = Command::new(program).arg("--list").output().expect("the list of tests").stdout;
    let listed = String::from_utf8_lossy(&listed);
    for name in include_str!("slow.txt").lines().filter(|line| !line.starts_with('#')) {
        assert!(listed.contains(name), "slow.txt: there is no test {name}");
    }
}

#[test]
fn the_tests_end_with_one_line_for_all_programs() {
    let stand_ins = StandIns::new(&[
        ("id", "echo 1000"),
        ("apt-get", "true"),
        ("sudo", "true"),
        ("prometheus", "true"),
        ("promtool", "true"),
        ("cargo", include_str!("scripts/skipping-cargo.sh")),
    ]);
    for (exit_code, remark) in [(0, ""), (101, ", but a program did not build or finish")] {
        let mut command = stand_ins.command("scripts/test");
        command.args(["--test", "posix"]).env("EXIT_CODE", exit_code.to_string());
        let output = command.output().expect("the script runs");
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(exit_code), "{stderr}");
        assert!(stdout.lines().count() == 4 && stdout.lines().all(|line| line.starts_with("test ")), "{stdout}");
        // scripts/check counts these lines, so each must appear once.
        assert_eq!(stderr.matches("SKIPPED: ").count(), 2, "{stderr}");
        assert!(
            stderr.contains("2 skipped: only root can\n") && stderr.contains("1 skipped: needs root\n"),
            "{stderr}"
        );
        assert!(stderr.contains("sudo -E scripts/test --test posix\n"), "{stderr}");
        assert!(stderr.ends_with(&format!(" 13 passed, 0 failed, 3 skipped{remark}\n")), "{stderr}");
    }
}

/// Without a terminal, cargo shows no progress, so the script prints a line each minute. Here, a minute is short, and
/// cargo waits for that line.
#[test]
fn a_long_build_reports_progress_without_a_terminal() {
    let stand_ins = StandIns::new(&[
        ("sleep", include_str!("scripts/short-sleep.sh")),
        ("cargo", include_str!("scripts/slow-cargo.sh")),
        ("release/keelfs", "echo \"$@\""),
    ]);
    let log = stand_ins.0.path().join("log");
    let mut command = stand_ins.command("scripts/cluster");
    command.args(["--no-install", "restart"]).env("LOG", &log).stderr(fs::File::create(&log).expect("a file"));
    let output = command.output().expect("the script runs");
    let logged = fs::read_to_string(&log).expect("the log");
    assert!(output.status.success(), "{logged}");
    assert_eq!(output.stdout, b"cluster restart\n", "{logged}");
}

#[test]
fn replacing_a_release_build_is_announced() {
    let program = "release/build/keelfs/1/out/keelfs";
    let stand_ins = StandIns::new(&[("cargo", "true"), (program, "false"), ("quick/keelfs", "true")]);
    let built = stand_ins.0.path().join(program);
    fs::File::open(&built).and_then(|file| file.set_modified(std::time::UNIX_EPOCH)).expect("an old program");
    fs::hard_link(built, stand_ins.0.path().join("release/keelfs")).expect("a link");
    for is_announced in [true, false] {
        let mut command = stand_ins.command("scripts/cluster");
        let said = run(command.args(["--no-install", "restart"]), None, PATIENCE).expect_success().stderr;
        assert_eq!(said.contains("replacing the older release build"), is_announced, "{said}");
    }
}

#[test]
fn a_cluster_stops_although_the_source_does_not_build() {
    let stand_ins = StandIns::new(&[("cargo", "false"), ("release/keelfs", "echo \"$@\"")]);
    let run = |verb| stand_ins.command("scripts/cluster").args(["--no-install", verb]).output().expect("the script");
    assert_eq!(run("stop").stdout, b"cluster stop\n");
    assert!(!run("restart").status.success());
}

/// `cargo install --git URL` needs exactly one package with a program. It searches all directories except hidden ones.
#[test]
fn cargo_install_finds_exactly_one_package() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let has_program = |manifest: &PathBuf| {
        manifest.with_file_name("src").exists() || fs::read_to_string(manifest).expect("its text").contains("[[bin]]")
    };
    assert_eq!(packages(root).into_iter().filter(has_program).collect::<Vec<_>>(), [root.join("Cargo.toml")]);
}

fn packages(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry"));
    let mut found = Vec::new();
    for entry in entries {
        let name = entry.file_name();
        if name == "Cargo.toml" {
            found.push(entry.path());
        } else if entry.file_type().expect("its kind").is_dir()
            && name != "target"
            && !name.as_encoded_bytes().starts_with(b".")
        {
            found.extend(packages(&entry.path()));
        }
    }
    found
}

#[test]
fn the_gate_does_not_wait_for_a_process_that_has_the_id_of_a_finished_step() {
    let mut bash = Command::new("bash");
    bash.current_dir(env!("CARGO_MANIFEST_DIR")).args(["-euc", include_str!("scripts/reused-pid.sh")]);
    let printed = run(&mut bash, None, PATIENCE).expect_success().stderr;
    assert!(printed.lines().any(|line| line == "the output of the step"), "{printed}");
}
