//! `keelfs verify`: reads archives as a restore would, without a cluster, and says of each whether it can be restored.

use crate::cli::args::VerifyArgs;
use crate::cli::output::{Output, for_stdout};
use keelfs_archive::Start;
use keelfs_backup::series::Series;
use keelfs_backup::verify::{self, Verdict};
use keelfs_machine::backup::verify_progress;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use serde_json::{Value, json};
use std::io::stdin;
use std::os::unix::ffi::OsStrExt;

pub fn verify(args: VerifyArgs, output: Output) -> ExitResult {
    let mut verdicts = Vec::new();
    for path in &args.archives {
        if path == "-" {
            verdicts.push(verify::of_stream(path, Box::new(stdin()), &mut verify_progress()));
        } else if path.is_dir() {
            let series = Series::open(path)?;
            if series.archives.is_empty() {
                return Err(ExitError::failed(format!("{} has no backup yet", path.display())));
            }
            for chain in series.chains() {
                verdicts.extend(verify::of_chain(chain, &mut verify_progress())?);
            }
        } else {
            verdicts.push(verify::of_file(path, &mut verify_progress())?);
        }
    }

    let value: Value = verdicts.iter().map(to_json).collect();
    output.show(&value, || verdicts.iter().map(line).collect::<Vec<_>>().join("\n"))?;
    match verdicts.iter().filter(|verdict| verdict.error.is_some()).count() {
        0 => Ok(()),
        bad => {
            let advice = "make a full backup, unless an intact one is newer";
            let why = format!("{bad} of {} archives cannot be restored; {advice}", verdicts.len());
            Err(ExitError::new(Exit::Damaged, why))
        }
    }
}

fn to_json(Verdict { path, error, members, start }: &Verdict) -> Value {
    let archive = for_stdout(path.as_os_str().as_bytes());
    json!({ "archive": archive, "error": error, "members": members, "entry": start.as_ref().map(|start| start.entry) })
}

fn line(Verdict { path, error, members, start }: &Verdict) -> String {
    let archive = for_stdout(path.as_os_str().as_bytes());
    match (error, start) {
        (Some(why), _) => format!("{archive}: {why}"),
        (None, Some(Start { entry, since: Some(since), .. })) => {
            format!("{archive}: intact, {members} names as of entry {entry}; it needs the backups up to entry {since}")
        }
        (None, Some(start)) => format!("{archive}: intact, {members} names as of entry {}", start.entry),
        (None, None) => {
            format!("{archive}: complete, {members} names; it is no backup, so its contents have no checksum")
        }
    }
}
