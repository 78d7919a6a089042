//! Refuses commands that are evidently not filters.
//!
//! `keelfs update FILE -- COMMAND` replaces the content with the output of the command. A user may mistakenly give a
//! command that edits the file itself, or only prints a message about it, such as `md5sum FILE`. Its output would
//! destroy the content.
//!
//! These rules guess: nothing reliably tells `jq . FILE` from `ruff format FILE`. The rules stay because scripts may
//! rely on them, but add no more. Their table of tests is `tests/integration/cluster/files/update/refusals.sh`.

use super::filter::{Filtered, read_content};
use super::open;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The largest output that may be a mere report about the file.
const REPORT_LINES_MAX: usize = 3;
const REPORT_BYTES_MAX: usize = 1024;

/// Checks what the command has done in each attempt of one update.
pub struct FilterCheck<'a> {
    path: &'a Path,
    command: &'a [OsString],
    bytes_max: usize,
    /// How many bytes the command may have written to the file itself in the latest attempt.
    edited_bytes: u64,
}

impl<'a> FilterCheck<'a> {
    pub fn new(path: &'a Path, command: &'a [OsString], bytes_max: usize) -> FilterCheck<'a> {
        FilterCheck { path, command, bytes_max, edited_bytes: 0 }
    }

    /// Checks one run of the command on the content `old`. The error says what it has done instead of filtering.
    pub fn check(&mut self, old: &[u8], filtered: &Filtered) -> Result<(), &'static str> {
        let Filtered { ref output, has_read, other_bytes } = *filtered;
        let is_silent = !has_read && output.is_empty();
        if is_silent && !old.is_empty() {
            return Err("has neither read nor printed anything, which would empty the file");
        }

        // A formatter such as `rustfmt -v FILE` rewrites the file in one attempt, and finds nothing to do in the next
        // one, so it then writes far less. A real filter, whose file another program has changed, writes about as much
        // to its pipes and messages in each attempt.
        let is_formatter = other_bytes < self.edited_bytes.min(old.len() as u64) / 2;
        self.edited_bytes = if !has_read && self.seems_edited(old, other_bytes) { other_bytes } else { 0 };
        if is_formatter || (is_silent && self.may_have_edited()) {
            return Err("seems to write to the file");
        }

        if !has_read && self.is_named_by_command() && self.is_report(old, output) {
            return Err("has printed only a message about the file");
        }
        Ok(())
    }

    /// Whether the command itself may have changed the file in the latest attempt.
    pub fn may_have_edited(&self) -> bool {
        self.edited_bytes > 0
    }

    /// Whether an argument of the command is the path of the file. Arguments of `echo` and `printf` are only text.
    fn is_named_by_command(&self) -> bool {
        let program = self.command.first().map(Path::new);
        if program.is_some_and(|program| program.ends_with("echo") || program.ends_with("printf")) {
            return false;
        }
        let mut words = self.command.iter().skip(1).map(Path::new);
        words.any(|word| {
            word.file_name() == self.path.file_name() && word.canonicalize().ok() == self.path.canonicalize().ok()
        })
    }

    /// Whether the output is a report, as `md5sum FILE` or `prettier --write FILE` print it: a few new lines with the
    /// file's name, where that name comes neither from the content nor from another argument.
    fn is_report(&self, old: &[u8], output: &[u8]) -> bool {
        let name = self.path.file_name().unwrap_or_default().as_bytes();
        let is_short = |text: &[u8]| text.len() <= REPORT_BYTES_MAX && lines(text).count() <= REPORT_LINES_MAX;
        if !is_short(output) || !has_word(output, name) || old.is_empty() {
            return false;
        }

        // A name in the old content does not always explain the name in the output, because source files often name
        // themselves in a comment. It does if the content is short, if the name has no extension (`state` may be a key
        // of the content), or if JSON stays JSON (`jq -c` joins all lines).
        let is_json = |text: &[u8]| serde_json::from_slice::<serde::de::IgnoredAny>(text).is_ok();
        let stays_json = is_json(output) && is_json(old);
        let may_come_from_content = is_short(old) || self.path.extension().is_none() || stays_json;
        if may_come_from_content && has_word(old, name) {
            return false;
        }

        let is_new = |line: &[u8]| lines(old).all(|old_line| old_line != line);
        let arguments_with_name = self.command.iter().filter(|word| has_word(word.as_bytes(), name)).count();
        lines(output).all(is_new) && arguments_with_name == 1
    }

    /// Whether the file has a new content, and the command has written enough for that.
    fn seems_edited(&self, old: &[u8], other_bytes: u64) -> bool {
        let read = || read_content(open(self.path, File::options().read(true))?, self.bytes_max);
        other_bytes > 0 && read().is_ok_and(|now| now != old && other_bytes >= now.len() as u64)
    }
}

/// Whether the text contains the word, and not merely as a part of a longer name.
fn has_word(text: &[u8], word: &[u8]) -> bool {
    let is_boundary = |byte: Option<&u8>| byte.is_none_or(|byte| b" \t\n/:,'\"`()=".contains(byte));
    let mut starts = (0..text.len()).filter(|start| text[*start..].starts_with(word));
    starts.any(|start| is_boundary(text[..start].last()) && is_boundary(text.get(start + word.len())))
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}
