//! The command line: it parses the arguments, calls the library or the module `machine`, and prints the result.
//!
//! Each subcommand is one function that takes its parsed arguments and the [`Output`]. It succeeds, or fails with an
//! [`ExitError`], which carries the exit code.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `output` `modes` `paths` | text and JSON, the modes of copies, slashes and links in paths |
//! | 2 | `args` | the arguments and help texts of all subcommands |
//! | 3 | `config` `find` `resolve` `access` `hints` | the file with the flags of `serve`; the cluster, node and paths that the arguments mean |
//! | 4 | `files` `inspect` `coordinate` | subcommands on the tree; those that only report; `lock`, `watch` and `txn` |
//! | 5 | `mount` `node` `cluster` | subcommands for mounts; for nodes and their keys; for a cluster on this machine |

mod access;
mod args;
mod cluster;
mod config;
mod coordinate;
mod files;
mod find;
mod hints;
mod inspect;
mod modes;
mod mount;
mod node;
mod output;
mod paths;
mod resolve;

use args::{CommandLine, Subcommand, SystemdCommand};
use clap::{ArgMatches, CommandFactory, FromArgMatches};
use coordinate::{lock, txn, watch};
use files::{backup, contents, cp, names, nightly, quota, restore, snapshot, stat, ttl, verify};
use inspect::{bench, check, doctor, locks, metrics, sessions, status, top};
use keelfs_machine::console::warn;
use keelfs_machine::error::{Context, ExitError, ExitResult};
use keelfs_machine::lock::guard;
use keelfs_machine::process::runtime::block_on;
use keelfs_machine::process::system_log::LogWriter;
use keelfs_machine::process::trace;
use keelfs_node::Exit;
use keelfs_raft::LOG_FILTER;
use node::{generate, invite, join, keys, log, member, reboot, recover, reload, serve, setup, systemd};
use output::Output;
use std::process::ExitCode;

/// Parse the command line, run the subcommand, report an error, and return the exit code.
pub fn main() -> ExitCode {
    let argv: Vec<_> = std::env::args_os().collect();
    if let Some(args) = mount::helper::parse(&argv) {
        let log_in_background = false;
        trace::start("warn", None, log_in_background);
        return mount::helper::run(args);
    }

    let matches = args::groups::with_groups(CommandLine::command()).get_matches_from(argv);
    let line = CommandLine::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let output = Output { json: line.json };

    // A node or a mount must not stand still because nobody reads its messages, so another thread writes them.
    let log_in_background = matches!(line.subcommand, Subcommand::Serve(_) | Subcommand::Mount(_));
    trace::start(log_filter(&line.subcommand), log_writer(&line.subcommand), log_in_background);

    let is_serve = matches!(line.subcommand, Subcommand::Serve(_));
    match run(line.subcommand, output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(mut error) => {
            // The exit code for a wrong setup is meant only for the supervisor of a node, such as systemd.
            if error.exit == Exit::Setup && !is_serve {
                error.exit = Exit::Failed;
            }
            report_failure(error, &matches, output)
        }
    }
}

fn report_failure(mut error: ExitError, matches: &ArgMatches, output: Output) -> ExitCode {
    if matches!(error.exit, Exit::NotFound | Exit::Failed)
        && let Some(hint) = hints::after_failure(matches)
    {
        error.message += &format!("; {hint}");
    }
    // An empty message means that the subcommand has already printed the reason, as its result.
    if !error.message.is_empty() {
        output.error(&error);
    }
    error.exit.into()
}

