//! `keelfs generate DIR`: the files of the package that follow from the command line: man pages, shell completions, and
//! the default settings. They have the same source as `--help`, and so cannot differ from it.

use crate::cli::args::CommandLine;
use crate::cli::config;
use crate::machine::console::warn;
use crate::machine::error::{Context, ExitResult};
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use std::path::Path;

const NAME: &str = "keelfs";

pub fn generate(dir: &Path) -> ExitResult {
    let what = || format!("cannot write to {}", dir.display());
    std::fs::create_dir_all(dir).context(what)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut CommandLine::command(), NAME, dir).context(what)?;
    }

    let mut settings = dir.join("keelfs.toml");
    let template = config::template();
    if std::fs::read(&settings).is_ok_and(|old| old != template.as_bytes()) {
        warn(&format!("{} has other settings, and stays: the default ones are in keelfs.toml.new", settings.display()));
        settings.add_extension("new");
    }
    std::fs::write(settings, template).context(what)?;

    let mut command = CommandLine::command().disable_help_subcommand(true);
    command.build();
    write_pages(&command, dir).context(what)
}

/// Writes the man page of a command, and of each of its subcommands.
fn write_pages(command: &Command, dir: &Path) -> std::io::Result<()> {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_pages(subcommand, dir)?;
    }
    let man = Man::new(command.clone()).manual("keelfs manual").source(NAME);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.get_subcommands().any(|subcommand| !subcommand.is_hide_set()) {
        man.render_subcommands_section(&mut page)?;
    }
    if let Some(notes) = command.get_after_help() {
        notes_section(&notes.to_string()).to_writer(&mut page)?;
    }
    std::fs::write(dir.join(man.get_filename()), page)
}

/// Formats the text after the options. Its indented lines are commands or tables, and keep their form: in roff, `.nf`
/// stops the filling of lines, and `.fi` resumes it.
fn notes_section(notes: &str) -> Roff {
    let mut page = Roff::new();
    page.control("SH", ["NOTES"]);
    let mut is_verbatim = false;
    for line in notes.lines() {
        if line.starts_with(' ') != is_verbatim {
            is_verbatim = !is_verbatim;
            page.control(if is_verbatim { "nf" } else { "fi" }, []);
        }
        match line {
            "" => page.control("PP", []),
            line => page.text([roman(line)]),
        };
    }
    if is_verbatim {
        page.control("fi", []);
    }
    page
}
