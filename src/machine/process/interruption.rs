//! Keeps SIGINT, SIGTERM and SIGHUP from ending a subcommand that must not stop halfway.

use crate::error::{Context, ExitResult};
use futures_util::FutureExt;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Catches the signals from its creation until the end of this process.
pub struct Interruption([Signal; 3]);

impl Interruption {
    pub fn listen() -> ExitResult<Interruption> {
        let listen = |kind| signal(kind).context(|| "cannot listen for signals".into());
        let interrupt = listen(SignalKind::interrupt())?;
        let terminate = listen(SignalKind::terminate())?;
        let hangup = listen(SignalKind::hangup())?;
        Ok(Interruption([interrupt, terminate, hangup]))
    }

    /// Whether a signal has arrived since the last call.
    pub fn has_arrived(&mut self) -> bool {
        self.0.iter_mut().any(|signal| signal.recv().now_or_never().is_some())
    }
}
