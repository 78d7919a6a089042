//! The reasons to refuse a restore from a snapshot. Most checks keep a restore from destroying more than the user
//! intends.

use crate::restore::journals::{JournalAge, JournalNames, Journals};
use crate::restore::staging::Plan;
use crate::{Client, Error, ErrorKind, Existing, OptionNames, Result, TreePath};
use keelfs_base::text::printable;
use keelfs_fs::*;
use keelfs_proxy::ask;

/// This check only gives a better message. So it ignores a failure of its own lookup, and leaves the error to the
/// caller.
pub(super) async fn check_parent_exists(live: &Client, to: &TreePath) -> Result {
    let Some((above, _)) = to.split() else { return Ok(()) };
    if let Ok(None) = live.find(&above).await {
        let why = format!("{above} does not exist; restore or create that directory");
        return Err(Error::new(ErrorKind::NotFound, why));
    }
    Ok(())
}

pub(super) fn check_directory(
    plan: &Plan,
    from: &TreePath,
    to: &TreePath,
    existing: Existing,
    options: &OptionNames,
) -> Result {
    let Some(first) = plan.old_names.first() else { return Ok(()) };
    // A user who restores `/app/data` to `/app` probably means "into `/app`", but would replace all of `/app`.
    let is_target_above_source = from != to && from.as_ref().starts_with(to);
    if is_target_above_source {
        let why = format!(
            "everything beside {from} would be deleted; {} names the copy itself, not its directory",
            options.to
        );
        return Err(Error::new(ErrorKind::AlreadyExists, why));
    }
    if existing == Existing::Refuse {
        return Err(taken(&format!("it is not empty, it contains {}", printable(first.as_bytes())), options));
    }
    Ok(())
}

/// For a source that is no directory.
pub(super) async fn check_file(
    live: &Client,
    source: Attributes,
    found: Option<Attributes>,
    from: &TreePath,
    to: &TreePath,
    existing: Existing,
    options: &OptionNames,
) -> Result {
    match found.map(|old| old.kind) {
        Some(FileKind::Directory) => {
            let why = format!(
                "it is a directory, and that of the snapshot is none; give the new path of the file with {}",
                options.to
            );
            Err(Error::new(ErrorKind::IsADirectory, why))
        }
        Some(_) if existing == Existing::Refuse => Err(taken("it exists", options)),
        Some(FileKind::File) if source.kind == FileKind::Symlink => check_link_over_file(live, source, from, to).await,
        _ => Ok(()),
    }
}

/// Refuse to replace a file with a symbolic link that may lead to this very file, because that would destroy the file.
async fn check_link_over_file(live: &Client, link: Attributes, from: &TreePath, to: &TreePath) -> Result {
    let link_target = live.ask(ask::read_link(link.ino)).await?;
    let may_lead_there = if link_target.starts_with(b"/") {
        // An absolute link cannot be followed, because it is unknown where the tree is mounted. At its former path, the
        // link is only put back as it was. At any other path, assume the worst.
        from != to
    } else {
        let (directory, _) = to.parent_and_name()?;
        match live.follow_from(directory, &link_target).await {
            Err(error) if error.kind() == ErrorKind::Unavailable => return Err(error),
            real => real.is_ok_and(|real| real == *to),
        }
    };
    if !may_lead_there {
        return Ok(());
    }
    let why = format!(
        "the snapshot has a symbolic link to {}, which may be this very file; restore the target of the link",
        printable(&link_target)
    );
    Err(Error::new(ErrorKind::WrongKind, why))
}

pub(super) async fn check_journals(
    live: &Client,
    source: Attributes,
    to: &TreePath,
    age: JournalAge,
    options: &OptionNames,
) -> Result {
    let conflict = Journals::new(live).conflict(to, source.kind, JournalNames::Certain, age).await?;
    let Some(conflict) = conflict else { return Ok(()) };
    Err(Error::other(format!(
        "{conflict}. Restore the whole directory of the database with {}, which undoes all later changes in that \
         directory. If this is no database, choose another name with {}",
        options.replace, options.to
    )))
}

fn taken(why: &str, OptionNames { to, missing, replace, .. }: &OptionNames) -> Error {
    Error::new(
        ErrorKind::AlreadyExists,
        format!("{why}; name a new path with {to}, keep what is there with {missing}, or delete it with {replace}"),
    )
}
