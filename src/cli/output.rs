//! Prints the results of subcommands on standard output, as text or as JSON.
//!
//! The reader of the output may end early, as in `keelfs … | head`. That is no error: further output is discarded. A
//! subcommand that would otherwise run forever waits for [`reader_ended`].

use keelfs_base::telemetry::lines::Lines;
use keelfs_base::text::{printable, unicode};
use keelfs_client::TreePath;
use keelfs_machine::console::{raw, write_message};
use keelfs_machine::error::{Context, ExitError, ExitResult};
use serde::Serialize;
use serde_json::Value;
use std::io::{IsTerminal, Write, stderr, stdin, stdout};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const ERROR_PRIORITY: u8 = 3;
/// The width of a column that a table leaves out.
const LEFT_OUT: usize = 0;

#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub json: bool,
}

impl Output {
    pub fn show(self, value: &impl Serialize, text: impl FnOnce() -> String) -> ExitResult {
        let line = if self.json {
            serde_json::to_string_pretty(value).context(|| "cannot write the result as JSON".into())?
        } else {
            text()
        };
        raw(line.as_bytes())?;
        raw(b"\n").map(drop)
    }

    /// Print an intermediate line; nothing with `--json`.
    pub fn print_text(self, line: &str) -> ExitResult {
        if self.json { Ok(()) } else { raw(format!("{line}\n").as_bytes()).map(drop) }
    }

    pub fn error(self, error: &ExitError) {
        if self.json {
            let text = serde_json::json!({ "error": error.message, "exit": error.exit as u8 }).to_string();
            // Log messages may still be queued for standard error. `Lines` is their writer, so the error follows them.
            let _ = Lines.write_all(format!("{text}\n").as_bytes());
        } else {
            write_message(ERROR_PRIORITY, &error.message);
        }
    }
}

/// Resolves when standard output is a pipe whose reader has ended.
pub async fn reader_ended() {
    // SAFETY: standard output stays open.
    match unsafe { AsyncFd::register_with_interest(stdout(), Interest::ERROR) } {
        Ok(out) if out.ready(Interest::ERROR).await.is_ok() => {}
        // Standard output cannot be polled, as when it is a regular file. Then it has no reader that could end.
        _ => std::future::pending().await,
    }
}

/// Format a table. A column is left out if all its cells below the head are `-`.
pub fn columns<const N: usize>(heads: [&str; N], cells: Vec<[String; N]>) -> String {
    let rows: Vec<[String; N]> = std::iter::once(heads.map(String::from)).chain(cells.iter().cloned()).collect();

    let has_values = |column: usize| cells.iter().any(|row| row[column] != "-");
    let widest = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(|column| if has_values(column) { widest(column) } else { LEFT_OUT }).collect();

    let lines: Vec<String> = rows.iter().map(|row| table_line(row, &widths)).collect();
    lines.join("\n")
}

fn table_line(row: &[String], widths: &[usize]) -> String {
    let cells = row.iter().zip(widths).filter(|(_, width)| **width != LEFT_OUT);
    // The cells are padded by hand, because `format!` panics on a width above 65,535.
    let padded: Vec<String> =
        cells.map(|(cell, width)| cell.clone() + &" ".repeat(width - cell.chars().count())).collect();
    padded.join("  ").trim_end().to_string()
}

/// Whether the user answers yes. `None`: standard input is not a terminal, so nobody was asked.
pub fn confirm(question: &str) -> ExitResult<Option<bool>> {
    if !stdin().is_terminal() {
        return Ok(None);
    }
    let _ = write!(stderr(), "{question} [y/N] ").and_then(|()| stderr().flush());
    let mut answer = String::new();
    stdin().read_line(&mut answer).context(|| "cannot read the answer".into())?;
    Ok(Some(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")))
}

/// Escapes control characters in text that users chose, but only for a terminal.
pub fn for_stdout(text: &[u8]) -> String {
    if stdout().is_terminal() { printable(text) } else { unicode(text) }
}

pub fn with_path(path: &TreePath, object: Value) -> Value {
    with_bytes("path", path.as_bytes(), object)
}

/// Add bytes to a JSON object: under `key`, or in hexadecimal under `{key}_hex` if they are not UTF-8.
pub fn with_bytes(key: &str, bytes: &[u8], mut object: Value) -> Value {
    match std::str::from_utf8(bytes) {
        Ok(text) => object[key] = text.into(),
        Err(_) => object[format!("{key}_hex")] = hex(bytes).into(),
    }
    object
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Format a duration in the syntax that flags such as `--ttl` accept. Days are the largest unit, because humantime's
/// months and years are not whole days.
pub fn duration(time: Duration) -> String {
    const DAY_SECONDS: u64 = 86_400;
    let days = time.as_secs() / DAY_SECONDS;
    let rest = time - Duration::from_secs(days * DAY_SECONDS);
    match days {
        0 | 1 => humantime::format_duration(time).to_string(),
        _ if rest.is_zero() => format!("{days}days"),
        _ => format!("{days}days {}", humantime::format_duration(rest)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::syntax::parse_duration_ns;

    #[test]
    fn durations_are_shown_in_days_and_are_valid_input() {
        let parsed = |text: &str| Duration::from_nanos(parse_duration_ns(text.as_bytes()).unwrap());
        for (given, shown) in [
            ("0", "0s"),
            ("90m", "1h 30m"),
            ("25h", "1day 1h"),
            ("1w", "7days"),
            ("365d", "365days"),
            ("400d1.5s", "400days 1s 500ms"),
        ] {
            assert_eq!(duration(parsed(given)), shown);
            assert_eq!(parsed(shown), parsed(given));
        }
    }

    #[test]
    fn a_cell_may_have_any_length() {
        let path = "d".repeat(70_000);
        assert_eq!(columns(["PATH"], vec![[path.clone()]]), format!("PATH\n{path}"));
    }

    #[test]
    fn every_name_can_be_printed_as_json() {
        let printed = |bytes| with_path(&TreePath::new(bytes).unwrap(), serde_json::json!({ "version": 7 }));
        assert_eq!(printed("/é\n".as_bytes()), serde_json::json!({ "path": "/é\n", "version": 7 }));
        assert_eq!(printed(b"/a\xff"), serde_json::json!({ "path_hex": "2f61ff", "version": 7 }));
    }
}
