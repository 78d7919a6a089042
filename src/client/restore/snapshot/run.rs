//! Runs a prepared restore: builds a copy of the source under a hidden name, and puts it at the target with one log
//! entry.
//!
//! To replace a directory, a [partial copy](super::partial) is tried first. If the target changes meanwhile, the nodes
//! refuse that copy, and the restore begins again with a whole one.

use super::prepared::Restore;
use crate::restore::databases::Databases;
use crate::restore::effects::PathMap;
use crate::restore::renewed::is_due;
use crate::restore::staging::{Observer, Plan, Staging};
use crate::restore::steps::{StepSender, drop_expiry, expired_warning, expiry};
use crate::restore::tasks::in_task;
use crate::restore::tasks::{Failed, shortened};
use crate::restore::upload::{SavedAttributes, Top, Upload};
use crate::restore::users::{Tolerated, signs_of_use};
use crate::{Client, Error, ErrorKind, Existing, Result};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use keelfs_fs::*;
use keelfs_proxy::{Failure, ask};
use std::collections::{HashMap, HashSet};

const INODES_AHEAD: usize = 64;

impl Restore {
    /// Restore the names, and return [their number](Restore::count). `progress` is called with the number of names so
    /// far.
    pub async fn run<O: Observer>(
        mut self,
        tolerated: Tolerated,
        observer: &mut O,
        progress: impl FnMut(u64),
    ) -> Result<u64> {
        let count = self.count();
        let restored = match self.plan.take() {
            // Only the missing names were asked for, and none can come back.
            _ if count == 0 => Ok(()),
            Some(mut plan) => {
                plan.tolerated = tolerated;
                plan.inherits_expiry = self.inherits_expiry;
                self.restore_directory(plan, observer, progress).await
            }
            None => self.restore_file::<O>().await.map_err(|error| error.during("restore", &self.to)),
        };
        let Err(error) = restored else { return Ok(count) };

        // The node's refusal does not say which quota is exceeded.
        if let Some(missing) = &self.missing
            && error.kind() == ErrorKind::QuotaExceeded
            && let Some(full) = missing.full_quota(&self.live, &self.to).await
        {
            return Err(error.and(&format!("raise the quota of {full}")));
        }
        Err(error)
    }

    async fn restore_directory<O: Observer>(
        &self,
        plan: Plan,
        observer: &mut O,
        mut progress: impl FnMut(u64),
    ) -> Result {
        let tolerated = plan.tolerated;
        if let Some(names) = &self.forecast.partial_copy {
            let mut plan = plan.clone();
            plan.partial_copy_of = Some(self.source.ino);
            plan.kept.clone_from(self.kept());
            let staging = Staging::create(&self.live, plan, self.existing, O::warn).await?;
            let restored = self.build_and_publish(&staging, names, observer, &mut progress).await;
            let is_refused = restored.as_ref().is_err_and(|error| error.kind() == ErrorKind::Changed);
            // If the user has interrupted the deletion of the partial copy, the restore ends.
            if !is_refused || !staging.is_deleted().await {
                return restored;
            }
            if tolerated == Tolerated::Nobody {
                Box::pin(self.check_users_of_kept()).await?;
            }
        }
        let staging = Staging::create(&self.live, plan, self.existing, O::warn).await?;
        self.build_and_publish(&staging, self.restored_names(), observer, progress).await
    }

    /// The earlier search for users has skipped the kept inodes, but a whole copy may replace them.
    async fn check_users_of_kept(&self) -> Result {
        let with_open_files = true;
        let signs = signs_of_use(&self.live, &self.to, &HashSet::new(), Databases::default(), with_open_files).await?;
        let Some(signs) = signs else { return Ok(()) };
        let why = format!(
            "files that seemed unchanged may have to be replaced, and {signs}, so nothing was changed. Stop these \
             programs, and repeat the restore"
        );
        Err(Error::other(why).during("restore", &self.to))
    }

    async fn build_and_publish<O: Observer>(
        &self,
        staging: &Staging,
        names: &PathMap<Attributes>,
        observer: &mut O,
        progress: impl FnMut(u64),
    ) -> Result {
        // The early check of the limits assumes that the uploaded tree replaces the content of the target. That does
        // not hold if missing names are added to an existing target.
        let checks_limits = self.missing.is_none() || self.found.is_none();
        let upload = staging.upload(checks_limits);
        let mut expired = 0;
        let load = async {
            self.load(names, upload, progress, &mut expired).await.map_err(|error| error.in_archive(&self.origin))
        };
        Box::pin(staging.complete(load, observer)).await?;
        self.warn_of_expired::<O>(expired);
        Ok(())
    }

    fn warn_of_expired<O: Observer>(&self, files: usize) {
        if let Some(warning) = expired_warning(files, "snapshot", self.no_expiry_option) {
            O::warn(&warning);
        }
    }

