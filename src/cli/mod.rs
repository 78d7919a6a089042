//! The command line.
//!
//! Each verb is one function that takes its parsed arguments and the [`Output`]. It succeeds, or fails with an
//! [`error::ExitError`], which carries the exit code. The verbs on files use a running cluster through a remote
//! [`Volume`](crate::volume::Volume), as a mount does. The verbs of `cluster` manage processes on this machine.
//!
//! Deliberately absent: any knowledge of Raft or of the log. The command line shows what the nodes report.

mod args;
mod cluster;
mod error;
mod files;
mod inspect;
mod mount;
mod node;
mod output;
mod process;
mod remote;
mod runtime;

use crate::node::Exit;
use crate::raft::LOG_FILTER;
use args::{CommandLine, Verb};
use clap::Parser;
use error::CliResult;
use files::{backup, contents, cp, names, quota, restore, stat};
use inspect::{bench, check, doctor, locks, metrics, sessions, status, top};
use node::{generate, keys, log, member, recover, serve};
use output::Output;
use runtime::block_on;
use std::process::ExitCode;

/// Parse the command line, run the verb, report an error, and return the exit code.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    if let Some(args) = mount::helper::parse(&words) {
        process::trace::start("warn", None);
        return mount::helper::run(args);
    }
    let line = CommandLine::parse_from(words);
    let output = Output { json: line.json };
    process::trace::start(log_filter(&line.verb), log_writer(&line.verb));
    let serves = matches!(line.verb, Verb::Serve(_));
    match run(line.verb, output) {
        Ok(()) => ExitCode::SUCCESS,
        Err(mut error) => {
            // Only a supervisor needs this code.
            if error.exit == Exit::Setup && !serves {
                error.exit = Exit::Failed;
            }
            output.error(&error);
            error.exit.into()
        }
    }
}

fn run(verb: Verb, output: Output) -> CliResult {
    match verb {
        Verb::Cluster(verb) => cluster::run(verb, output),
        Verb::Init(args) => serve::init(args, output),
        Verb::Serve(args) => serve::serve(remote::settings::complete(args, std::env::args_os().collect())?),
        Verb::Join(args) => block_on(member::join(args, output)),
        Verb::Recover(args) => block_on(recover::recover(args, output)),
        Verb::Leave(args) => block_on(member::leave(args, output)),
        Verb::Member(verb) => member::run(verb, output),
        Verb::Mount(args) => mount::mount(args, output),
        Verb::Umount(args) => mount::umount(args, output),
        Verb::Keys(verb) => keys::run(verb, output),
        Verb::Status(args) => block_on(status::status(args, output)),
        Verb::Sessions(args) => block_on(sessions::sessions(args, output)),
        Verb::Locks(args) => block_on(locks::locks(args, output)),
        Verb::Doctor(args) => block_on(doctor::doctor(args, output)),
        Verb::Top(args) => block_on(top::top(args, output)),
        Verb::Check(args) => block_on(check::check(args, output)),
        Verb::Metrics(args) => block_on(metrics::metrics(args, output)),
        Verb::Bench(args) => block_on(bench::bench(args, output)),
        Verb::Log(args) => log::log(args, output),
        Verb::Read(args) => block_on(contents::read(args, output)),
        Verb::Write(args) => block_on(contents::write(args, output)),
        Verb::Cas(args) => block_on(contents::cas(args, output)),
        Verb::Rm(args) => block_on(names::rm(args, output)),
        Verb::Ls(args) => block_on(names::ls(args, output)),
        Verb::Mkdir(args) => block_on(names::mkdir(args, output)),
        Verb::Mv(args) => block_on(names::mv(args, output)),
        Verb::Cp(args) => block_on(cp::cp(args, output)),
        Verb::Stat(args) => block_on(stat::stat(args, output)),
        Verb::Backup(args) => block_on(backup::backup(args, output)),
        Verb::Restore(args) => block_on(restore::restore(args, output)),
        Verb::Ttl(args) => block_on(stat::ttl(args, output)),
        Verb::Quota(args) => block_on(quota::quota(args, output)),
        Verb::Reload(args) => remote::local::reload(args, output),
        Verb::Generate { dir } => generate::generate(&dir),
    }
}

/// Where this verb writes its log; `None`: to standard error.
fn log_writer(verb: &Verb) -> Option<process::system_log::LogWriter> {
    let Verb::Mount(args) = verb else { return None };
    let writer = process::system_log::LogWriter::to(args.log_to.as_deref()?);
    writer.inspect_err(|why| output::warn(&why.to_string())).ok()
}

/// A server logs `info`, all other verbs `warn`.
fn log_filter(verb: &Verb) -> &'static str {
    match verb {
        Verb::Serve(_) => LOG_FILTER,
        _ => "warn",
    }
}
