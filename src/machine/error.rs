//! How IO errors become an [`ExitError`].

use keelfs_base::text::plain;
use std::fmt;

pub use keelfs_node::exit::{Exit, ExitError};

pub type ExitResult<T = ()> = Result<T, ExitError>;

/// Adds to an error what failed, and on what: `cannot open FILE`.
pub trait Context<T> {
    fn context(self, what: impl FnOnce() -> String) -> ExitResult<T>;
}

impl<T, E: fmt::Display> Context<T> for Result<T, E> {
    fn context(self, what: impl FnOnce() -> String) -> ExitResult<T> {
        self.map_err(|why| ExitError::failed(format!("{}: {}", what(), plain(&why))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_io_error_reports_what_failed_without_a_number() {
        let error = std::fs::read("/no/such/file").context(|| "cannot read /no/such/file".into()).unwrap_err();
        assert_eq!(error.message, "cannot read /no/such/file: no such file or directory");
    }
}