    /// Create these names below the hidden directory. Returns the number of all restored names. `expired` gets the
    /// number of files that have expired since the snapshot.
    ///
    /// If only the missing name `a/b` is restored, the upload creates `a` too, with default attributes. That does no
    /// harm, because the live directory `a` keeps its own attributes when `b` is added to it.
    async fn load(
        &self,
        names: &PathMap<Attributes>,
        mut upload: Upload,
        mut progress: impl FnMut(u64),
        expired: &mut usize,
    ) -> Result<(u64, Top), Failed> {
        let sources: Vec<Attributes> = names.values().copied().collect();
        let client = self.live.clone();
        let no_expiry = self.no_expiry;
        let reads = stream::iter(sources).map(move |source| in_task(describe(client.clone(), source, no_expiry)));
        let mut descriptions = reads.buffered(INODES_AHEAD);

        for (path, default_ttl) in self.missing.iter().flat_map(|missing| &missing.live_folders) {
            upload.stand_in_for_folder(path, default_ttl.clone()).await?;
        }
        let mut first_names = HashMap::<Ino, &[u8]>::new();
        for (done, (path, source)) in (1..).zip(names) {
            // There is one description for each name, so the stream does not end early.
            let Some(description) = descriptions.next().await else { break };
            let (node, metadata) =
                description.map_err(|failure| Failed { path: shortened(path), why: failure.into() })?;
            match (self.live_link(source), first_names.get(&source.ino)) {
                (Some(ino), _) => upload.link_to_live(path, ino, source.allocated).await?,
                (None, Some(first)) => upload.link(path, first).await?,
                (None, None) => upload.share(path.clone(), *source, node, metadata).await?,
            }
            if source.kind != FileKind::Directory && source.nlink > 1 {
                first_names.entry(source.ino).or_insert(path);
            }
            progress(done);
        }
        upload.end_archive().await?;
        *expired = upload.choose_expiries().files();
        Ok((self.count(), upload.finish().await?))
    }

    /// The live file to which this source comes back as a hard link, instead of as a copy.
    fn live_link(&self, source: &Attributes) -> Option<Ino> {
        self.missing.as_ref()?.links.get(&source.ino).copied()
    }

    /// Restore anything but a directory.
    async fn restore_file<O: Observer>(&self) -> Result {
        if self.found.is_some_and(|found| self.kept().contains(&found.ino)) {
            return Ok(());
        }
        let steps = StepSender { client: self.live.clone() };
        let Location { parent: directory, name: to } = self.live.locate(&self.to).await?;
        let name = format!(".keelfs-copy-{}", uuid::Uuid::new_v4().simple());
        let name = Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))?;
        let hidden = Location { parent: directory, name: name.clone() };

        let build_and_rename = async {
            let (inner, expiry) = self.build_file(&steps, hidden.clone()).await?;
            if self.inherits_expiry {
                steps.inherit_expiry(inner).await?;
            }
            let step = if self.existing == Existing::Replace {
                RestoreStep::Replace { directory, name, inner, to }
            } else {
                RestoreStep::Rename { directory, name, inner, to }
            };
            steps.submit(Command::Restore(step)).await?;
            Ok((inner, expiry))
        };
        let built: Result<_, Failure> = build_and_rename.await;
        if built.is_err() {
            // If the removal fails too, the first error matters more.
            let _ = steps.unlink(hidden).await;
        }

        // A deadline that has passed would have removed the hidden file before its rename.
        let (ino, Some(expiry)) = built? else { return Ok(()) };
        let set = steps.submit(Command::SetExpiry { ino, expiry }).await;
        set.map_err(|failure| Error::from(failure).and("the file is restored, but not its expiry"))?;
        // Only a warning depends on this, and the file is restored by now.
        let is_in_folder = self.keeps_folder_deadlines().await.unwrap_or(true);
        self.warn_of_expired::<O>(is_due(Some(expiry), is_in_folder).into());
        Ok(())
    }

    /// Create the copy, or the missing hard link. Also returns the deadline that the copy still needs.
    async fn build_file(&self, steps: &StepSender, hidden: Location) -> Result<(Ino, Option<ExpiryChange>), Failure> {
        if let Some(ino) = self.live_link(&self.source) {
            steps.link(ino, hidden).await?;
            return Ok((ino, None));
        }
        let (node, metadata) = describe(self.live.clone(), self.source, self.no_expiry).await?;
        let made = steps.make(hidden, node, AttributeChanges::default(), Bytes::new()).await?;
        steps.disinherit(&made).await?;
        steps.share(&self.source, made.ino).await?;
        metadata.apply(steps, made.ino).await?;
        let is_kept = |expiry: &ExpiryChange| match expiry {
            ExpiryChange::InsideAt { .. } => !self.inherits_expiry,
            other => other.sets_deadline(),
        };
        Ok((made.ino, expiry(&metadata.xattrs)?.filter(is_kept)))
    }
}

/// What a copy of an inode needs, beside its data.
async fn describe(client: Client, source: Attributes, no_expiry: bool) -> Result<(NewNode, SavedAttributes), Failure> {
    let Attributes { ino, kind, mode, uid, gid, rdev, size, atime, mtime, .. } = source;
    let node = match kind {
        FileKind::File => NewNode::File,
        FileKind::Directory => NewNode::Directory,
        FileKind::Symlink => NewNode::Symlink { target: client.ask(ask::read_link(ino)).await? },
        FileKind::Fifo => NewNode::Fifo,
        FileKind::Socket => NewNode::Socket,
        FileKind::CharDevice => NewNode::CharDevice { rdev },
        FileKind::BlockDevice => NewNode::BlockDevice { rdev },
    };
    let changes = AttributeChanges {
        mode: Some(mode),
        uid: Some(uid),
        gid: Some(gid),
        size: if kind == FileKind::File { Some(size) } else { None },
        atime: Some(TimeChange::To(atime)),
        mtime: Some(TimeChange::To(mtime)),
    };
    let mut xattrs = client.ask(ask::details(ino)).await?.xattrs;
    if no_expiry {
        drop_expiry(&mut xattrs);
    }
    Ok((node, SavedAttributes { changes, xattrs }))
}
