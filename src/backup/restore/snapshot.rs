//! Restores a file or a directory from a snapshot. The new inodes share its data.
//!
//! Decision: a restore copies, and never rolls back. So versions, inode numbers and fencing tokens keep rising.

use super::staging::{Observer, Plan, Staging};
use super::steps::Steps;
use super::tasks::{Failed, shortened};
use super::upload::{Metadata, Top, Upload};
use crate::backup::save::{in_task, join};
use crate::client::{
    Client, Error, ErrorKind, Existing, OptionNames, Pages, RestoreOptions, Result, Snapshot, TreePath,
};
use crate::fs::*;
use crate::text::printable;
use crate::volume::{Failure, ask};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Inodes whose attributes are read ahead.
const INODES_AHEAD: usize = 64;

const METHODS: OptionNames =
    OptionNames { to: "RestoreOptions::to", missing: "RestoreOptions::missing", replace: "RestoreOptions::replace" };

/// A program that uses the library.
struct Unattended;

impl Observer for Unattended {
    async fn interrupted(&mut self) {
        std::future::pending().await
    }

    fn warn(text: &str) {
        tracing::warn!("{text}");
    }
}

impl Snapshot {
    /// Put a file or a directory of this snapshot into the live tree, and return the number of its names. It appears in
    /// one step, and no data is copied. If the future is dropped, a hidden name that begins with `.keelfs-` may be left.
    pub async fn restore(&self, path: impl AsRef<Path>, options: RestoreOptions) -> Result<u64> {
        let parsed = |path: &Path| {
            TreePath::new(path.as_os_str().as_bytes()).map_err(|error| error.during("restore", &path.display()))
        };
        let from = parsed(path.as_ref())?;
        let to = parsed(options.to.as_deref().unwrap_or(path.as_ref()))?;
        let existing = Existing::of(options.replace, options.missing);
        self.restore_for(&mut Unattended, (&from, &to), existing, &METHODS, |_| ()).await
    }

    /// `progress` gets the number of names so far.
    pub(crate) async fn restore_for<O: Observer>(
        &self,
        observer: &mut O,
        (from, to): (&TreePath, &TreePath),
        existing: Existing,
        options: &OptionNames,
        progress: impl FnMut(u64),
    ) -> Result<u64> {
        let mut live = self.client.as_root();
        live.root = Ino::ROOT;
        let origin = format!("{from} of the snapshot '{}'", self.name());
        let source = self.client.resolve(from).await.map_err(|failure| Error::call("restore", &origin, &failure))?;
        if let Some((above, _)) = to.split()
            && live.find(&above).await.is_ok_and(|found| found.is_none())
        {
            let why = format!("{above} does not exist; restore or create that directory");
            return Err(Error::new(ErrorKind::NotFound, why).during("restore", to));
        }
        let found = live.find(to).await.map_err(|failure| Error::call("restore", to, &failure))?;
        let kept = if existing == Existing::Keep { found } else { None };
        if kept.is_some_and(|kept| !are_directories(&kept, &source)) {
            return Ok(0);
        }
        if source.kind != FileKind::Directory {
            let replace = existing == Existing::Replace;
            if replace && source.kind == FileKind::Symlink && found.is_some_and(|old| old.kind == FileKind::File) {
                check_link_over_file(&live, source, (from, to)).await.map_err(|error| error.during("restore", to))?;
            }
            let steps = Steps { client: live, is_known: true };
            restore_file(&steps, source, to, replace, options).await.map_err(|error| error.during("restore", to))?;
            return Ok(1);
        }
        let plan = Plan::new(&live, to, true).await?;
        let is_above_source = from != to && from.as_ref().starts_with(to);
        if is_above_source && !plan.old_names.is_empty() && kept.is_none() {
            let why = format!(
                "everything beside {from} would be deleted; {} names the copy itself, not its directory",
                options.to
            );
            return Err(Error::new(ErrorKind::AlreadyExists, why).during("restore", to));
        }
        if existing == Existing::Refuse
            && let Some(first) = plan.old_names.first()
        {
            return Err(taken(&format!("it is not empty, it contains {}", printable(first.as_bytes())), options)
                .during("restore", to));
        }
        let staging = Staging::create(&live, plan, existing, O::warn).await?;
        let load = async {
            load(&live, (source, kept), staging.upload(kept.is_none()), progress)
                .await
                .map_err(|error| error.in_archive(&origin))
        };
        Box::pin(staging.complete(load, observer)).await
    }
}

fn taken(why: &str, OptionNames { to, missing, replace }: &OptionNames) -> Error {
    Error::new(
        ErrorKind::AlreadyExists,
        format!("{why}; name a new path with {to}, keep what is there with {missing}, or delete it with {replace}"),
    )
}

fn are_directories(one: &Attributes, other: &Attributes) -> bool {
    one.kind == FileKind::Directory && other.kind == FileKind::Directory
}

