//! Reads an invitation from standard input, where a person may paste it: at a terminal, or through ssh without one.
//!
//! A person who pastes does not close the input afterwards. So the reading also ends when the input pauses, if the
//! invitation is complete by then.

use crate::console::warn;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{Result, stdin};

/// After so long without input, a paste has ended.
const PAUSE: Timespec = Timespec { tv_sec: 0, tv_nsec: 500_000_000 };
/// Without a terminal, a program may be about to write to the pipe. After so many pauses without any input, a person is
/// assumed instead, and gets the prompt.
const PAUSES_BEFORE_PROMPT: u32 = 8;
const PROMPT: &str = "waiting for the invitation: paste the output of `keelfs invite`, and press Enter";
/// Ctrl-C and Ctrl-D.
const END_KEYS: [u8; 2] = [3, 4];

pub fn read(bytes_max: u64, is_complete: impl Fn(&[u8]) -> bool) -> Result<Vec<u8>> {
    let terminal = Terminal::prepare()?;
    if terminal.is_some() {
        warn(&format!("{PROMPT}. It is not shown"));
    }

    let mut bytes = Vec::new();
    let mut pauses = 0;
    while (bytes.len() as u64) < bytes_max {
        let ready = poll(&mut [PollFd::new(&stdin(), PollFlags::IN)], Some(&PAUSE))?;
        if ready == 0 {
            pauses += 1;
            // Each case matches one count only, so that a long silence does not repeat a message.
            match pauses {
                1 if is_complete(&bytes) => break,
                2 if !bytes.is_empty() => warn("the invitation is incomplete: paste the rest, or press Ctrl-C"),
                PAUSES_BEFORE_PROMPT if bytes.is_empty() && terminal.is_none() => warn(PROMPT),
                _ => {}
            }
            continue;
        }

        pauses = 0;
        let mut buffer = [0; 4096];
        let count = rustix::io::read(stdin(), &mut buffer)?;
        bytes.extend(&buffer[..count]);
        // `Terminal::prepare` has turned off the special keys.
        let has_end_key = terminal.is_some() && buffer[..count].iter().any(|byte| END_KEYS.contains(byte));
        if count == 0 || has_end_key {
            break;
        }
    }
    Ok(bytes)
}

/// The modes that the terminal had. Dropping this restores them.
struct Terminal(Termios);

impl Terminal {
    /// Echo would show the secret. Line editing would cut the line after 4095 bytes. A signal key such as Ctrl-C would
    /// end this process before it has restored the modes.
    ///
    /// `None`: standard input is not a terminal.
    fn prepare() -> Result<Option<Terminal>> {
        let Ok(before) = tcgetattr(stdin()) else { return Ok(None) };
        let mut modes = before.clone();
        modes.local_modes -= LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG;
        tcsetattr(stdin(), OptionalActions::Now, &modes)?;
        Ok(Some(Terminal(before)))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // `Flush` discards the unread input. It may be a part of the secret, which must not reach the shell.
        let _ = tcsetattr(stdin(), OptionalActions::Flush, &self.0);
    }
}
