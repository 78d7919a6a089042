//! The way of lines to the log of a server. A thread writes them, because a full pipe or a slow disk must stop nothing
//! else. Lines that do not fit into its queue are dropped and counted.

use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::io::{Result, Write, stderr};
use std::time::Duration;

const QUEUED_BYTES_MAX: usize = 1 << 20;
/// While the log keeps up, a caller waits so long for its line. So the line is there before the effect that it reports.
const LINE_TIME: Duration = Duration::from_millis(5);
/// The last line says why the process ends, so it is worth the wait for a busy machine or a slow disk.
const FLUSH_TIME: Duration = Duration::from_secs(3);

static QUEUE: Mutex<Queue> = Mutex::new(Queue { is_used: false, lines: VecDeque::new(), bytes: 0, dropped: 0 });
static CHANGED: Condvar = Condvar::new();

struct Queue {
    is_used: bool,
    lines: VecDeque<Vec<u8>>,
    /// With those of the line that is being written.
    bytes: usize,
    dropped: u64,
}

/// Takes one line with each write. Until [`start`], it is standard error.
pub struct Lines;

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> Result<usize> {
        let mut queue = QUEUE.lock();
        if !queue.is_used {
            return stderr().write(line);
        }
        if queue.bytes + line.len() > QUEUED_BYTES_MAX {
            queue.dropped += 1;
            return Ok(line.len());
        }
        queue.lines.push_back(line.into());
        queue.bytes += line.len();
        CHANGED.notify_all();
        if queue.bytes == line.len() {
            CHANGED.wait_while_for(&mut queue, |queue| queue.bytes > 0, LINE_TIME);
        }
        Ok(line.len())
    }

    /// Gives up if the log is stuck.
    fn flush(&mut self) -> Result<()> {
        CHANGED.wait_while_for(&mut QUEUE.lock(), |queue| queue.bytes > 0, FLUSH_TIME);
        Ok(())
    }
}

/// From now on, a thread passes the lines to this function.
pub fn start(mut write: impl FnMut(&[u8]) -> Result<()> + Send + 'static) {
    let run = move || {
        let mut reported = 0;
        loop {
            let mut queue = QUEUE.lock();
            CHANGED.wait_while(&mut queue, |queue| queue.lines.is_empty());
            let line = queue.lines.pop_front().unwrap_or_default();
            let missing = if queue.lines.is_empty() { queue.dropped - reported } else { 0 };
            drop(queue);
            let has_failed = write(&line).is_err();
            let note = || format!("keelfs: {missing} lines were dropped, because the log did not take them\n");
            if missing > 0 && write(note().as_bytes()).is_ok() {
                reported += missing;
            }
            let mut queue = QUEUE.lock();
            queue.bytes -= line.len();
            queue.dropped += u64::from(has_failed);
            CHANGED.notify_all();
        }
    };
    let is_used = std::thread::Builder::new().name("lines".into()).spawn(run).is_ok();
    QUEUE.lock().is_used = is_used;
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
