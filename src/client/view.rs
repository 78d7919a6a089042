//! Reads several files as of one entry of the log.
//!
//! Two ordinary reads could see one file from before a transaction, and the other from after it. So the client reads
//! all files from one view. Only one node has that view. If the node fails, the client begins again with a new view.

use super::calls::Client;
use super::error::{Error, ErrorKind, Result};
use super::metadata::Metadata;
use super::path::TreePath;
use super::read::{Contents, check_is_file};
use keelfs_base::limits::{BODY_BYTES_MAX, WHOLE_READ_BYTES_MAX};
use keelfs_fs::Refusal;
use keelfs_proxy::{Failure, View};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time limit of each request to a view. It is short, so that the client has time left to begin again.
const REQUEST_TIME: Duration = Duration::from_secs(5);
/// A node keeps only a few views at a time, and refuses more.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Ends a view, also if the future that reads from it is dropped.
struct ViewGuard<'a> {
    client: &'a Client,
    view: Arc<View>,
}

impl Drop for ViewGuard<'_> {
    fn drop(&mut self) {
        let view = self.view.clone();
        self.client.release(async move { view.end().await });
    }
}

impl Client {
    /// Read several files as of one moment, so that no [transaction](Client::commit) is seen in part. Together they may
    /// have 1 GiB.
    pub async fn read_together(&self, paths: &[impl AsRef<Path>]) -> Result<Vec<Contents>> {
        let paths: Vec<&Path> = paths.iter().map(AsRef::as_ref).collect();
        let follows_links = false;
        let files = self.read_with_metadata(&paths, follows_links).await?;
        Ok(files.into_iter().map(|(_, contents)| contents).collect())
    }

    /// `follows_links` is for `keelfs txn`, which follows symbolic links, unlike the library.
    #[doc(hidden)]
    pub async fn read_with_metadata(&self, paths: &[&Path], follows_links: bool) -> Result<Vec<(Metadata, Contents)>> {
        self.at_one_moment(|client, view| async move {
            let client = &client;
            let view = &view;
            let mut files = Vec::new();
            let mut bytes_left = WHOLE_READ_BYTES_MAX;
            for path in paths {
                let read_file = |path| async move {
                    let path = if follows_links { client.real_path(&path).await? } else { path };
                    client.read_from_view(view, &path, bytes_left).await
                };
                let (metadata, contents) = TreePath::with(path, "read", read_file).await?;
                bytes_left -= metadata.size();
                files.push((metadata, contents));
            }
            Ok(files)
        })
        .await
    }

    /// This client must [answer from](Client::as_of) the same view.
    async fn read_from_view(&self, view: &View, path: &TreePath, bytes_max: u64) -> Result<(Metadata, Contents)> {
        let file = self.resolve(path).await.map_err(view_error)?;
        check_is_file(&file)?;
        if file.size > bytes_max {
            let why = format!("the files have more than {WHOLE_READ_BYTES_MAX} bytes together; make a backup instead");
            return Err(Error::new(ErrorKind::InvalidInput, why));
        }
        let mut bytes = Vec::with_capacity(file.size as usize);
        for offset in (0..file.size).step_by(BODY_BYTES_MAX) {
            let read = view.read(file.ino, offset, BODY_BYTES_MAX as u32, self.deadline()).await;
            bytes.extend_from_slice(&read.map_err(view_error)?);
        }
        Ok((Metadata(file), Contents { bytes, version: file.version.0 }))
    }

    /// Run `read` with a new view, and a client that answers from it. Begin again after `Unavailable`, until this
    /// client's timeout has passed.
    pub(super) async fn at_one_moment<T, F>(&self, read: impl Fn(Client, Arc<View>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let retry_until = self.deadline();
        loop {
            let result = match Box::pin(self.proxy.view(self.deadline())).await? {
                Some(view) => {
                    let guard = ViewGuard { client: self, view: Arc::new(view) };
                    let mut client = self.as_of(guard.view.clone());
                    client.timeout = self.timeout.min(REQUEST_TIME);
                    read(client, guard.view.clone()).await
                }
                None => {
                    Err(Error::new(ErrorKind::Unavailable, "the node serves too many readers and backups; try again"))
                }
            };
            match result {
                Err(error) if error.kind() == ErrorKind::Unavailable && Instant::now() < retry_until => {}
                result => return result,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// A node that no longer has the view refuses with `SessionEnded`. That becomes `Unavailable`, so that
/// [`Client::at_one_moment`] begins again.
pub(super) fn view_error(failure: Failure) -> Error {
    match failure {
        Failure::Refused(Refusal::SessionEnded) => Failure::NoMajority.into(),
        failure => failure.into(),
    }
}
