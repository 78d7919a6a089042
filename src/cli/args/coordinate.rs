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
    #[arg(long, value_name = "FILE=VALUE", value_parser = OsStringValueParser::new().try_map(|text| pair(&text)))]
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

/// In the order of the command line, which the derived parsers lose between different options.
#[derive(Debug)]
pub struct TxnItems(pub Vec<TxnItem>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnItem<P = GivenPath> {
    IfVersion(P, u64),
    IfToken(P, u64),
    Write(P, PathBuf),
    Rename(P, P),
    Remove(P),
    Read(P, PathBuf),
}

impl<P> TxnItem<P> {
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

    /// In the order of [`TxnItem::map`].
    pub fn paths(self) -> Vec<P> {
        let mut paths = Vec::new();
        self.map(|path| paths.push(path));
        paths
    }
}

type Parse = fn(&OsStr) -> Result<TxnItem, String>;

/// Name, value, help and parser of each option.
const TXN_OPTIONS: [(&str, &str, &str, Parse); 6] = [
    ("if", "PATH=VERSION", "Only if the file has this version; 0: it must not exist", |text| {
        numbered(text).map(|(path, version)| TxnItem::IfVersion(path, version))
    }),
    ("if-token", "PATH=TOKEN", "Only if the exclusive lock with this token is still held on the file", |text| {
        numbered(text).map(|(path, token)| TxnItem::IfToken(path, token))
    }),
    (
        "write",
        "PATH=FILE",
        "Give PATH the content of a local file (-: standard input), and its mode if PATH is new",
        |text| pair(text).map(|(path, file)| TxnItem::Write(path, file.into())),
    ),
    ("mv", "FROM=TO", "Rename, and replace what is at TO", |text| {
        pair(text).and_then(|(from, to)| Ok(TxnItem::Rename(from, GivenPath::with_optional_slash(to.as_bytes())?)))
    }),
    ("rm", "PATH", "Remove a file or an empty directory", |text| {
        GivenPath::with_optional_slash(text.as_bytes()).map(TxnItem::Remove)
    }),
    ("read", "PATH=FILE", "Instead of changing files: copy PATH to a local file, and print its version", |text| {
        pair(text).map(|(path, file)| TxnItem::Read(path, file.into()))
    }),
];

impl Args for TxnItems {
    fn augment_args(command: Command) -> Command {
        let names = TXN_OPTIONS.map(|(name, ..)| name);
        let options = TXN_OPTIONS.map(|(name, value, help, parse)| {
            let parser = OsStringValueParser::new().try_map(move |text| parse(&text));
            Arg::new(name).long(name).value_name(value).help(help).action(ArgAction::Append).value_parser(parser)
        });
        let others = names.into_iter().filter(|name| *name != "read");
        command.args(options).mut_arg("read", |read| read.conflicts_with_all(others))
    }

    fn augment_args_for_update(command: Command) -> Command {
        TxnItems::augment_args(command)
    }
}

impl FromArgMatches for TxnItems {
    fn from_arg_matches(matches: &ArgMatches) -> Result<TxnItems, clap::Error> {
        let given = |name| Some(matches.indices_of(name)?.zip(matches.get_many::<TxnItem>(name)?));
        let mut items: Vec<_> = TXN_OPTIONS.into_iter().filter_map(|(name, ..)| given(name)).flatten().collect();
        items.sort_by_key(|(position, _)| *position);
        Ok(TxnItems(items.into_iter().map(|(_, item)| item.clone()).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        TxnItems::from_arg_matches(matches).map(|items| *self = items)
    }
}

/// `PATH=VALUE`, split at the first `=` without a backslash before it.
fn pair(text: &OsStr) -> Result<(GivenPath, OsString), String> {
    let (mut path, mut rest) = (Vec::new(), text.as_bytes());
    loop {
        rest = match rest {
            [] => return Err("expected a path of the tree, then =, then a value".into()),
            [b'=', value @ ..] => return Ok((GivenPath::with_optional_slash(&path)?, OsStr::from_bytes(value).into())),
            [b'\\', byte @ b'=', more @ ..] | [byte, more @ ..] => {
                path.push(*byte);
                more
            }
        };
    }
}

fn numbered(text: &OsStr) -> Result<(GivenPath, u64), String> {
    let (path, value) = pair(text)?;
    let number = value.to_str().and_then(|digits| digits.trim().parse().ok());
    Ok((path, number.ok_or_else(|| format!("{value:?} is not a number"))?))
}