fn run(subcommand: Subcommand, output: Output) -> ExitResult {
    match subcommand {
        Subcommand::Cluster(subcommand) => cluster::run(subcommand, output),
        Subcommand::Setup(args) => block_on(setup::setup(args, output)),
        Subcommand::Invite(args) => block_on(invite::invite(args, output)),
        Subcommand::Init(args) => serve::init(args, output),
        Subcommand::Serve(args) => serve::serve(config::complete(args, std::env::args_os().collect())?),
        Subcommand::Join(args) => block_on(join::join(args, output)),
        Subcommand::Recover(args) => block_on(recover::recover(args, output)),
        Subcommand::Leave(args) => block_on(member::leave(args, output)),
        Subcommand::Member(subcommand) => member::run(subcommand, output),
        Subcommand::Mount(args) => mount::mount(args, output),
        Subcommand::Umount(args) => mount::umount(args, output),
        Subcommand::Remount { force, timeout } => block_on(mount::remount(force, timeout, output)),
        Subcommand::Reboot { timeout } => block_on(reboot::reboot(timeout, output)),
        Subcommand::Keys(subcommand) => keys::run(subcommand, output),
        Subcommand::Status(args) => block_on(status::status(args, output)),
        Subcommand::Sessions(args) => block_on(sessions::sessions(args, output)),
        Subcommand::Locks(args) => block_on(locks::locks(args, output)),
        Subcommand::Doctor(args) => block_on(doctor::doctor(args, output)),
        Subcommand::Top(args) => block_on(top::top(args, output)),
        Subcommand::Check(args) => block_on(check::check(args, output)),
        Subcommand::Metrics(args) => block_on(metrics::metrics(args, output)),
        Subcommand::Bench(args) => block_on(bench::bench(args, output)),
        Subcommand::Log(args) => log::log(args, output),
        Subcommand::Read(args) => block_on(contents::read(args, output)),
        Subcommand::Write(args) => block_on(contents::write(args, output)),
        Subcommand::Cas(args) => block_on(contents::cas(args, output)),
        Subcommand::Update(args) => mount::files::update(args, output),
        Subcommand::Sync(args) => mount::files::sync(args, output),
        Subcommand::Rm(args) => block_on(names::rm(args, output)),
        Subcommand::Ls(args) => block_on(names::ls(args, output)),
        Subcommand::Mkdir(args) => block_on(names::mkdir(args, output)),
        Subcommand::Mv(args) => block_on(names::mv(args, output)),
        Subcommand::Cp(args) => block_on(cp::cp(args, output)),
        Subcommand::Stat(args) => block_on(stat::stat(args, output)),
        Subcommand::Backup(args) => block_on(backup::backup(args, output)),
        Subcommand::Restore(args) => block_on(restore::restore(args, output)),
        Subcommand::Verify(args) => verify::verify(args, output),
        Subcommand::Nightly(subcommand) => block_on(nightly::run(subcommand, output)),
        Subcommand::Snapshot(subcommand) => block_on(snapshot::run(subcommand, output)),
        Subcommand::History(args) => block_on(snapshot::history(args, output)),
        Subcommand::Ttl(args) => block_on(ttl::ttl(args, output)),
        Subcommand::Quota(args) => block_on(quota::quota(args, output)),
        Subcommand::Lock(args) => lock::lock(args),
        Subcommand::Guard { command } => guard::guard(&command),
        Subcommand::Watch(args) => block_on(watch::watch(args, output)),
        Subcommand::Txn(args) => block_on(txn::txn(args, output)),
        Subcommand::Replay { dir } => keelfs_fuse::replay_orders(&dir).context(|| "cannot replay changes".into()),
        Subcommand::Reload(args) => reload::reload(args, output),
        Subcommand::Systemd(subcommand) => systemd::run(subcommand, output),
        Subcommand::Generate { dir } => generate::generate(&dir),
    }
}

/// `None`: the log goes to standard error.
fn log_writer(subcommand: &Subcommand) -> Option<LogWriter> {
    let Subcommand::Mount(args) = subcommand else { return None };
    let destination = args.log_to.as_deref()?;
    match LogWriter::to(destination) {
        Ok(writer) => Some(writer),
        Err(why) => {
            warn(&why.to_string());
            None
        }
    }
}

fn log_filter(subcommand: &Subcommand) -> &'static str {
    match subcommand {
        Subcommand::Serve(_) => LOG_FILTER,
        // cron runs `status --check`, and would mail each warning about a connection.
        Subcommand::Status(args) if args.check => "off",
        // These wait while other nodes restart, so failed connections are no news. cron may run `reboot` too.
        Subcommand::Reboot { .. } | Subcommand::Systemd(SystemdCommand::Restart { .. }) => "error",
        _ => "warn",
    }
}
