//! Checks that `tests/FAULTS.md` names tests that exist and are not ignored. Each row names its tests as
//! `file::function`, or says why there is none. Whether a test shows what its row says is for the reader to check.
//!
//! Tests of `tests/chaos` are the nemeses of its table: `scripts/check` runs some of them, `scripts/check --long` all.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const PAGE: &str = "tests/FAULTS.md";
const ROWS: usize = 82;
/// The first words of a cell that names no test.
const NO_TEST: &str = "not shown:";
const MACHINES: &str = "tests/machines";
const STORIES: &str = "tests/machines/stories";
const CHAOS: &str = "tests/chaos";

#[test]
fn every_fault_names_tests_that_run() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join(PAGE)).expect("the page");
    let rows: Vec<(usize, &str)> = page.lines().filter_map(row).collect();
    let numbers: Vec<usize> = rows.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (1..=ROWS).collect::<Vec<_>>(), "the rows are numbered without gaps");
    let wrong: Vec<String> = rows.iter().flat_map(|(number, cell)| errors_in(root, *number, cell)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The table of nemeses lists the rows that each is for, and these rows name it.
#[test]
fn every_nemesis_is_named_by_its_rows() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join(PAGE)).expect("the page");
    let mut named: BTreeMap<String, BTreeSet<usize>> = BTreeMap::new();
    for (number, cell) in page.lines().filter_map(row) {
        for name in cell.split('`').filter_map(|name| name.strip_prefix("tests/chaos::")) {
            named.entry(name.into()).or_default().insert(number);
        }
    }
    assert_eq!(nemeses(root), named, "left: the table of nemeses; right: tests/FAULTS.md");
}

/// `| 12 | fault | outcome | tests |`: the number and the tests.
fn row(line: &str) -> Option<(usize, &str)> {
    let cells: Vec<_> = line.trim().strip_prefix('|')?.strip_suffix('|')?.split(" | ").map(str::trim).collect();
    Some((cells.first()?.parse().ok()?, *cells.last()?))
}

/// Errors in the last cell of a row.
fn errors_in(root: &Path, number: usize, cell: &str) -> Vec<String> {
    if cell.starts_with(NO_TEST) && cell.len() > NO_TEST.len() + 10 {
        return Vec::new();
    }
    let named: Vec<&str> = cell.split('`').skip(1).step_by(2).collect();
    if named.is_empty() {
        return vec![format!("row {number} names no test and gives no reason")];
    }
    let missing = named.iter().filter(|name| !runs(root, name));
    missing.map(|name| format!("row {number}: there is no test {name}")).collect()
}

/// Whether this names a test that runs: `file::function`, a nemesis as `tests/chaos::name`, an event of a story as
/// `tests/machines::name`, or a golden script. A function that a test calls is named like a test.
fn runs(root: &Path, name: &str) -> bool {
    if name.ends_with(".script") {
        return root.join(name).is_file();
    }
    let Some((file, function)) = name.split_once("::") else { return false };
    if file == CHAOS {
        nemeses(root).contains_key(function)
    } else if file == MACHINES {
        let events = ["story", "outages"].map(|story| read(&root.join(STORIES).join(story))).concat();
        events.lines().any(|event| event.split(' ').next() == Some(function))
    } else {
        tests_of(&read(&root.join(file))).contains(function) || is_called(root, file, function)
    }
}

/// Whether the function is called in its file, or in the main file of its directory.
fn is_called(root: &Path, file: &str, function: &str) -> bool {
    let text = read(&root.join(file));
    let program = ["main.rs", "mod.rs"].map(|main| read(&root.join(file).with_file_name(main))).concat();
    let call = |text: &str| text.contains(&format!("    {function}(")) || text.contains(&format!("::{function}"));
    file.starts_with("tests/") && text.contains(&format!("fn {function}(")) && (call(&text) || call(&program))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn tests_of(text: &str) -> BTreeSet<String> {
    let mut tests = BTreeSet::new();
    let (mut is_test, mut is_ignored) = (false, false);
    for line in text.lines().map(str::trim) {
        let function = line.trim_start_matches("async ").strip_prefix("fn ");
        if let Some((name, _)) = function.and_then(|rest| rest.split_once('(')) {
            if is_test && !is_ignored {
                tests.insert(name.to_owned());
            }
            (is_test, is_ignored) = (false, false);
        }
        is_ignored |= line.starts_with("#[ignore");
        // `proptest!` turns functions with arguments into tests; their attribute is the same.
        is_test |= line.starts_with("#[test]") || line.starts_with("#[tokio::test");
    }
    tests
}

/// The nemeses of `tests/chaos`, each with its rows, from their table: `plain("name", "1, 2", …)`.
fn nemeses(root: &Path) -> BTreeMap<String, BTreeSet<usize>> {
    let text = read(&root.join(CHAOS).join("nemesis/mod.rs"));
    let table = text.split_once("pub const ALL").and_then(|(_, rest)| rest.split_once("];")).expect("the table").0;
    let entries = table.split("plain(").flat_map(|part| part.split("filtered(")).skip(1);
    let quoted = entries.map(|entry| entry.split('"').skip(1).step_by(2).take(2).collect::<Vec<_>>());
    let parsed = quoted.map(|words| {
        let &[name, rows] = words.as_slice() else { panic!("{words:?} is not an entry of the table") };
        (name.into(), rows.split(", ").map(|row| row.parse().expect("the number of a row")).collect())
    });
    parsed.collect()
}

#[test]
fn a_missing_test_is_found() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    assert!(runs(root, "tests/integration/faults.rs::a_missing_test_is_found"));
    assert!(!runs(root, "src/lib.rs::main"), "a function that is not a test");
    assert!(!runs(root, "tests/integration/faults.rs::nothing"));
    assert!(runs(root, "tests/chaos::kill-leader"));
    assert!(!runs(root, "tests/chaos::register"), "quoted there, but not a nemesis");
    assert!(tests_of("#[test]\nfn one() {}\n#[test]\n#[ignore]\nfn two() {}\n").iter().eq(["one"]));
    assert_eq!(errors_in(root, 1, "`tests/integration/faults.rs::nothing`").len(), 1);
    assert_eq!(errors_in(root, 1, "").len(), 1);
}
