//! `keelfs generate DIR`: writes the man pages, the shell completions and the default settings for the keelfs package.

use crate::cli::args::CommandLine;
use crate::cli::config;
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use keelfs_machine::console::warn;
use keelfs_machine::error::{Context, ExitResult};
use std::path::Path;

const NAME: &str = "keelfs";

pub fn generate(dir: &Path) -> ExitResult {
    let what = || format!("cannot write to {}", dir.display());
    std::fs::create_dir_all(dir).context(what)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut CommandLine::command(), NAME, dir).context(what)?;
    }

    // The user may have edited this file.
    let mut settings_file = dir.join("keelfs.toml");
    let template = config::template();
    if std::fs::read(&settings_file).is_ok_and(|old| old != template.as_bytes()) {
        let shown = settings_file.display();
        warn(&format!("{shown} has other settings, and stays: the default ones are in keelfs.toml.new"));
        settings_file.add_extension("new");
    }
    std::fs::write(settings_file, template).context(what)?;

    let mut command = CommandLine::command().disable_help_subcommand(true);
    // `build` completes the subcommands with what they inherit: their full names, and the global flags.
    command.build();
    write_pages(&command, dir).context(what)
}

fn write_pages(command: &Command, dir: &Path) -> std::io::Result<()> {
    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_pages(subcommand, dir)?;
    }
    let man = Man::new(command.clone()).manual("keelfs manual").source(NAME);
    // The sections are rendered one by one, so that `notes_section` can format the text after the options.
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

/// The indented lines of `notes` are commands or tables, and must keep their line breaks. In roff, `.nf` stops the
/// joining of lines, and `.fi` resumes it.
fn notes_section(notes: &str) -> Roff {
    let mut page = Roff::new();
    page.control("SH", ["NOTES"]);
    let mut is_verbatim = false;
    for line in notes.lines() {
        let is_indented = line.starts_with(' ');
        if is_indented != is_verbatim {
            is_verbatim = is_indented;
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