/// `kept`: the files that this live directory has are left out.
async fn load(
    client: &Client,
    (top, kept): (Attributes, Option<Attributes>),
    mut upload: Upload,
    mut progress: impl FnMut(u64),
) -> Result<(u64, Top), Failed> {
    let failed = |path: &[u8], failure: Failure| Failed { path: shortened(path), why: failure.into() };
    let (node, metadata) = describe(client.clone(), top).await.map_err(|failure| failed(b"", failure))?;
    upload.share(Vec::new(), top, node, metadata).await?;
    let mut left = vec![(Vec::new(), top.ino, kept)];
    let mut first_names = HashMap::<Ino, Vec<u8>>::new();
    let mut names = u64::from(kept.is_none());
    while let Some((directory, ino, kept)) = left.pop() {
        let mut present = HashMap::new();
        if let Some(kept) = kept {
            let entries = client.entries(kept.ino, usize::MAX).await.map_err(|failure| failed(&directory, failure))?;
            present.extend(entries.into_iter().map(|entry| (entry.name, entry.attributes)));
        }
        let mut pages = Pages::of(ino);
        while let Some(mut page) = client.next_page(&mut pages).await.map_err(|failure| failed(&directory, failure))? {
            page.retain(|entry| present.get(&entry.name).is_none_or(|live| are_directories(live, &entry.attributes)));
            let reads: Vec<_> = page.iter().map(|entry| in_task(describe(client.clone(), entry.attributes))).collect();
            let mut ahead = stream::iter(reads).buffered(INODES_AHEAD).zip(stream::iter(page));
            while let Some((described, entry)) = ahead.next().await {
                let path = join(&directory, &entry);
                let source = entry.attributes;
                let (node, metadata) = described.map_err(|failure| failed(&path, failure))?;
                match first_names.get(&source.ino) {
                    Some(first) => upload.link(&path, first).await?,
                    None => upload.share(path.clone(), source, node, metadata).await?,
                }
                if source.kind == FileKind::Directory {
                    left.push((path, source.ino, present.get(&entry.name).copied()));
                } else if source.nlink > 1 {
                    first_names.entry(source.ino).or_insert(path);
                }
                if !present.contains_key(&entry.name) {
                    names += 1;
                }
                progress(names);
            }
        }
    }
    upload.end_archive().await?;
    Ok((names, upload.finish().await?))
}

/// A link that replaces the file to which it leads would destroy that file.
async fn check_link_over_file(live: &Client, link: Attributes, (from, to): (&TreePath, &TreePath)) -> Result {
    let target = live.ask(ask::read_link(link.ino)).await?;
    let may_lead_there = if target.starts_with(b"/") {
        // Nobody knows where the tree is mounted.
        from != to
    } else {
        match live.follow_from(to.parent_and_name()?.0, &target).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            real => real.is_ok_and(|real| real == *to),
        }
    };
    if !may_lead_there {
        return Ok(());
    }
    let why = format!(
        "the snapshot has a symbolic link to {}, which may be this very file; restore the target of the link",
        printable(&target)
    );
    Err(Error::new(ErrorKind::WrongKind, why))
}

/// Anything but a directory is built beside its place and renamed, as an editor does it.
async fn restore_file(
    steps: &Steps,
    source: Attributes,
    path: &TreePath,
    replace: bool,
    options: &OptionNames,
) -> Result {
    match steps.client.find(path).await? {
        Some(old) if old.kind == FileKind::Directory => {
            let why = format!(
                "it is a directory, and that of the snapshot is none; give the new path of the file with {}",
                options.to
            );
            return Err(Error::new(ErrorKind::IsADirectory, why));
        }
        Some(_) if !replace => return Err(taken("it exists", options)),
        Some(old) if old.ino == source.ino.live() && old.change == source.change => return Ok(()),
        _ => {}
    }
    let Location { parent: directory, name: to } = steps.client.locate(path).await?;
    let (node, metadata) = describe(steps.client.clone(), source).await?;
    let name = format!(".keelfs-copy-{}", uuid::Uuid::new_v4().simple());
    let name = Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))?;
    let hidden = Location { parent: directory, name: name.clone() };
    let made = steps.make(hidden.clone(), node, AttributeChanges::default(), Bytes::new()).await?;
    let placed = async {
        let inner = made.ino;
        steps.disinherit(&made).await?;
        steps.share(&source, inner).await?;
        metadata.apply(steps, inner).await?;
        let step = if replace {
            RestoreStep::Replace { directory, name, inner, to }
        } else {
            RestoreStep::Rename { directory, name, inner, to }
        };
        steps.submit(Command::Restore(step)).await
    };
    let Err(failure) = placed.await else { return Ok(()) };
    // The first error matters more.
    let _ = steps.unlink(hidden).await;
    Err(failure.into())
}

/// What a copy of an inode needs, beside its data.
async fn describe(client: Client, source: Attributes) -> Result<(NewNode, Metadata), Failure> {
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
    Ok((node, Metadata { changes, xattrs: client.ask(ask::details(ino)).await?.xattrs }))
}
