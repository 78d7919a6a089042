//! The commands in README.md and docs/. The `console` examples run here, and must print what the page shows.
//! [`machines`] runs the `sh` examples of docs/, and `tests/integration/scripts.rs` those of README.md.

mod guides;
mod links;
pub mod machines;

use crate::common::process::run;
use crate::common::skipping::needs_user_namespace;
use crate::common::{PATIENCE, keelfs, lacks, machine};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Printed after each command.
const SEPARATOR: &str = "--- next command\n";
const AS_AFTER_SETUP: &str = include_str!("cluster.sh");
const AS_IN_A_CLONE: &str = include_str!("../../scripts/clone.sh");

/// A code block of a page.
pub struct Example {
    pub heading: String,
    pub text: String,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

pub fn page(name: &str) -> String {
    fs::read_to_string(root().join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// The rows of the table with this head, without spaces around their cells, and without backticks.
pub fn table_rows(name: &str, head: &str) -> String {
    let page = page(name);
    let table = page.lines().skip_while(|line| !line.starts_with(head)).skip(2);
    let rows: Vec<_> = table.take_while(|line| line.starts_with('|')).collect();
    assert!(!rows.is_empty(), "{name} has no table {head}");
    rows.join("\n").replace('`', "").replace("| ", "|").replace(" |", "|")
}

/// The names of all pages in docs/.
pub fn pages() -> impl Iterator<Item = String> {
    let entries = fs::read_dir(root().join("docs")).expect("docs/").map(|entry| entry.expect("a page"));
    let names = entries.map(|entry| format!("docs/{}", entry.file_name().to_str().expect("a name")));
    names.filter(|name| name.ends_with(".md"))
}

/// [`pages`], and the pages at the top of the repository.
fn all_pages() -> impl Iterator<Item = String> {
    let of_tests = ["chaos", "integration/kernel", "machines", "posix", "sim"];
    let of_tests = of_tests.map(|folder| format!("tests/{folder}/README.md"));
    pages().chain(["README.md", "CHANGELOG.md", "SEMANTICS.md", "CONTRIBUTING.md"].map(str::to_owned)).chain(of_tests)
}

/// The code blocks in this language, in order.
pub fn examples(page: &str, language: &str) -> Vec<Example> {
    let (mut heading, mut in_block, mut is_example, mut examples) = ("", false, false, Vec::new());
    for line in page.lines() {
        match (line.strip_prefix("```"), line.strip_prefix("## ")) {
            (Some(fence), _) => {
                in_block = !in_block;
                is_example = in_block && fence == language;
                if is_example {
                    examples.push(Example { heading: heading.to_owned(), text: String::new() });
                }
            }
            _ if is_example => examples.last_mut().expect("an example").text.extend([line, "\n"]),
            (_, Some(text)) if !in_block => heading = text,
            _ => {}
        }
    }
    examples
}

/// The commands of a `console` example, each with the output that follows it. A command continues after a line that
/// ends with `&&`.
fn commands(example: &Example) -> impl Iterator<Item = (&str, &str)> {
    example.text.strip_prefix("$ ").expect("a command").split("\n$ ").map(|part| {
        let end = part.match_indices('\n').map(|(at, _)| at).find(|at| !part[..*at].ends_with("&&"));
        end.map_or((part, ""), |end| (&part[..end], &part[end + 1..]))
    })
}

/// The words of an output, without those that differ between runs: numbers, hashes, and which node leads.
fn shape(output: &str) -> Vec<String> {
    // A node that is one entry behind has a dash for its hash.
    let varies = |word: &str| word == "-" || word.contains(|c: char| c.is_ascii_digit());
    let stable = |word: &str| if varies(word) { "#" } else { word }.to_owned();
    output.replace("follower", "leader").split_whitespace().map(stable).collect()
}

#[test]
fn the_first_example_prints_what_the_readme_shows() {
    expect_the_shown_output(&["README.md"], AS_IN_A_CLONE);
}

#[test]
fn the_tour_prints_what_its_page_shows() {
    expect_the_shown_output(&["docs/tour.md"], "");
}

#[test]
fn the_cs733_protocol_responds_as_its_page_shows() {
    expect_the_shown_output(&["docs/cs733.md"], "");
}

#[test]
fn snapshots_work_as_their_pages_show() {
    expect_the_shown_output(&["docs/snapshots.md", "docs/snapshots-reference.md"], AS_AFTER_SETUP);
}

#[test]
fn files_are_swapped_without_a_mount_as_their_page_shows() {
    expect_the_shown_output(&["docs/files.md"], AS_AFTER_SETUP);
}

#[test]
fn expiries_are_listed_as_their_page_shows() {
    expect_the_shown_output(&["docs/expiry.md"], AS_AFTER_SETUP);
}

#[test]
fn locks_events_and_transactions_work_as_their_page_shows() {
    expect_the_shown_output(&["docs/coordination.md"], AS_AFTER_SETUP);
}

/// The `console` examples of some pages, as a reader types them into one shell.
struct Console {
    examples: Vec<Example>,
}

impl Console {
    fn of(names: &[&str]) -> Console {
        let mut all = Vec::new();
        for name in names {
            let of_page = examples(&page(name), "console");
            assert!(!of_page.is_empty(), "{name} has no console example");
            all.extend(of_page);
        }
        Console { examples: all }
    }

    /// A script for bash. The `preparation` runs first, and must print nothing.
    fn script(&self, preparation: &str) -> String {
        let mut script = [include_str!("terminal.sh"), preparation].concat();
        for (command, _) in self.examples.iter().flat_map(commands) {
            script += &format!("{command}\nprintf '%s' '{SEPARATOR}'\n");
        }
        script
    }

    /// Compares the pages with the output of the script, which has run with this `HOME`.
    fn expect(&self, output: &str, home: &str) {
        let output = output.replace(home, "/home/me");
        println!("{output}");
        let commands: Vec<(&str, &str)> = self.examples.iter().flat_map(commands).collect();
        let printed: Vec<&str> = output.split(SEPARATOR).collect();
        assert_eq!(printed.len(), commands.len() + 1, "the shell did not reach the end");
        for ((command, expected), printed) in commands.into_iter().zip(printed) {
            assert!(
                expected.trim() == "…" || shape(printed) == shape(expected),
                "{command}\nprinted: {printed}\nthe page shows: {expected}"
            );
        }
    }
}

/// Runs the `console` examples of these pages in namespaces of their own, where the ports of the pages are free and
/// nothing survives the shell. The `preparation` runs first, and must print nothing.
fn expect_the_shown_output(names: &[&str], preparation: &str) {
    // In a user namespace, root lacks rights that the other pages use.
    let maps_user = matches!(names, ["README.md" | "docs/cs733.md"]) && needs_user_namespace();
    if !maps_user && lacks("namespaces") {
        return;
    }
    machine::reserve(5);
    let home = tempfile::Builder::new().prefix("keelfs-test-").tempdir().expect("a temporary directory");
    let console = Console::of(names);
    let script = console.script(preparation);

    let programs = Path::new(env!("CARGO_BIN_EXE_keelfs")).parent().expect("a directory");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("PATH"));
    let mut shell = Command::new("unshare");
    if maps_user {
        shell.arg("--map-root-user");
    }
    shell.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c", &script]);
    shell
        .env("HOME", home.path())
        .env("PATH", path)
        .env("SOURCE", root())
        .env("LC_ALL", "C")
        .env_remove("KEELFS_NODES")
        .env_remove("KEELFS_TLS");
    console.expect(&run(&mut shell, None, PATIENCE).stdout, home.path().to_str().expect("a path"));
}

/// Commands in sentences and tables do not run, but keelfs must accept their arguments, and the scripts must know their
/// options.
#[test]
fn commands_in_the_text_are_valid() {
    for name in all_pages() {
        for command in page(&name).split('`').skip(1).step_by(2).filter(|code| !code.contains('\n')) {
            let words: Vec<&str> = command.split(' ').collect();
            if words[0] == "keelfs" {
                let own_words = words[1..].iter().take_while(|word| **word != "--");
                run(keelfs().args(own_words).arg("--help"), None, PATIENCE).expect_success();
            } else if (words[0].starts_with("scripts/") || words[0].starts_with("tests/run/")) && words.len() > 1 {
                let script = page(words[0]);
                let unknown: Vec<_> =
                    words.iter().filter(|word| word.starts_with("--") && !script.contains(**word)).collect();
                assert!(unknown.is_empty(), "{name}: {command}: unknown options {unknown:?}");
            }
        }
    }
}
