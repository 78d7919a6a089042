//! This program as a helper of mount(8), which is how a line of `/etc/fstab` gets mounted.
//!
//! mount(8) runs `mount.keelfs SOURCE DIR [-sfnv] [-N NAMESPACE] [-o OPTIONS] [-t TYPE]`, and libfuse's mount.fuse runs
//! `keelfs SOURCE DIR -o OPTIONS`. Both command lines are translated into the arguments of `keelfs mount --background`.
//! The exit codes are those of mount(8).

use super::REMOUNT;
use crate::cli::args::MountArgs;
use crate::cli::output::Output;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use keelfs_machine::host::export::Export;
use keelfs_machine::host::fstab::TYPE_PREFIX;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// The names of this program in /sbin.
const NAMES: [&str; 2] = ["mount.keelfs", "mount.fuse.keelfs"];
const USAGE: &str = "usage: mount.keelfs HOST[:PORT][,…]:/[DIR] DIRECTORY [-sfnv] [-N NAMESPACE] [-o OPTIONS]";

const WRONG_USAGE: u8 = 1;
const FAILED: u8 = 32;

/// Parse a command line of mount(8) or mount.fuse. `None`: it is an ordinary `keelfs` command line.
pub fn parse(argv: &[OsString]) -> Option<ExitResult<MountArgs>> {
    let (name, rest) = argv.split_first()?;
    let name = Path::new(name).file_name()?;
    // mount.fuse calls this program `keelfs`, with a source such as `host:/dir` in place of a subcommand.
    let is_source = |arg: &OsString| arg.to_str().is_some_and(|arg| !arg.starts_with('-') && arg.contains(":/"));
    let is_helper = NAMES.iter().any(|helper| name == *helper) || rest.first().is_some_and(is_source);
    is_helper.then(|| arguments(rest))
}

pub fn run(args: ExitResult<MountArgs>) -> ExitCode {
    let output = Output { json: false };
    let mounted = args.and_then(|args| super::mount(args, output));
    if let Err(error) = &mounted {
        output.error(error);
    }
    match mounted {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.exit == Exit::Usage => ExitCode::from(WRONG_USAGE),
        Err(_) => ExitCode::from(FAILED),
    }
}

#[derive(Default)]
struct HelperLine<'a> {
    operands: Vec<&'a OsString>,
    /// The letters of the flags without a value.
    flags: String,
    options: Vec<String>,
    namespace: Option<String>,
}

/// Splits a command line as getopt(3) does. The values of `-t` and `-O` are ignored.
fn split(argv: &[OsString]) -> ExitResult<HelperLine<'_>> {
    let mut line = HelperLine::default();
    let mut argv = argv.iter();
    while let Some(arg) = argv.next() {
        let text = arg.to_string_lossy();
        let Some(letters) = text.strip_prefix('-').filter(|letters| !letters.is_empty()) else {
            line.operands.push(arg);
            continue;
        };
        // The first letter that takes a value is the last flag of an argument, as in `-oro` or `-no ro`.
        let flags_end = letters.find(['o', 'N', 't', 'O']).unwrap_or(letters.len());
        let (flags, with_value) = letters.split_at(flags_end);
        line.flags.push_str(flags);

        let Some(letter) = with_value.chars().next() else { continue };
        let value = match &with_value[1..] {
            "" => argv.next().map(|value| value.to_string_lossy().into_owned()),
            value => Some(value.to_owned()),
        };
        let value = value.ok_or_else(|| ExitError::usage(format!("-{letter} needs a value; {USAGE}")))?;
        match letter {
            'o' => line.options.extend(value.split(',').map(str::to_owned)),
            'N' => line.namespace = Some(value),
            _ => {}
        }
    }
    Ok(line)
}

fn arguments(argv: &[OsString]) -> ExitResult<MountArgs> {
    let HelperLine { operands, flags, mut options, namespace } = split(argv)?;
    // -n (leave /etc/mtab alone) and -w (mount for writing) are accepted, and have no effect.
    if let Some(unknown) = flags.chars().find(|flag| !"sfnvwr".contains(*flag)) {
        return Err(ExitError::usage(format!("-{unknown} is unknown; {USAGE}")));
    }
    if flags.contains('r') {
        options.push("ro".into());
    }
    let [source, dir] = operands[..] else { return Err(ExitError::usage(USAGE)) };
    let source =
        source.to_str().ok_or_else(|| ExitError::usage(format!("{} is not UTF-8; {USAGE}", source.display())))?;
    let has = |flag| flags.contains(flag);
    Ok(MountArgs {
        export: export(source, &options)?,
        dir: dir.into(),
        source: Some(source.into()),
        quiet: !has('v'),
        background: true,
        sloppy: has('s'),
        fake: has('f'),
        options,
        namespace,
        ..MountArgs::default()
    })
}

fn export(source: &str, options: &[String]) -> ExitResult<Export> {
    // `-o remount` needs no nodes, and its source may be any name.
    if options.iter().any(|option| option == REMOUNT) {
        return Ok(Export::default());
    }
    // A source in fstab may begin with the type, as in `keelfs#host:/dir`.
    let export = source.strip_prefix(TYPE_PREFIX).unwrap_or(source).parse();
    export.map_err(|why| ExitError::usage(format!("cannot mount {source}: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> Option<MountArgs> {
        let argv: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        parse(&argv).map(|args| args.unwrap())
    }

    #[test]
    fn command_lines_of_mount8_are_parsed() {
        let args = parsed("/sbin/mount.fuse.keelfs a:7700,b:/ /srv -n -o rw,_netdev,allow_other").unwrap();
        assert_eq!((args.export.to_string().as_str(), args.dir.as_path()), ("a:7700,b:7700:/", Path::new("/srv")));
        assert_eq!(args.source.as_deref(), Some("a:7700,b:/"));
        assert_eq!(args.options, ["rw", "_netdev", "allow_other"]);
        assert!(args.background && args.quiet && !args.sloppy && !args.fake);

        let args = parsed("mount.keelfs keelfs#a:/sub /srv -sfv -N /proc/7/fd/3 -t fuse.keelfs -oro").unwrap();
        assert_eq!(
            (args.export.to_string().as_str(), args.namespace.as_deref()),
            ("a:7700:/sub", Some("/proc/7/fd/3"))
        );
        assert!(args.sloppy && args.fake && !args.quiet && args.options == ["ro"]);

        assert_eq!(parsed("/sbin/mount.fuse.keelfs keelfs /srv -o ro,remount").unwrap().options, ["ro", "remount"]);
        assert_eq!(parsed("keelfs a:/ /srv -o rw,dev,suid").unwrap().export.to_string(), "a:7700:/");
        assert!(parsed("keelfs mount a /srv").is_none() && parsed("keelfs --help").is_none());
    }

    #[test]
    fn invalid_command_lines_are_usage_errors() {
        for line in [
            "mount.keelfs",
            "mount.keelfs a:/",
            "mount.keelfs a:x:/ /srv",
            "mount.keelfs a:/ /srv -o",
            "mount.keelfs a:/ /srv -q",
        ] {
            let argv: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let refused = parse(&argv).unwrap().map(drop);
            assert_eq!(refused.as_ref().unwrap_err().exit, Exit::Usage, "{line}");
        }
    }
}
