//! Refuses commands that are evidently not filters.
//!
//! `keelfs update FILE -- COMMAND` runs the command as a *filter*: the command reads the old content from standard
//! input, and its output replaces that content. If the file changes meanwhile, the update makes another *attempt*.
//!
//! A user may mistakenly give a command that edits the file itself, or only prints a message about it, such as
//! `md5sum FILE`. Its output would destroy the content.
//!
//! These rules guess: nothing reliably tells `jq . FILE` from `ruff format FILE`. The rules stay because scripts may
//! rely on them, but add no more. Their table of tests is `tests/integration/cluster/files/update/refusals.sh`.

use super::filter::{Filtered, read_content};
use super::open;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The largest output that may be a *report*: a mere message about the file.
const REPORT_LINES_MAX: usize = 3;
const REPORT_BYTES_MAX: usize = 1024;

/// Checks what the command has done in each attempt of one update.
pub struct FilterCheck<'a> {
    path: &'a Path,
    command: &'a [OsString],
    /// The largest content that the update accepts.
    bytes_max: usize,
    /// If the command seems to have edited the file itself in the latest attempt: how many bytes it wrote.
    edited_bytes: Option<u64>,
}

impl<'a> FilterCheck<'a> {
    pub fn new(path: &'a Path, command: &'a [OsString], bytes_max: usize) -> FilterCheck<'a> {
        FilterCheck { path, command, bytes_max, edited_bytes: None }
    }

    /// Checks one run of the command on the content `old`. The error says what it has done instead of filtering.
    pub fn check(&mut self, old: &[u8], filtered: &Filtered) -> Result<(), &'static str> {
        // `has_read`: the command has read its input. `other_bytes`: how much it has written besides its output.
        let Filtered { ref output, has_read, other_bytes } = *filtered;
        let is_silent = !has_read && output.is_empty();
        if is_silent && !old.is_empty() {
            return Err("has neither read nor printed anything, which would empty the file");
        }

        // A formatter such as `rustfmt -v FILE` shows itself in two attempts. With a file of 4,000 bytes:
        //
        // 1. The formatter rewrites the file, so `other_bytes` is about 4,000. The change causes another attempt.
        // 2. The formatter finds nothing to do, so `other_bytes` is about 0.
        //
        // The first attempt alone proves nothing: a real filter may write as much to its own pipes and to standard
        // error, while another program changes the file. But a real filter writes about the same amount in each
        // attempt. So a command counts as a formatter only if all of this holds:
        //
        // * It seemed to edit the file in the previous attempt.
        // * It now writes less than half as much as then.
        // * It now writes less than half of the content, too little to rewrite the file.
        let previous_edit = self.edited_bytes;
        let is_formatter = previous_edit.is_some_and(|edited| other_bytes < edited.min(old.len() as u64) / 2);

        let has_edited = !has_read && self.seems_edited(old, other_bytes);
        self.edited_bytes = has_edited.then_some(other_bytes);
        // A silent command gets this far only if the file was empty. If the command seems to have filled the file, its
        // empty output is not meant as the content.
        let has_filled_empty_file = is_silent && has_edited;
        if is_formatter || has_filled_empty_file {
            return Err("seems to write to the file");
        }

        if !has_read && self.is_named_by_command() && self.is_report(old, output) {
            return Err("has printed only a message about the file");
        }
        Ok(())
    }

    /// Whether the command itself may have changed the file in the latest attempt.
    pub fn may_have_edited(&self) -> bool {
        self.edited_bytes.is_some()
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

        // A filter may simply have copied the name from the old content. But source files often name themselves in a
        // comment, and a report about them should still be refused. So the name counts as copied in only three cases:
        //
        // * The content is short.
        // * The name has no extension, and so may be an ordinary word such as `state`.
        // * Both content and output are JSON, as with `jq -c`.
        let is_json = |text: &[u8]| serde_json::from_slice::<serde::de::IgnoredAny>(text).is_ok();
        let stays_json = is_json(output) && is_json(old);
        let may_come_from_content = is_short(old) || self.path.extension().is_none() || stays_json;
        if may_come_from_content && has_word(old, name) {
            return false;
        }

        // A filter usually keeps some lines of the content, while a report has only new lines.
        let is_new = |line: &[u8]| lines(old).all(|old_line| old_line != line);
        // The argument that is the file's path contains the name. If a second argument does too, as in
        // `sed s/x/FILE/ FILE`, a filter may have copied the name from that argument.
        let arguments_with_name = self.command.iter().filter(|word| has_word(word.as_bytes(), name)).count();
        lines(output).all(is_new) && arguments_with_name == 1
    }

    /// Whether the file no longer has the content `old`, and the command has written enough bytes to be the cause.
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
