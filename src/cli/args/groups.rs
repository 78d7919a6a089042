//! `keelfs --help` lists the subcommands in groups, by their purpose. clap knows only one list, so this file writes the
//! template of the help.

use clap::Command;
use std::fmt::Write;

/// The heading of each group, and the names of its subcommands.
const GROUPS: [(&str, &str); 8] = [
    ("Get started", "setup invite mount umount remount cluster"),
    ("Use files on a mount", "update sync"),
    ("Use files without a mount", "ls read write cas cp mv rm mkdir stat ttl quota"),
    ("Coordinate machines", "lock watch txn"),
    ("Undo and back up", "snapshot history backup nightly verify restore"),
    ("Inspect", "status top doctor check sessions locks metrics bench log"),
    ("Change the cluster", "member leave reboot recover"),
    ("Set up step by step", "keys init join serve reload"),
];

/// Gives the top command a help that lists the groups.
pub fn with_groups(command: Command) -> Command {
    // These are clap's styles for headings, and for text that the user types literally. In a format string, `{heading}`
    // turns that style on, and `{heading:#}` turns it off.
    let heading = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();

    // `{about}`, `{usage}`, `{options}` and the like are placeholders, which clap fills in when it prints the help.
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _ = writeln!(text, "\n{heading}{title}:{heading:#}");
        for name in names.split(' ') {
            let about = command.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:<10}{literal:#}{about}");
        }
    }
    // `format!` turns the double braces into single ones, which leaves these two placeholders for clap.
    command.help_template(format!("{text}\n{heading}Options:{heading:#}\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subcommand_is_in_one_group() {
        let command = <crate::cli::args::CommandLine as clap::CommandFactory>::command();
        let mut shown: Vec<_> =
            command.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).collect();
        shown.sort();
        grouped.sort();
        assert_eq!(shown, grouped);
    }
}
