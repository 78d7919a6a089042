//! The arguments of `lock`, `watch` and `txn`.

use super::given_path::GivenPath;
use super::remote::RemoteArgs;
use super::values::duration;
use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct LockArgs {
    /// The file to lock; created if it is missing
    pub path: GivenPath,
    /// Exclude only exclusive locks
    #[arg(long)]
    pub shared: bool,
    /// End with exit code 6 if the lock is not free within this time; 0: do not wait [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub wait: Option<Duration>,
    /// How long a holder that has died blocks others: 2s to 1h. Below 10s, an election may stop the command
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = duration)]
    pub ttl: Duration,
    /// Create this file of the tree with this content, for as long as the lock is held
    #[arg(long, value_name = "FILE=VALUE")]
    #[arg(value_parser = OsStringValueParser::new().try_map(|text| path_and_value(&text)))]
    pub publish: Vec<(GivenPath, OsString)>,
    #[command(flatten)]
    pub remote: RemoteArgs,
    /// The program and its arguments; no shell reads them
    #[arg(last = true, required = true)]
    pub command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct WatchArgs {
    /// A directory or a file; it need not exist
    pub path: GivenPath,
    /// Begin after the entry with this index; exit code 7 if its history is gone
    #[arg(long, value_name = "INDEX")]
    pub since: Option<u64>,
    /// Begin with a create event for all that exists
    #[arg(long, conflicts_with = "since")]
    pub initial: bool,
    /// Run this shell command at the start and after each burst of changes, with the events on its standard input
    #[arg(long, value_name = "COMMAND")]
    pub exec: Option<OsString>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct TxnArgs {
    #[command(flatten)]
    pub items: TxnItems,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

/// The options of `txn`, in the order of the command line. clap's derived parsers lose the order between different
/// options, so this type has a parser of its own.
#[derive(Debug)]
pub struct TxnItems(pub Vec<TxnItem>);

/// One option of `txn`, with its value. `P` is a path of a file in the cluster: a [`GivenPath`] as the user has typed
/// it, or later the resolved path in the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnItem<P = GivenPath> {
    /// `--if`: the file must have this version.
    IfVersion(P, u64),
    /// `--if-token`: the file's lock must still be held with this fencing token.
    IfToken(P, u64),
    /// `--write`: the file gets the content of this local file.
    Write(P, PathBuf),
    /// `--mv`: the old path, and the new one.
    Rename(P, P),
    /// `--rm`
    Remove(P),
    /// `--read`: the file is copied to this local file.
    Read(P, PathBuf),
}

impl<P> TxnItem<P> {
    /// Converts each path of the tree in this item.
    pub fn map<Q>(self, mut change: impl FnMut(P) -> Q) -> TxnItem<Q> {
        match self {
            TxnItem::IfVersion(path, version) => TxnItem::IfVersion(change(path), version),
            TxnItem::IfToken(path, token) => TxnItem::IfToken(change(path), token),
            TxnItem::Write(path, file) => TxnItem::Write(change(path), file),
            TxnItem::Rename(from, to) => TxnItem::Rename(change(from), change(to)),
            TxnItem::Remove(path) => TxnItem::Remove(change(path)),
            TxnItem::Read(path, file) => TxnItem::Read(change(path), file),
        }
    }

    /// The paths of the tree in this item, in the order in which [`TxnItem::map`] converts them.
    pub fn paths(self) -> Vec<P> {
        match self {
            TxnItem::IfVersion(path, _)
            | TxnItem::IfToken(path, _)
            | TxnItem::Write(path, _)
            | TxnItem::Remove(path)
            | TxnItem::Read(path, _) => vec![path],
            TxnItem::Rename(from, to) => vec![from, to],
        }
    }
}

/// The description of one option of `txn`.
struct TxnOption {
    name: &'static str,
    value_name: &'static str,
    help: &'static str,
    parse: fn(&OsStr) -> Result<TxnItem, String>,
}

const TXN_OPTIONS: [TxnOption; 6] = [
    TxnOption {
        name: "if",
        value_name: "PATH=VERSION",
        help: "Only if the file has this version; 0: it must not exist",
        parse: |text| path_and_number(text).map(|(path, version)| TxnItem::IfVersion(path, version)),
    },
    TxnOption {
        name: "if-token",
        value_name: "PATH=TOKEN",
        help: "Only if the exclusive lock with this token is still held on the file",
        parse: |text| path_and_number(text).map(|(path, token)| TxnItem::IfToken(path, token)),
    },
    TxnOption {
        name: "write",
        value_name: "PATH=FILE",
        help: "Give PATH the content of a local file (-: standard input), and its mode if PATH is new",
        parse: |text| path_and_value(text).map(|(path, file)| TxnItem::Write(path, file.into())),
    },
    TxnOption {
        name: "mv",
        value_name: "FROM=TO",
        help: "Rename, and replace what is at TO",
        parse: |text| {
            let (from, to) = path_and_value(text)?;
            Ok(TxnItem::Rename(from, GivenPath::new(to.as_bytes())?))
        },
    },
    TxnOption {
        name: "rm",
        value_name: "PATH",
        help: "Remove a file or an empty directory",
        parse: |text| GivenPath::new(text.as_bytes()).map(TxnItem::Remove),
    },
    TxnOption {
        name: "read",
        value_name: "PATH=FILE",
        help: "Instead of changing files: copy PATH to a local file, and print its version",
        parse: |text| path_and_value(text).map(|(path, file)| TxnItem::Read(path, file.into())),
    },
];

impl Args for TxnItems {
    fn augment_args(command: Command) -> Command {
        let names = TXN_OPTIONS.map(|option| option.name);
        let options = TXN_OPTIONS.map(|TxnOption { name, value_name, help, parse }| {
            let parser = OsStringValueParser::new().try_map(move |text| parse(&text));
            Arg::new(name).long(name).value_name(value_name).help(help).action(ArgAction::Append).value_parser(parser)
        });
        // `txn` either reads or changes files, so `--read` excludes all other options.
        let others = names.into_iter().filter(|name| *name != "read");
        command.args(options).mut_arg("read", |read| read.conflicts_with_all(others))
    }

    fn augment_args_for_update(command: Command) -> Command {
        TxnItems::augment_args(command)
    }
}

impl FromArgMatches for TxnItems {
    fn from_arg_matches(matches: &ArgMatches) -> Result<TxnItems, clap::Error> {
        // clap groups the values by option. Collect them with their positions in the command line, and sort by those.
        let mut items = Vec::new();
        for TxnOption { name, .. } in TXN_OPTIONS {
            if let (Some(positions), Some(values)) = (matches.indices_of(name), matches.get_many::<TxnItem>(name)) {
                items.extend(positions.zip(values));
            }
        }
        items.sort_by_key(|(position, _)| *position);
        Ok(TxnItems(items.into_iter().map(|(_, item)| item.clone()).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = TxnItems::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Parses `PATH=VALUE`. The path ends at the first `=`, except that `\=` stands for a `=` within the path.
fn path_and_value(text: &OsStr) -> Result<(GivenPath, OsString), String> {
    let mut path = Vec::new();
    let mut rest = text.as_bytes();
    loop {
        match rest {
            [] => return Err("expected a path of the tree, then =, then a value".into()),
            [b'=', value @ ..] => return Ok((GivenPath::new(&path)?, OsStr::from_bytes(value).into())),
            [b'\\', b'=', more @ ..] => {
                path.push(b'=');
                rest = more;
            }
            [byte, more @ ..] => {
                path.push(*byte);
                rest = more;
            }
        }
    }
}

/// Parses `PATH=NUMBER`.
fn path_and_number(text: &OsStr) -> Result<(GivenPath, u64), String> {
    let (path, value) = path_and_value(text)?;
    let number = value.to_str().and_then(|digits| digits.trim().parse().ok());
    Ok((path, number.ok_or_else(|| format!("{value:?} is not a number"))?))
}
