//! `keelfs leave` and `keelfs member`: the members of the cluster.
//!
//! The leader makes all changes, and refuses those that would leave the cluster without a majority. The cluster assigns
//! the id of a new node, never the operator: with a reused id, votes of the former node could be taken for votes of the
//! new one.

mod add;
mod address;
mod hold;
mod lead;
mod list;
mod remove;

pub use remove::leave;

use crate::cli::args::MemberCommand;
use crate::cli::output::Output;
use add::{add, promote, replace};
use address::move_member;
use keelfs_machine::error::ExitResult;
use keelfs_machine::process::runtime::block_on;
use list::list;
use remove::remove;

pub fn run(subcommand: MemberCommand, output: Output) -> ExitResult {
    match subcommand {
        MemberCommand::List(args) => block_on(list(args, output)),
        MemberCommand::Add(args) => block_on(add(args, output)),
        MemberCommand::Remove(args) => block_on(remove(args, output)),
        MemberCommand::Promote(args) => block_on(promote(args, output)),
        MemberCommand::Replace(args) => block_on(replace(args, output)),
        MemberCommand::Move(args) => block_on(move_member(args, output)),
        MemberCommand::Lead(args) => block_on(lead::lead(args, output)),
        MemberCommand::HoldFormat(args) => block_on(hold::hold(args, output)),
        MemberCommand::ReleaseFormat(args) => block_on(hold::release(args, output)),
    }
}
