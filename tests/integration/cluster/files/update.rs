//! `keelfs update`, and the manual's recipes for compare-and-swap.

use crate::cluster::manual::{examples, page, table_rows};
use crate::cluster::shell::{script, variable};
use crate::common::{Cluster, rounds};

/// Holds [A11], [V8].
#[test]
fn an_update_takes_any_bytes_and_keeps_all_else_of_the_file() {
    script(&Cluster::start(1, [1]), include_str!("update/contents.sh"));
}

/// Holds [A11].
#[test]
fn an_update_that_fails_changes_nothing() {
    script(&Cluster::start(1, [1]), include_str!("update/failures.sh"));
}

/// Holds [A11].
#[test]
fn a_command_that_has_not_read_its_input_is_refused() {
    script(&Cluster::start(1, [1]), include_str!("update/refusals.sh"));
}

#[test]
fn an_empty_result_gets_a_warning() {
    script(&Cluster::start(1, [1]), include_str!("update/warnings.sh"));
}

/// Holds [A11].
#[test]
fn an_update_with_an_unknown_outcome_says_so_and_is_not_repeated() {
    script(&Cluster::start(3, []), include_str!("update/unknown.sh"));
}

/// Holds [A11].
#[test]
fn eight_loops_lose_and_double_nothing_while_leaders_are_killed() {
    let kills = variable("KILLS", &rounds("KEELFS_UPDATE_KILLS", 2).to_string());
    script(&Cluster::start(5, []), &[&kills, include_str!("update/contention.sh")].concat());
}

/// Holds [A11], [N11].
#[test]
fn an_update_by_rename_keeps_all_but_the_inode_or_refuses() {
    script(&Cluster::start(1, [1]), include_str!("update/rename.sh"));
}

#[test]
fn each_way_to_replace_a_file_does_what_the_table_says() {
    let rows = variable("ROWS", &table_rows("docs/attributes.md", "| way |"));
    script(&Cluster::start(1, [1]), &(rows + include_str!("update/ways.sh")));
}

/// Holds [A6].
#[test]
fn the_recipes_are_right_for_any_content_and_fail_closed() {
    let page = page("docs/attributes.md");
    let shell = examples(&page, "sh");
    let recipe = |attribute: &str| {
        let example = shell.iter().find(|example| example.text.contains(attribute)).expect("a recipe");
        example
            .text
            .strip_prefix("file=/srv/shared/config\n")
            .expect("the recipe's file")
            .replace("sed 's/", "filter 's/")
    };
    let recipes = [variable("CAS", &recipe("keelfs.cas")), variable("PYTHON", &examples(&page, "python")[0].text)];
    script(&Cluster::start(1, [1]), &(recipes.concat() + include_str!("update/recipes.sh")));
}
