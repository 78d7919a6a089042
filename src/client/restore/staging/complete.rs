//! Waits for the upload of a restore, publishes the tree, and cleans up after a success or a failure.

use super::hidden::Staging;
use super::plan::Plan;
use super::publish::FailedRestore;
use crate::restore::databases::Databases;
use crate::restore::upload::Top;
use crate::restore::users::{Tolerated, has_locks};
use crate::{Error, Existing};

/// How a running restore communicates with the user, or with the program that has started it.
pub trait Observer: Send {
    /// Resolves when the user wants to end the present step, for example with Ctrl-C.
    fn interrupted(&mut self) -> impl Future<Output = ()> + Send;
    /// Show a warning. The restore continues.
    fn warn(text: &str);
}

impl Staging {
    /// `load` is the upload. It yields the number of restored names, which is returned. If the user interrupts `load`,
    /// the hidden directory is deleted. A second interruption ends that deletion.
    pub async fn complete(
        &self,
        load: impl Future<Output = Result<(u64, Top), Error>>,
        observer: &mut impl Observer,
    ) -> Result<u64, Error> {
        let checked_load = async {
            let loaded = load.await?;
            Box::pin(self.check_users()).await?;
            Ok(loaded)
        };
        let loaded = tokio::select! {
            loaded = checked_load => loaded,
            () = observer.interrupted() => Err(Error::other(format!("cannot restore {}: interrupted", self.plan.path))),
        };
        // The user cannot interrupt the publishing, because only its reply tells whether the target has changed.
        let published = match loaded {
            Ok((names, top)) => self.publish(&top).await.map(|()| (names, top)),
            Err(error) => Err(FailedRestore::TargetUnchanged(error)),
        };
        match published {
            Ok((names, top)) => {
                self.finish_target(&top, observer.interrupted()).await;
                Ok(names)
            }
            Err(FailedRestore::TargetUnchanged(error)) => Err(self.discard_tree(error, observer.interrupted()).await),
            Err(FailedRestore::OutcomeUnknown(error)) => Err(self.with_advice_for_unknown_outcome(error)),
        }
    }

    /// The subcommand or the library has checked this before the upload too, but an upload can take hours.
    async fn check_users(&self) -> Result<(), Error> {
        let Plan { path, tolerated, kept, .. } = &self.plan;
        if self.existing != Existing::Replace || *tolerated == Tolerated::Everybody {
            return Ok(());
        }
        let client = &self.steps.client;
        let databases = Databases::at(client, path).await?;
        let what = if let Some(evidence) = databases.running.first() {
            format!("a database was started during the restore: {evidence}")
        } else if *tolerated == Tolerated::Nobody && has_locks(client, path, kept).await? {
            "a program has locked a file there during the restore".into()
        } else {
            return Ok(());
        };
        Err(Error::other(format!("{what}. Stop it, and repeat the restore")).during("restore", path))
    }
}
