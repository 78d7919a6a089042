//! Executing a command of a session: which method each command calls, and what follows every success. Nothing here
//! detects a repeated request.

use crate::commands::cas::PutTarget;
use crate::commands::names::RequestedMode;
use crate::commands::ranges::FilePosition;
use crate::commands::rename::SeenInodes;
use crate::state::expiry_setting::ExpirySetting;
use crate::state::{Entry, State};
use crate::{Command, Outcome, Refusal, Reply};

impl State {
    pub(crate) fn execute(&mut self, entry: &Entry, command: &Command) -> Outcome {
        // The inodes are looked up first, because the command may change the names by which they are found.
        let renewable = self.renewable_by(command);
        let reply = self.dispatch(entry, command)?;
        for ino in renewable {
            self.renew_if_changed(entry, ino);
        }
        self.record_implied_event(command, &reply);
        Ok(reply)
    }

    fn dispatch(&mut self, entry: &Entry, command: &Command) -> Outcome {
        match command {
            // `OpenSession` and the commands that nodes propose are only valid outside sessions.
            Command::OpenSession { .. }
            | Command::EndSession { .. }
            | Command::Expire { .. }
            | Command::Tick
            | Command::Recall(_)
            | Command::Rewrite(_)
            | Command::Node(_) => Err(Refusal::Invalid),
            // `apply_in_session` handles this command itself.
            Command::Queued(_) => Err(Refusal::Invalid),
            Command::KeepAlive { closed } => self.keep_alive(entry, closed),
            Command::CloseSession => self.close_session(entry),
            Command::Make { parent, name, node, mode, umask } => {
                self.make(entry, *parent, name, node, RequestedMode { mode: *mode, umask: *umask })
            }
            Command::MakeNameless { parent, mode, umask } => {
                self.make_nameless(entry, *parent, RequestedMode { mode: *mode, umask: *umask })
            }
            Command::Link { ino, parent, name } => self.link(entry, *ino, *parent, name),
            Command::LinkNameless { ino, parent, name } => self.link_nameless(entry, *ino, *parent, name),
            Command::Unlink { parent, name, expected } => self.unlink(entry, *parent, name, *expected),
            Command::RemoveDirectory { parent, name, expected } => {
                self.remove_directory(entry, *parent, name, *expected)
            }
            Command::Rename { from, to, mode, moved, replaced } => {
                self.rename(entry, from, to, *mode, SeenInodes::from_command(*moved, *replaced))
            }
            Command::ExchangeEntries { directory, name, inner } => {
                self.exchange_entries(entry, *directory, name, *inner)
            }
            Command::Write { ino, offset, length } => self.write(entry, *ino, *offset, *length),
            Command::Overwrite { ino, offset, length } => self.overwrite(entry, *ino, *offset, *length),
            Command::Append { ino, length } => self.append(entry, *ino, *length),
            Command::Replace { ino, expected, expiry, length } => {
                self.replace(entry, *ino, *expected, *expiry, *length)
            }
            Command::ReplaceStaged { ino, expected, expiry, pieces } => {
                self.replace_staged(entry, *ino, *expected, *expiry, pieces)
            }
            Command::Put { parent, name, expected, expiry, mode, length } => {
                let target = PutTarget { parent: *parent, name, expected: *expected, expiry: *expiry, mode: *mode };
                self.put(entry, target, *length)
            }
            Command::Allocate { ino, mode, offset, length } => self.allocate(entry, *ino, *mode, *offset, *length),
            Command::CopyRange { from, from_offset, to, to_offset, length } => {
                let source = FilePosition { ino: *from, offset: *from_offset };
                let target = FilePosition { ino: *to, offset: *to_offset };
                self.copy_file_range(entry, source, target, *length)
            }
            Command::SetAttributes { ino, changes } => self.set_attributes(entry, *ino, changes),
            Command::SetXattr { ino, name, value, mode } => self.set_xattr(entry, *ino, name, value, *mode),
            Command::RemoveXattr { ino, name } => self.remove_xattr(entry, *ino, name),
            Command::SetAcl { ino, kind, acl, keep_setgid } => {
                self.set_acl(entry, *ino, *kind, acl.as_ref(), *keep_setgid)
            }
            Command::SetReplaceIf { ino, version } => self.set_replace_if(entry, *ino, *version),
            Command::SetExpiry { ino, expiry } => self.set_expiry(entry, *ino, *expiry),
            Command::SetNamelessExpiry { ino, expiry } => self.set_nameless_expiry(entry, *ino, *expiry),
            Command::SetDefaultTtl { ino, ttl_ns } => {
                self.set_default_ttl(entry, *ino, ttl_ns.map_or(ExpirySetting::Unset, ExpirySetting::Plain))
            }
            Command::SetInsideTtl { ino, ttl_ns } => self.set_default_ttl(entry, *ino, ExpirySetting::Inside(*ttl_ns)),
            Command::SetUnchangedTtl { ino, ttl_ns } => {
                self.set_default_ttl(entry, *ino, ExpirySetting::Unchanged(*ttl_ns))
            }
            Command::SetEphemeral { ino, ephemeral } => self.set_ephemeral(entry, *ino, *ephemeral),
            Command::SetQuota { ino, quota } => self.set_quota(entry, *ino, *quota),
            Command::Restore(step) => self.restore(entry, step),
            Command::SetLifetime { ns } => self.set_lifetime(entry, *ns),
            Command::Closed { inodes } => self.record_closed_files(inodes),
            Command::Stage { length } => self.stage(entry, *length),
            Command::Transaction(transaction) => self.transact(entry, transaction),
            Command::PutFile { parent, source: (source_name, source), name, expected, expiry, mode } => {
                let target = PutTarget { parent: *parent, name, expected: *expected, expiry: *expiry, mode: *mode };
                self.put_file(entry, target, source_name, *source)
            }
            Command::ReportLoss { session, changes } => self.report_loss(entry, *session, *changes),
            Command::RegisterMount(profile) => self.register_mount(entry, profile),
            Command::ReportPrograms { fenced, restarted } => self.report_programs(entry, fenced, restarted),
            // Only the leader acts on a barrier.
            Command::Barrier => Ok(Reply::Done),
            Command::Snapshot(_) if command.is_for_nodes() => Err(Refusal::Invalid),
            Command::Snapshot(command) => self.apply_snapshot_command(entry, command),
            Command::Lock { .. } | Command::CancelLock { .. } | Command::ReleaseOwner { .. } => {
                self.apply_lock_command(entry, command)
            }
        }
    }
}
