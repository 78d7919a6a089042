//! The settings of a node in a file, for `keelfs serve --config FILE`.
//!
//! The file is translated into flags, which clap parses like all others: the line `scrub-rate = "4M"` becomes
//! `--scrub-rate=4M`. So keys and flags have the same syntax and the same errors, and a new flag has a key at once. A
//! flag on the command line wins over the file.
//!
//! Deliberately absent: a default file. Without `--config`, `serve` reads none.

use crate::cli::args::{CommandLine, ServeArgs, Subcommand};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, Command, CommandFactory, FromArgMatches};
use keelfs_base::text::plain;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::settings::{MOUNT_POINT, Settings, read};
use std::any::TypeId;
use std::error::Error;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::Path;
use toml::de::{DeTable, DeValue};

const SERVE: &str = "serve";
const CONFIG: &str = "config";
const COMMENT_WIDTH: usize = 100;
/// The values in which the package's node differs from the defaults of `serve`.
const PACKAGE_SETTINGS: [(&str, &str); 2] = [("tls", "/etc/keelfs/keys"), ("mount", MOUNT_POINT)];

struct Setting {
    /// clap's id of the flag.
    id: String,
    /// The flag, once for each value. Empty for a switch that is off.
    argv: Vec<OsString>,
}

/// Adds the settings in the file of `--config`, if any. `args` was parsed from `argv`.
pub fn complete(args: ServeArgs, argv: Vec<OsString>) -> ExitResult<ServeArgs> {
    match &args.config {
        Some(file) => with_file(file, argv),
        None => Ok(args),
    }
}

/// Reads a node's settings for another subcommand than `serve`. A key that the file lacks gets the default of `serve`.
pub fn load(file: &Path) -> ExitResult<Settings> {
    let ServeArgs { data, listen, tls, mount, options, .. } = with_file(file, vec!["keelfs".into(), SERVE.into()])?;
    Ok(Settings { data, listen, tls, mount, options })
}

fn with_file(file: &Path, argv: Vec<OsString>) -> ExitResult<ServeArgs> {
    let text =
        read(file).map_err(|why| ExitError::setup(format!("cannot read {}: {}", file.display(), plain(&why))))?;
    let settings = parse_settings(&text).map_err(|FileError { offset, why }| {
        let line = text[..offset.min(text.len())].matches('\n').count() + 1;
        ExitError::setup(format!("cannot use {}: line {line}: {why}", file.display()))
    })?;
    with_settings(argv, settings).map_err(|error| {
        let why = reworded_for_file(&error);
        ExitError::setup(format!("cannot use {}: {why}", file.display()))
    })
}

/// The first paragraph of an error of clap, on one line, and about settings instead of flags.
fn reworded_for_file(error: &clap::Error) -> String {
    let text = error.to_string();
    let first_paragraph: Vec<&str> = text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
    let line = first_paragraph.join(" ");
    line.trim_start_matches("error: ").replace("required arguments", "settings").replace("--", "")
}

/// Adds the settings whose flags `argv` lacks, and parses the result.
fn with_settings(mut argv: Vec<OsString>, settings: Vec<Setting>) -> Result<ServeArgs, clap::Error> {
    // The first parse only finds out which flags the command line has.
    let given = CommandLine::command().try_get_matches_from(&argv)?;
    let is_given = |id: &str| {
        given.subcommand().is_some_and(|(_, of_serve)| of_serve.value_source(id) == Some(ValueSource::CommandLine))
    };
    let missing = settings.into_iter().filter(|setting| !is_given(&setting.id));
    let flags_of_file: Vec<OsString> = missing.flat_map(|setting| setting.argv).collect();

    // The flags of a subcommand must follow its name. That name has no fixed position, as in `keelfs --json serve`.
    let after_serve = argv.iter().position(|arg| arg == SERVE).map_or(argv.len(), |at| at + 1);
    argv.splice(after_serve..after_serve, flags_of_file);

    let matches = CommandLine::command().try_get_matches_from(&argv)?;
    match CommandLine::from_arg_matches(&matches)?.subcommand {
        Subcommand::Serve(args) => Ok(args),
        _ => Err(clap::Error::new(ErrorKind::InvalidSubcommand)),
    }
}

struct FileError {
    offset: usize,
    why: String,
}

