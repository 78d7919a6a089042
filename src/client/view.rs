//! Reading several files as of one entry of the log, from a state that a node keeps meanwhile.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::metadata::Metadata;
use super::path::TreePath;
use super::read::{Contents, check_is_file};
use crate::fs::Refusal;
use crate::limits::{BODY_BYTES_MAX, WHOLE_READ_BYTES_MAX};
use crate::proxy::{Failure, View};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long one node may take for a request, before the reader begins again at another one.
const REQUEST_TIME: Duration = Duration::from_secs(5);
/// The pause before that. A node keeps only a few states at a time.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Ends a view, also if its reader is dropped.
struct ViewGuard<'a>(&'a Client, Arc<View>);

impl Drop for ViewGuard<'_> {
    fn drop(&mut self) {
        let view = self.1.clone();
        self.0.release(async move { view.end().await });
    }
}

impl Client {
    /// Read several files as of one moment, so that no [transaction](Client::commit) is seen in part. Together they may
    /// have 1 GiB.
    pub async fn read_together(&self, paths: &[impl AsRef<Path>]) -> Result<Vec<Contents>> {
        let paths: Vec<&Path> = paths.iter().map(AsRef::as_ref).collect();
        Ok(self.read_with_metadata(&paths, false).await?.into_iter().map(|(_, contents)| contents).collect())
    }

    pub(crate) async fn read_with_metadata(
        &self,
        paths: &[&Path],
        follows_links: bool,
    ) -> Result<Vec<(Metadata, Contents)>> {
        self.at_one_moment(|client, view| async move {
            let (mut files, mut left) = (Vec::new(), WHOLE_READ_BYTES_MAX);
            for path in paths {
                let (client, view) = (&client, &view);
                let file = TreePath::with(path, "read", |path| async move {
                    let path = if follows_links { client.real_path(&path).await? } else { path };
                    client.read_in(view, &path, left).await
                })
                .await?;
                left -= file.0.size();
                files.push(file);
            }
            Ok(files)
        })
        .await
    }

    async fn read_in(&self, view: &View, path: &TreePath, bytes_max: u64) -> Result<(Metadata, Contents)> {
        let file = self.resolve(path).await.map_err(of_view)?;
        check_is_file(&file)?;
        if file.size > bytes_max {
            let why = format!("the files have more than {WHOLE_READ_BYTES_MAX} bytes together; make a backup instead");
            return Err(Error::new(ErrorKind::InvalidInput, why));
        }
        let mut bytes = Vec::with_capacity(file.size as usize);
        for offset in (0..file.size).step_by(BODY_BYTES_MAX) {
            let read = view.read(file.ino, offset, BODY_BYTES_MAX as u32, self.deadline()).await;
            bytes.extend_from_slice(&read.map_err(of_view)?);
        }
        Ok((Metadata(file), Contents { bytes, version: file.version.0 }))
    }

    /// Run `read` with a client that sees one state. If that state is lost, begin again with a new one.
    pub(super) async fn at_one_moment<T, F>(&self, read: impl Fn(Client, Arc<View>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let deadline = self.deadline();
        loop {
            let result = match Box::pin(self.proxy.view(self.deadline())).await? {
                Some(view) => {
                    let kept = ViewGuard(self, Arc::new(view));
                    let mut client = self.as_of(kept.1.clone());
                    client.timeout = self.timeout.min(REQUEST_TIME);
                    read(client, kept.1.clone()).await
                }
                None => {
                    Err(Error::new(ErrorKind::Unavailable, "the node serves too many readers and backups; try again"))
                }
            };
            match result {
                Err(error) if error.kind() == ErrorKind::Unavailable && Instant::now() < deadline => {}
                result => return result,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// The error of a call to a view.
pub(super) fn of_view(failure: Failure) -> Error {
    match failure {
        Failure::Refused(Refusal::SessionEnded) => Failure::NoMajority.into(),
        failure => failure.into(),
    }
}
