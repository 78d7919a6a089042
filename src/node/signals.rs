//! The signals that ask a process to end: SIGTERM and SIGINT.

use super::exit::ExitError;
use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// From now on these signals no longer end the process. Must be called within a tokio runtime.
    pub fn listen() -> Result<Signals, ExitError> {
        let listen = |kind| signal(kind).map_err(|e| ExitError::failed(format!("cannot listen for signals: {e}")));
        Ok(Signals { terminate: listen(SignalKind::terminate())?, interrupt: listen(SignalKind::interrupt())? })
    }

    pub async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
