//! The links of the manual lead somewhere, and its lists of pages, commands and packages are complete.

use super::{all_pages, examples, page, pages, root};
use crate::common::process::run;
use crate::common::{PATIENCE, keelfs};
use std::fs;

/// The lines outside of code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("\n```").step_by(2).flat_map(str::lines)
}

/// The targets of the links within the repository.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let after_labels = prose(page).flat_map(|line| line.split("](").skip(1));
    let targets = after_labels.filter_map(|text| text.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// The anchor that GitHub gives a heading.
fn anchor_of(heading: &str) -> String {
    let mut title = heading.trim_start_matches('#').trim().to_lowercase();
    title.retain(|letter| letter.is_alphanumeric() || " -_".contains(letter));
    title.replace(' ', "-")
}

fn leads_somewhere(from: &str, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let mut target = root().join(from);
    if !file.is_empty() {
        target.set_file_name(file);
    }
    if anchor.is_empty() {
        return target.exists();
    }
    let text = fs::read_to_string(target).unwrap_or_default();
    prose(&text).filter(|line| line.starts_with('#')).any(|heading| anchor_of(heading) == anchor)
}

#[test]
fn each_link_leads_to_a_file_and_a_heading() {
    let mut broken = Vec::new();
    for name in all_pages() {
        for link in links(&page(&name)) {
            if !leads_somewhere(&name, link) {
                broken.push(format!("{name}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_index_lists_each_page() {
    const INDEX: &str = "docs/README.md";
    let listed: Vec<String> = links(&page(INDEX)).map(|link| format!("docs/{link}")).collect();
    for name in pages().filter(|name| name != INDEX) {
        assert!(listed.contains(&name), "{INDEX} lacks {name}");
    }
}

#[test]
fn the_reference_lists_each_command() {
    let reference = page("docs/commands.md");
    let help = run(keelfs().arg("--help"), None, PATIENCE).stdout;
    let (groups, _) = help.split_once("Options:").expect("the commands, and then the options");
    let commands = groups.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    for command in commands.filter(|command| !command.is_empty()) {
        assert!(reference.contains(&format!("`keelfs {command}`")), "docs/commands.md lacks {command}");
    }
}

/// The programs that the scripts install for the tests, each with its package. A minimal Debian lacks them.
fn further_programs() -> Vec<(String, String)> {
    let scripts = page("scripts/test") + &page("scripts/check");
    let declaration = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["need" | "need_unpacked", program, package] => Some((program.to_owned(), package.to_owned())),
        _ => None,
    };
    scripts.lines().filter_map(declaration).collect()
}

/// Whether a command of this shell text begins with the program.
fn calls(text: &str, program: &str) -> bool {
    let mut commands = text.split(['\n', '|', '&', ';', '(', '$']);
    commands.any(|command| command.split_whitespace().next() == Some(program))
}

#[test]
fn a_page_names_the_package_before_it_calls_a_further_program() {
    let programs = further_programs();
    assert!(programs.contains(&("setfattr".to_owned(), "attr".to_owned())), "{programs:?}");
    let mut unnamed = Vec::new();
    for name in pages() {
        let text = page(&name);
        for example in ["sh", "bash", "console"].into_iter().flat_map(|language| examples(&text, language)) {
            let (earlier, _) = text.split_once(&example.text).expect("the example");
            for (program, package) in &programs {
                if calls(&example.text, program) && !earlier.contains(&format!("`{package}`")) {
                    unnamed.push(format!("{name}: {program} needs the package `{package}`"));
                }
            }
        }
    }
    assert!(unnamed.is_empty(), "{unnamed:#?}");
}

#[test]
fn the_help_explains_each_mount_option() {
    let manual = page("docs/mounting.md");
    let tables = manual.split("\n\n").filter(|paragraph| paragraph.starts_with("| option |"));
    let first_cells = tables.flat_map(str::lines).filter_map(|row| row.split('|').nth(1));
    let options: Vec<&str> = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    assert!(options.len() >= 30, "docs/mounting.md has only {options:?}");

    let help = run(keelfs().args(["mount", "--help"]), None, PATIENCE).stdout;
    for option in options {
        let mut explained = help.lines().filter_map(|line| line.trim().split_once("  "));
        let has_line = explained.any(|(shown, _)| shown.split('=').next() == option.split('=').next());
        assert!(has_line, "`keelfs mount --help` has no line for {option}");
    }
}
