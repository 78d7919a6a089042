//! `keelfs log`: prints the log of a stopped node, to analyse past events.
//!
//! As text, a line has the entry's index, the term and the leader as `TERM.NODE`, the content, and the length of the
//! body as `+BYTES`. The content of a command begins with `SESSION.SEQUENCE`.

use crate::cli::args::LogArgs;
use crate::cli::output::Output;
use keelfs_fs::{Command, Queued, QueuedStep};
use keelfs_log::disk::read_only::ReadOnlyDisk;
use keelfs_log::{Body, DirectoryLock, Entry, Log, Options, Threading};
use keelfs_machine::console::make_private;
use keelfs_machine::console::raw;
use keelfs_machine::error::{Context, ExitResult};
use keelfs_node::DataDirectory;
use keelfs_raft::{Recorded, recorded};
use serde_json::{Value, json};
use std::sync::Arc;

const PIECE_BYTES: usize = 8 << 20;
/// Fields of commands that hold bytes. JSON would have them as arrays of numbers, so they are printed as text.
const BYTES_FIELDS: [&str; 5] = ["name", "schedule", "target", "value", "acl"];

pub fn log(args: LogArgs, output: Output) -> ExitResult {
    let directory = DataDirectory::open(&args.data)?;
    let _locked = DirectoryLock::acquire_shared(&directory.path)?;
    let log = open(&directory)?;
    let committed = log.committed().map(|id| id.index);
    // The entries have the names, attributes and contents of all users' files.
    make_private()?;

    let log_start = log.state().last_purged.map_or(0, |purged| purged.index + 1);
    let log_end = log.state().last.map_or(0, |last| last.index + 1);
    let end = log_end.min(args.to.map_or(u64::MAX, |to| to.saturating_add(1)));
    let mut next = args.from.max(log_start);
    while next < end {
        let with_bodies = args.body > 0;
        let entries = log.entries(next, end, PIECE_BYTES, with_bodies)?;
        let Some(last) = entries.last() else { break };
        next = last.id.index + 1;
        let lines: Vec<String> =
            entries.iter().map(|entry| line(entry, committed, &args, output)).collect::<ExitResult<_>>()?;
        let has_reader = raw(lines.concat().as_bytes())?;
        if !has_reader {
            break;
        }
    }
    Ok(())
}

/// Open the log as a start of the node would, but without changing a byte of it.
pub fn open(directory: &DataDirectory) -> ExitResult<Log> {
    let disk = ReadOnlyDisk::open(&directory.log()).context(|| format!("cannot read {}", directory.log().display()))?;
    // Nothing is appended here, so the log needs neither a cache nor a thread for its writer.
    let options = Options { threading: Threading::Pumped, cache_bytes: 0, ..Options::default() };
    Ok(Log::open_on(Arc::new(disk), options)?)
}

/// `committed` is the highest index that the node knew to be committed.
fn line(entry: &Entry, committed: Option<u64>, args: &LogArgs, output: Output) -> ExitResult<String> {
    let id = entry.id;
    let recorded = recorded(&entry.command).context(|| format!("cannot read entry {}", id.index))?;
    let (length, body_hex) = length_and_hex(&entry.body, args.body);
    if !output.json {
        let body_column = if body_hex.is_empty() { String::new() } else { format!("  {body_hex}") };
        let content = text(&recorded);
        return Ok(format!("{:>8}  {}.{}  {content}  +{length}{body_column}\n", id.index, id.term, id.node));
    }
    let mut object = json!({
        "index": id.index, "term": id.term, "node": id.node, "body_bytes": length,
        "known_committed": committed.is_some_and(|committed| id.index <= committed),
    });
    if args.body > 0 {
        object["body"] = body_hex.into();
    }
    add_content(&mut object, &recorded).context(|| format!("cannot print entry {}", id.index))?;
    Ok(format!("{object}\n"))
}

fn length_and_hex(body: &Body, bytes_shown: u64) -> (usize, String) {
    match body {
        Body::Absent(length) => (*length as usize, String::new()),
        Body::Bytes(bytes) => {
            let shown = bytes.iter().take(bytes_shown as usize);
            (bytes.len(), shown.map(|byte| format!("{byte:02x}")).collect())
        }
    }
}

fn text(recorded: &Recorded) -> String {
    match recorded {
        Recorded::Blank => "blank".into(),
        Recorded::Membership(members) => format!("{members:?}"),
        Recorded::Command(stamped) => {
            let request = &stamped.request;
            format!("{}.{}  {:?}", request.session.0, request.sequence.0, request.command)
        }
    }
}

fn add_content(object: &mut Value, recorded: &Recorded) -> serde_json::Result<()> {
    match recorded {
        Recorded::Blank => object["kind"] = "blank".into(),
        Recorded::Membership(members) => {
            object["kind"] = "membership".into();
            object["members"] = serde_json::to_value(members)?;
        }
        Recorded::Command(stamped) => {
            let request = &stamped.request;
            object["kind"] = "command".into();
            object["cluster_ns"] = stamped.cluster.0.into();
            object["wall"] = serde_json::to_value(stamped.wall)?;
            object["session"] = request.session.0.into();
            object["sequence"] = request.sequence.0.into();
            object["first_outstanding"] = request.first_outstanding.0.into();
            object["credentials"] = serde_json::to_value(request.credentials)?;
            // A command with an integer of more than 64 bits has no JSON form, and is printed as text.
            let command = serde_json::to_value(&request.command);
            object["command"] = command.unwrap_or_else(|_| format!("{:?}", request.command).into());
            bytes_to_text(&mut object["command"]);
            if let Command::Queued(Queued { step: QueuedStep::Changes(changes), .. }) = &request.command {
                // `Change` serializes each inner command as an encoded byte string, which nobody could read.
                for (at, change) in changes.iter().enumerate() {
                    let shown = &mut object["command"]["Queued"]["step"]["Changes"][at]["command"];
                    *shown = serde_json::to_value(&change.command)?;
                    bytes_to_text(shown);
                }
            }
        }
    }
    Ok(())
}

fn bytes_to_text(value: &mut Value) {
    let Value::Object(fields) = value else { return };
    for (field, value) in fields {
        let bytes: Option<Vec<u8>> = match value {
            Value::Array(items) if BYTES_FIELDS.contains(&field.as_str()) => {
                items.iter().map(|item| item.as_u64().and_then(|byte| byte.try_into().ok())).collect()
            }
            _ => None,
        };
        match bytes {
            Some(bytes) => *value = bytes.escape_ascii().to_string().into(),
            None => bytes_to_text(value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{Ino, Location, Name, RenameMode};

    #[test]
    fn names_are_printed_as_text_at_any_depth() {
        let place = |name: &[u8]| Location { parent: Ino(1), name: Name::new(name).unwrap() };
        let (from, to) = (place(b"a b"), place(b"\xff\n"));
        let rename = Command::Rename { from, to, mode: RenameMode::Replace, moved: None, replaced: None };
        let mut value = serde_json::to_value(rename).unwrap();
        bytes_to_text(&mut value);
        assert_eq!(value["Rename"]["from"]["name"], "a b");
        assert_eq!(value["Rename"]["to"]["name"], r"\xff\n");
        let mut value = serde_json::to_value(Command::KeepAlive { closed: vec![Ino(7)] }).unwrap();
        bytes_to_text(&mut value);
        assert_eq!(value["KeepAlive"]["closed"], json!([7]), "numbers stay numbers");
    }
}
