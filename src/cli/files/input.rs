//! A file of this machine, or standard input, as the source of the data that `write`, `cp` or `restore` stores.

use keelfs_base::text::plain;
use keelfs_machine::error::{Context, ExitResult};
use std::fs::File;
use std::io::{self, Read, stdin};
use std::path::Path;
use std::pin::Pin;
use std::task::Poll;
use tokio::io::{AsyncRead, ReadBuf};

const READ_BYTES_MAX: usize = 256 << 10;

pub struct Input {
    pub source: Box<dyn Read + Send>,
    /// What messages call the source.
    pub name: String,
}

impl Input {
    pub fn open(file: &Path) -> ExitResult<Input> {
        if file == Path::new("-") {
            return Ok(Input { source: Box::new(stdin()), name: "standard input".into() });
        }
        let source = File::open(file).context(|| format!("cannot read {}", file.display()))?;
        Ok(Input { source: Box::new(source), name: file.display().to_string() })
    }
}

/// The read blocks the thread of the subcommand while a pipe has no data. That is harmless, because other threads serve
/// the connections, and keep the session alive.
impl AsyncRead for Input {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut std::task::Context, buffer: &mut ReadBuf) -> Poll<io::Result<()>> {
        loop {
            let wanted = buffer.remaining().min(READ_BYTES_MAX);
            match self.source.read(buffer.initialize_unfilled_to(wanted)) {
                Ok(length) => {
                    buffer.advance(length);
                    return Poll::Ready(Ok(()));
                }
                Err(why) if why.kind() == io::ErrorKind::Interrupted => continue,
                Err(why) => {
                    return Poll::Ready(Err(io::Error::other(format!("cannot read {}: {}", self.name, plain(&why)))));
                }
            }
        }
    }
}