fn parse_settings(text: &str) -> Result<Vec<Setting>, FileError> {
    let serve = serve_command();
    let table = DeTable::parse(text).map_err(|error| FileError {
        offset: error.span().map_or(0, |span| span.start),
        why: error.message().to_owned(),
    })?;

    let mut settings = Vec::new();
    for (name, value) in table.get_ref().iter() {
        let setting = parse_setting(&serve, name.get_ref(), value.get_ref());
        settings.push(setting.map_err(|why| FileError { offset: name.span().start, why })?);
    }
    Ok(settings)
}

fn parse_setting(serve: &Command, name: &str, value: &DeValue) -> Result<Setting, String> {
    let Some(arg) = flags_with_key(serve).find(|arg| key(arg) == name) else {
        let known: Vec<_> = flags_with_key(serve).map(key).collect();
        return Err(format!("there is no setting {name:?}; the settings are {}", known.join(", ")));
    };
    let argv = to_argv(arg, value).ok_or_else(|| format!("{name} must be {}", expected_type(arg)))?;
    check_value(serve, &argv).map_err(|why| format!("{name}: {why}"))?;
    Ok(Setting { id: arg.get_id().to_string(), argv })
}

fn serve_command() -> Command {
    let line = CommandLine::command();
    line.find_subcommand(SERVE).cloned().unwrap_or_default()
}

fn flags_with_key(serve: &Command) -> impl Iterator<Item = &Arg> {
    serve.get_arguments().filter(|arg| !arg.is_hide_set() && arg.get_id() != CONFIG)
}

/// `-o` has no long name, so its key is the name of its field in [`ServeArgs`], `options`.
fn key(arg: &Arg) -> &str {
    arg.get_long().unwrap_or(arg.get_id().as_str())
}

fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

fn is_number(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<u64>()
}

fn is_list(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::Append)
}

fn expected_type(arg: &Arg) -> &'static str {
    match arg {
        _ if is_switch(arg) => "true or false",
        _ if is_number(arg) => "a number, or a string such as \"4M\"",
        _ if is_list(arg) => "a list of strings",
        _ => "a string",
    }
}

/// `None`: the value has the wrong type for the flag.
fn to_argv(arg: &Arg, value: &DeValue) -> Option<Vec<OsString>> {
    let flag = match arg.get_long() {
        Some(long) => format!("--{long}"),
        None => format!("-{}", arg.get_short().unwrap_or_default()),
    };
    match value {
        DeValue::Boolean(is_on) if is_switch(arg) => Some(if *is_on { vec![flag.into()] } else { Vec::new() }),
        _ if is_switch(arg) => None,
        DeValue::String(text) => Some(vec![format!("{flag}={text}").into()]),
        DeValue::Integer(number) if is_number(arg) => Some(vec![format!("{flag}={number}").into()]),
        DeValue::Array(values) if is_list(arg) => {
            let mut argv = Vec::new();
            for value in values.iter() {
                let text = value.get_ref().as_str()?;
                argv.push(format!("{flag}={text}").into());
            }
            Some(argv)
        }
        _ => None,
    }
}

/// Parses one flag alone, so that the error for an invalid value can name the line of the file. Other errors are left
/// to [`with_settings`], because the flag may require a second one.
fn check_value(serve: &Command, argv: &[OsString]) -> Result<(), String> {
    let argv = std::iter::once(SERVE.into()).chain(argv.iter().cloned());
    match serve.clone().try_get_matches_from(argv) {
        Err(why) if matches!(why.kind(), ErrorKind::ValueValidation | ErrorKind::InvalidValue) => {
            // The message of clap speaks of the flag.
            if let Some(of_parser) = why.source() {
                return Err(of_parser.to_string());
            }
            let message = why.to_string();
            let first_line = message.lines().next().unwrap_or_default();
            Err(first_line.trim_start_matches("error: ").to_owned())
        }
        _ => Ok(()),
    }
}

/// The file of settings that the package installs.
pub fn template() -> String {
    let mut text = "# The settings of this machine's node, which keelfs.service uses. Each one has the name of a flag of `keelfs serve`.\n\
                    # After a change: systemctl restart keelfs\n"
        .to_owned();
    for arg in flags_with_key(&serve_command()) {
        let key = key(arg);
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        text.push('\n');
        for line in wrapped(&help) {
            let _ = writeln!(text, "# {line}");
        }
        let _ = match PACKAGE_SETTINGS.iter().find(|(name, _)| *name == key) {
            Some((_, value)) => writeln!(text, "{key} = {value:?}"),
            None => writeln!(text, "# {key} = {}", example(arg)),
        };
    }
    text
}

