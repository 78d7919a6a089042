//! Checks that tests quote each row of `SEMANTICS.md` that is marked as tested, and that each quoted row exists. A test
//! quotes a row in the comment directly before its function, as in `/// Holds [V1].`

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const TESTED: &str = "✔";
const NOT_TESTED: &str = "○";

#[test]
fn every_tested_row_is_quoted_and_every_quoted_row_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let page = fs::read_to_string(root.join("SEMANTICS.md")).expect("the page");
    let rows: BTreeMap<&str, &str> = page.lines().filter_map(row).collect();
    assert!(rows.len() > 40, "rows are missing: {}", rows.len());
    let mut quoted = BTreeSet::new();
    for place in ["src", "tests"] {
        collect(&root.join(place), &mut quoted);
    }
    for (id, mark) in &rows {
        assert!([TESTED, NOT_TESTED].contains(mark), "row {id} is marked '{mark}'");
    }
    let untested: Vec<_> = rows.iter().filter(|(id, mark)| **mark == TESTED && !quoted.contains(**id)).collect();
    assert!(untested.is_empty(), "marked as tested, but no test quotes them: {untested:?}");
    let unknown: Vec<_> = quoted.iter().filter(|id| !rows.contains_key(id.as_str())).collect();
    assert!(unknown.is_empty(), "quoted, but not on the page: {unknown:?}");
}

/// `| V1 | text | ✔ |`: the id and the mark.
fn row(line: &str) -> Option<(&str, &str)> {
    let cells: Vec<_> = line.trim().strip_prefix('|')?.strip_suffix('|')?.split(" | ").map(str::trim).collect();
    let (first, last) = (cells.first()?, cells.last()?);
    is_id(first).then_some((*first, *last))
}

fn is_id(word: &str) -> bool {
    let mut letters = word.chars();
    letters.next().is_some_and(|c| c.is_ascii_uppercase()) && letters.as_str().parse::<u8>().is_ok()
}

/// Collects the rows that are quoted by tests below a directory, and in comments of the runners.
fn collect(directory: &Path, quoted: &mut BTreeSet<String>) {
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect(&path, quoted);
        } else if !path.ends_with("semantics.rs") {
            let text = fs::read_to_string(&path).unwrap_or_default();
            let below = |top: &str| path.starts_with(Path::new(env!("CARGO_MANIFEST_DIR")).join(top));
            if below("tests/run") {
                quoted.extend(text.lines().filter_map(|line| line.strip_prefix('#')).flat_map(quotations))
            } else {
                quoted.extend(quotations_of_tests(&text, below("tests")))
            }
        }
    }
}

/// Rows quoted in comments before tests. With `all`, also before any other function, and at the head of the file.
fn quotations_of_tests(text: &str, all: bool) -> Vec<String> {
    let (mut found, mut pending, mut is_test) = (vec![], vec![], false);
    for line in text.lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            pending.extend(quotations(comment));
        } else if let Some(head) = line.strip_prefix("//!").filter(|_| all) {
            found.extend(quotations(head));
        } else if line.starts_with("#[") {
            is_test |= line == "#[test]" || line.starts_with("#[tokio::test");
        } else {
            let of_this_item = std::mem::take(&mut pending);
            let is_function = line.starts_with("fn ") || line.starts_with("pub fn ") || line.starts_with("async fn ");
            if is_function && (all || is_test) {
                found.extend(of_this_item);
            }
            is_test = false;
        }
    }
    found
}

#[test]
fn only_tests_quote() {
    let quote = |text: &str, all| quotations_of_tests(text, all);
    assert_eq!(quote("/// Holds [V1], [V2].\n#[test]\nfn one() {}", false), ["V1", "V2"]);
    assert_eq!(quote("/// Holds [V1].\nfn one() {}", false), [""; 0], "not a test");
    assert_eq!(quote("/// Holds [V1].\npub fn one() {}", true), ["V1"]);
    assert_eq!(quote("/// As [V1].\nstruct One;\nfn one() {\n// [V2]\n}", true), [""; 0], "not functions");
}

fn quotations(comment: &str) -> impl Iterator<Item = String> {
    comment
        .split('[')
        .skip(1)
        .filter_map(|rest| rest.split_once(']'))
        .map(|(id, _)| id.to_owned())
        .filter(|id| is_id(id))
}
