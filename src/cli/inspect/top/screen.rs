//! The terminal while `keelfs top` runs. Dropping [`Screen`] restores it, also after a panic.
//!
//! Deliberately absent: a terminal library. This needs an alternate screen, a hidden cursor and single keys, which
//! every terminal has had for decades.

use keelfs_machine::console::raw;
use keelfs_machine::error::{Context, ExitResult};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::io::{Read, stdin, stdout};
use tokio::sync::mpsc::{Receiver, channel};

/// Switches to the alternate screen, and hides the cursor.
const OPEN: &str = "\x1b[?1049h\x1b[?25l";
const CLOSE: &str = "\x1b[?25h\x1b[?1049l";
const HOME: &str = "\x1b[H";
const CLEAR_REST_OF_ROW: &str = "\x1b[K";
const CLEAR_REST_OF_SCREEN: &str = "\x1b[J";
const HELP: &str = "q: quit";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Colour {
    Plain,
    Good,
    Warning,
    Bad,
}

/// A line without control characters.
#[derive(Clone, Debug)]
pub struct ScreenLine {
    pub text: String,
    pub colour: Colour,
}

impl ScreenLine {
    pub fn plain(text: impl Into<String>) -> ScreenLine {
        ScreenLine { text: text.into(), colour: Colour::Plain }
    }
}

pub struct Screen {
    /// `None`: standard input is not a terminal.
    original_settings: Option<Termios>,
    keys: Receiver<u8>,
    is_coloured: bool,
}

impl Screen {
    pub fn open() -> ExitResult<Screen> {
        let original_settings = tcgetattr(stdin()).ok();
        if let Some(original) = &original_settings {
            let mut settings = original.clone();
            settings.local_modes -= LocalModes::ICANON | LocalModes::ECHO;
            // Ctrl-Z would return to the shell without restoring the terminal. The code 0 disables that key.
            settings.special_codes[SpecialCodeIndex::VSUSP] = 0;
            tcsetattr(stdin(), OptionalActions::Now, &settings).context(|| "cannot set up the terminal".into())?;
        }
        let keys = if original_settings.is_some() { read_keys() } else { no_keys() };
        let is_coloured = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());

        // The `Screen` exists before the write, so that it restores the terminal if the write fails.
        let screen = Screen { original_settings, keys, is_coloured };
        raw(OPEN.as_bytes())?;
        Ok(screen)
    }

    /// If no more keys can be read, this waits forever.
    pub async fn wait_for_quit_key(&mut self) {
        loop {
            match self.keys.recv().await {
                Some(b'q' | b'Q') => return,
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    }

    pub fn draw(&self, lines: &[ScreenLine]) -> ExitResult {
        // A terminal that does not know its size reports 0.
        let size = tcgetwinsize(stdout()).ok().filter(|size| size.ws_col > 0 && size.ws_row > 0);
        let (columns, rows) = size.map_or((80, 24), |size| (size.ws_col.into(), size.ws_row.into()));
        raw(frame(lines, columns, rows, self.is_coloured).as_bytes()).map(drop)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = raw(CLOSE.as_bytes());
        if let Some(original) = &self.original_settings {
            let _ = tcsetattr(stdin(), OptionalActions::Now, original);
        }
    }
}

fn no_keys() -> Receiver<u8> {
    let (_, receiver) = channel(1);
    receiver
}

/// The thread ends with the process.
fn read_keys() -> Receiver<u8> {
    let (sender, receiver) = channel(1);
    std::thread::spawn(move || {
        for key in stdin().lock().bytes().map_while(Result::ok) {
            let sent = sender.blocking_send(key);
            if sent.is_err() {
                return;
            }
        }
    });
    receiver
}

fn frame(lines: &[ScreenLine], columns: usize, rows: usize, is_coloured: bool) -> String {
    let wrapped = lines.iter().flat_map(|line| wrap(&line.text, columns).into_iter().map(|text| (text, line.colour)));
    let mut frame = String::from(HOME);
    for (row, (text, colour)) in wrapped.take(rows).enumerate() {
        let set_colour = match colour {
            _ if !is_coloured => "",
            Colour::Plain => "",
            Colour::Good => "\x1b[32m",
            Colour::Warning => "\x1b[33m",
            Colour::Bad => "\x1b[31m",
        };
        let reset_colour = if set_colour.is_empty() { "" } else { "\x1b[0m" };
        let break_before = if row > 0 { "\r\n" } else { "" };
        frame += &format!("{break_before}{set_colour}{text}{reset_colour}{CLEAR_REST_OF_ROW}");
    }
    frame += CLEAR_REST_OF_SCREEN;

    let first_width = lines.first().map_or(0, |line| line.text.chars().count());
    let gap = 2;
    if first_width + gap + HELP.len() <= columns {
        frame += &format!("\x1b[1;{}H{HELP}", columns - HELP.len() + 1);
    }
    frame
}

fn wrap(text: &str, columns: usize) -> Vec<String> {
    let mut rows = Vec::new();
    let mut rest: Vec<char> = text.chars().collect();
    let indent = if columns > 20 { "  " } else { "" };
    while rest.len() > columns {
        // The search includes the first character beyond the row: if that is a space, the word before it just fits.
        let last_space = rest[..=columns].iter().rposition(|character| *character == ' ');
        // Breaking at a space of the indent would not shorten the rest, and this loop would never end.
        let (row_end, next_start) = match last_space {
            Some(space) if space > indent.len() => (space, space + 1),
            _ => (columns, columns),
        };
        rows.push(rest[..row_end].iter().collect());
        rest = indent.chars().chain(rest[next_start..].iter().copied()).collect();
    }
    rows.push(rest.iter().collect());
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_wrapped_and_a_full_screen_is_cut() {
        assert_eq!(wrap("one two three four five six", 21), ["one two three four", "  five six"]);
        assert_eq!(wrap("123456789", 4), ["1234", "5678", "9"]);
        assert_eq!(wrap("", 4), [""]);
        let lines = vec![
            ScreenLine { text: "healthy".into(), colour: Colour::Good },
            ScreenLine::plain("a"),
            ScreenLine::plain("b"),
        ];
        let expected = "\x1b[H\x1b[32mhealthy\x1b[0m\x1b[K\r\na\x1b[K\x1b[J\x1b[1;14Hq: quit";
        assert_eq!(frame(&lines, 20, 2, true), expected);
        assert_eq!(frame(&lines[..1], 10, 2, false), "\x1b[Hhealthy\x1b[K\x1b[J");
    }
}