/// The value that the template shows for a flag. A switch is shown as `true`, so that uncommenting its line turns it
/// on.
fn example(arg: &Arg) -> String {
    let default = arg.get_default_values().first().map(|value| value.to_string_lossy().into_owned());
    let form = || arg.get_value_names().and_then(|names| Some(names.first()?.to_string())).unwrap_or_default();
    if is_switch(arg) {
        return "true".into();
    }
    if is_list(arg) {
        return format!("[{:?}]", form());
    }
    match default {
        Some(number) if is_number(arg) => number,
        Some(text) => format!("{text:?}"),
        None => format!("{:?}", form()),
    }
}

fn wrapped(text: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + word.len() < COMMENT_WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, line: &str) -> ExitResult<ServeArgs> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let mut argv: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        argv.extend(["--config".into(), file.path().into()]);
        let CommandLine { subcommand: Subcommand::Serve(args), .. } = clap::Parser::parse_from(&argv) else {
            panic!("{line}")
        };
        complete(args, argv)
    }

    #[test]
    fn every_flag_of_serve_can_be_set_in_the_file_and_wins_over_it() {
        let file = "data = \"/d\"\ntls = \"/k\"\nlisten = \"127.0.0.1:1\"\ncs733-listen = \"localhost:2\"\nscrub-rate = \"4M\"\n\
                    mount = \"/m\"\noptions = [\"ro\", \"timeout=5s\"]\ninsecure-no-tls = true";
        let args = parse(file, "keelfs --json serve").unwrap();
        assert_eq!((args.data.as_path(), args.tls.as_deref()), (Path::new("/d"), Some(Path::new("/k"))));
        assert_eq!(args.listen.unwrap().port() + args.cs733_listen.unwrap().port(), 3);
        assert_eq!((args.scrub_rate, args.options), (4 << 20, vec!["ro".to_owned(), "timeout=5s".into()]));
        assert!(args.insecure_no_tls && args.mount.is_some());

        let args = parse(file, "keelfs serve --data=/flag -o rw --scrub-rate 7").unwrap();
        assert_eq!(
            (args.data.as_path(), args.options, args.scrub_rate),
            (Path::new("/flag"), vec!["rw".to_owned()], 7)
        );
        assert_eq!(parse("scrub-rate = 9\ninsecure-no-tls = false", "keelfs serve").unwrap().scrub_rate, 9);
    }

    #[test]
    fn errors_name_the_line() {
        for (text, parts) in [
            ("\nmuont = \"/m\"", ["line 2", "\"muont\"; the settings are data, "]),
            ("data = \"/d\"\n\nmount = 5", ["line 3", "mount must be a string"]),
            ("insecure-no-tls = \"yes\"", ["line 1", "must be true or false"]),
            ("options = [1]", ["line 1", "a list of strings"]),
            ("scrub-rate = \"4X\"", ["line 1", "scrub-rate: \"4X\" is not a number of bytes: use 4096"]),
            ("scrub-rate = -1", ["line 1", "scrub-rate: \"-1\" is not"]),
            ("mount = \"/a\"\nmount = \"/b\"", ["line 2", "duplicate key"]),
            ("[serve]\nmount = \"/a\"", ["line 1", "no setting \"serve\""]),
            ("mount = /a", ["line 1", ""]),
            ("metrics-password = \"/p\"", ["not provided", ": metrics <"]),
            ("metrics = \"localhost\"", ["line 1", "has no port"]),
            ("own-session = true", ["line 1", "no setting"]),
        ] {
            let error = parse(text, "keelfs serve").unwrap_err();
            assert_eq!(error.exit, keelfs_node::Exit::Setup);
            assert!(parts.iter().all(|part| error.message.contains(part)), "{text}: {error}");
        }
    }

    /// Also of flags that are added later.
    #[test]
    fn the_template_names_every_flag_and_can_be_used() {
        let template = template();
        for arg in flags_with_key(&serve_command()) {
            assert!(
                template.contains(&format!("\n{} = ", key(arg))) || template.contains(&format!("\n# {} = ", key(arg)))
            );
        }
        assert_eq!(parse(&template, "keelfs serve").unwrap().mount.as_deref(), Some(Path::new(PACKAGE_SETTINGS[1].1)));
    }
}
