//! Handles a `keelfs update FILE -- COMMAND` whose command has not read its input, although the file has a content.
//!
//! An update gives the old content to the command on standard input, and replaces the content with the output. That is
//! right for `echo new`, which needs no input. But the output of `ruff format FILE` is only a message, and would
//! destroy the file. Only the user knows which case it is. So a person who has typed the command is asked, and a script
//! gets a warning.

use crate::machine::console::warn;
use crate::machine::error::ExitResult;
use crate::text::{printable, size};
use procfs_core::FromRead;
use procfs_core::process::Stat;
use std::io::{IsTerminal, stderr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

const SHOWN_LINES_MAX: usize = 5;
const SHOWN_LINE_BYTES_MAX: usize = 100;
pub const FILTER_ADVICE: &str = "The command must be a filter, which reads standard input and prints the new content, \
    such as `sed s/a/b/` or `sed d`. Many programs need `-` in place of the file's name, as in `ruff format -`";
const FLAG_ADVICE: &str = "if the output is meant to be the content, add --ignore-input";

/// Asks a question on standard error, and returns whether the answer is yes. `None`: standard input is not a terminal.
pub type Ask = fn(&str) -> ExitResult<Option<bool>>;

/// What the user has been told and asked during one update. An update makes another attempt, and runs its command
/// again, whenever the file has changed meanwhile.
pub struct UnreadInput {
    /// The path of the file, for messages.
    file: String,
    ask: Ask,
    /// Whether a person has typed the command in a shell, and so can be asked. By this, the update chooses between
    /// [`UnreadInput::confirm`] and [`UnreadInput::warn_once`].
    pub is_typed: bool,
    /// How long the update has waited for the person's answers. The update leaves this out of its elapsed time.
    pub waited: Duration,
    /// The description of the latest output that the person has accepted.
    accepted: Option<String>,
    has_warned: bool,
}

impl UnreadInput {
    pub fn new(path: &Path, ask: Ask) -> UnreadInput {
        let file = printable(path.as_os_str().as_bytes());
        let is_typed = is_typed().unwrap_or(false);
        UnreadInput { file, ask, is_typed, waited: Duration::ZERO, accepted: None, has_warned: false }
    }

    pub fn warn_once(&mut self) {
        if !self.has_warned {
            let file = &self.file;
            warn(&format!(
                "the command has not read its input, and its output replaces {file}; {FLAG_ADVICE}. {FILTER_ADVICE}"
            ));
        }
        self.has_warned = true;
    }

    /// Asks whether the output may replace the content. A yes holds for what was shown, so a later attempt asks again
    /// only if its output looks different. The error says why the output is not taken.
    pub fn confirm(&mut self, output: &[u8]) -> Result<(), String> {
        let shown = describe(output);
        let reason_to_ask = match &self.accepted {
            Some(accepted) if *accepted == shown => return Ok(()),
            Some(_) => "The file has changed meanwhile, so the command has run again",
            None => "The command has not read its input",
        };
        let question = format!("{reason_to_ask}. {shown}Replace the content of {} with this output?", self.file);
        let began = Instant::now();
        // If standard error is redirected, nobody would see the question.
        let answer = if stderr().is_terminal() { (self.ask)(&question) } else { Ok(None) };
        self.waited += began.elapsed();
        let why = match answer.map_err(|error| error.message)? {
            Some(true) => {
                self.accepted = Some(shown);
                return Ok(());
            }
            Some(false) => "you have not accepted its output",
            None => "a redirection prevents the question about its output",
        };
        Err(format!("the command has not read its input, and {why}; {FLAG_ADVICE}"))
    }
}

/// Describes an output for the question: its size and its first lines, without control characters.
fn describe(output: &[u8]) -> String {
    let mut text = format!("Its output ({}) begins:\n", size(output.len() as u64));
    let lines = output.strip_suffix(b"\n").unwrap_or(output).split(|byte| *byte == b'\n');
    for line in lines.take(SHOWN_LINES_MAX) {
        let start = &line[..line.len().min(SHOWN_LINE_BYTES_MAX)];
        let rest = if start.len() < line.len() { "..." } else { "" };
        text += &format!("  | {}{rest}\n", printable(start));
    }
    text
}

/// Whether a person has typed this command. `None`: `/proc` does not say.
///
/// The answer follows from the command's process group and process session:
///
/// * An interactive shell makes a typed command the leader of a new group, and gives that group the terminal. The
///   leader of the session remains another process, usually the shell.
/// * The commands of a script stay in the script's group, and so lead no group.
/// * `docker run -t` starts a command without a shell. The command leads a group that has a terminal, like a typed one,
///   but it also leads its session.
fn is_typed() -> Option<bool> {
    // Programs that change the user, and the init programs of containers.
    const WRAPPERS: [&str; 7] = ["sudo", "su", "runuser", "tini", "docker-init", "podman-init", "catatonit"];
    let mut command = Stat::from_file("/proc/self/stat").ok()?;
    loop {
        let parent = Stat::from_file(format!("/proc/{}/stat", command.ppid)).ok()?;
        // A wrapper may give its child a new group and terminal, even in a script. So the command counts as typed if
        // its wrapper was typed, and the next round of the loop examines the wrapper.
        if !WRAPPERS.contains(&parent.comm.as_str()) {
            let leads_group = command.pgrp == command.pid;
            // `tpgid` is the process group in the foreground of the command's terminal.
            let is_in_foreground = command.tpgid == command.pid;
            let leads_session = command.session == command.pid;
            return Some(leads_group && is_in_foreground && !leads_session);
        }
        command = parent;
    }
}
