//! Writes the log messages of a server, without ever blocking the server for long. *The log* is here the destination of
//! these messages.
//!
//! A write to a full pipe or a slow disk can take any time, and must not stop heartbeats or requests. So [`Lines`] puts
//! each line into a queue, and a separate thread writes it. Lines that do not fit are dropped, and reported when the
//! queue is empty again.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{Result, Write, stderr};
use std::time::Duration;

const QUEUED_BYTES_MAX: usize = 1 << 20;
/// If no earlier line is waiting, a caller waits up to this time until its line is written. So a message is normally in
/// the log before anybody sees what the caller does next.
const LINE_TIME: Duration = Duration::from_millis(5);
/// The last line of a process says why the process ends, so that line is worth a long wait.
const FLUSH_TIME: Duration = Duration::from_secs(3);

static QUEUE: Mutex<Queue> = Mutex::new(Queue { has_thread: false, lines: VecDeque::new(), bytes: 0, dropped: 0 });
/// Signals that a line was queued or written.
static CHANGED: Condvar = Condvar::new();

struct Queue {
    has_thread: bool,
    lines: VecDeque<Vec<u8>>,
    /// The bytes of `lines`, and of the line that is being written.
    bytes: usize,
    /// How many lines did not fit into the queue, or could not be written.
    dropped: u64,
}

/// Each `write` must be one line. Until [`start`], the lines go straight to standard error.
pub struct Lines;

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> Result<usize> {
        let mut queue = QUEUE.lock();
        if !queue.has_thread {
            return stderr().write(line);
        }
        if queue.bytes + line.len() > QUEUED_BYTES_MAX {
            queue.dropped += 1;
            return Ok(line.len());
        }

        let has_earlier_lines = queue.bytes > 0;
        queue.lines.push_back(line.into());
        queue.bytes += line.len();
        CHANGED.notify_all();
        // If earlier lines are still unwritten, the log may be slow or stuck, so the caller does not wait.
        if !has_earlier_lines {
            CHANGED.wait_while_for(&mut queue, |queue| queue.bytes > 0, LINE_TIME);
        }
        Ok(line.len())
    }

    /// Wait until all lines are written. Gives up if the log is stuck.
    fn flush(&mut self) -> Result<()> {
        CHANGED.wait_while_for(&mut QUEUE.lock(), |queue| queue.bytes > 0, FLUSH_TIME);
        Ok(())
    }
}

/// Start the thread that passes the lines to `write`.
pub fn start(write: impl FnMut(&[u8]) -> Result<()> + Send + 'static) {
    let thread = std::thread::Builder::new().name("lines".into()).spawn(move || write_lines(write));
    QUEUE.lock().has_thread = thread.is_ok();
}

fn write_lines(mut write: impl FnMut(&[u8]) -> Result<()>) {
    let mut reported = 0;
    loop {
        let mut queue = QUEUE.lock();
        CHANGED.wait_while(&mut queue, |queue| queue.lines.is_empty());
        let line = queue.lines.pop_front().unwrap_or_default();
        let unreported = if queue.lines.is_empty() { queue.dropped - reported } else { 0 };
        drop(queue);

        let has_failed = write(&line).is_err();
        if unreported > 0 {
            let report = format!("keelfs: {unreported} lines were dropped, because the log did not take them\n");
            let is_reported = write(report.as_bytes()).is_ok();
            if is_reported {
                reported += unreported;
            }
        }

        let mut queue = QUEUE.lock();
        queue.bytes -= line.len();
        queue.dropped += u64::from(has_failed);
        CHANGED.notify_all();
    }
}

pub fn dropped() -> u64 {
    QUEUE.lock().dropped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_the_log_does_not_take_are_dropped_and_counted() {
        let (log, read) = std::sync::mpsc::sync_channel(0);
        start(move |line| log.send(line.to_vec()).map_err(std::io::Error::other));
        (0..7).for_each(|number| Lines.write_all(&vec![number; QUEUED_BYTES_MAX / 4]).unwrap());
        assert_eq!(dropped(), 3);
        assert!(read.iter().take(4).map(|line| line[0]).eq(0..4));
        assert!(read.recv().unwrap().starts_with(b"keelfs: 3 lines were dropped"));
    }
}
