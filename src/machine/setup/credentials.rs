//! Which keys this machine uses: those that it has, or those of an invitation.

use super::machine::Machine;
use crate::machine::console::warn;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::keys::authority::Draft;
use crate::machine::keys::invitation::Invitation;
use crate::machine::process::children::reload_all;
use crate::net::Keys;

/// New keys stay in memory until all checks have passed: the user may interrupt the wait for the cluster.
pub struct ChosenKeys<'a> {
    pub keys: Keys,
    /// Where the keys come from, unless the machine has them already.
    invitation: Option<&'a Invitation>,
}

impl<'a> ChosenKeys<'a> {
    /// `replace`: prefer the keys of the invitation to those of the machine.
    pub fn choose(machine: &Machine, invitation: Option<&'a Invitation>, replace: bool) -> ExitResult<ChosenKeys<'a>> {
        let Some(source) = invitation else { return Ok(ChosenKeys { keys: Keys::load(&machine.keys)?, invitation }) };
        let invited = Keys::load(draft(machine, source)?.path())?;
        if !machine.has_keys()? {
            return Ok(ChosenKeys { keys: invited, invitation });
        }
        let directory = machine.keys.display();
        let mismatch = |what: &str| {
            ExitError::failed(format!(
                "the invitation is for {what} than the certificate in {directory}. To use it, unmount the directory, \
                 and move that certificate directory away"
            ))
        };
        let own = match Keys::load(&machine.keys) {
            Ok(own) => own,
            // Keys that have expired do not load, and can be replaced.
            Err(_) if replace => return Ok(ChosenKeys { keys: invited, invitation }),
            Err(why) => return Err(why.into()),
        };
        if !replace && !own.ledger().shares_authority(&invited.ledger()) {
            return Err(mismatch("another cluster"));
        }
        if own.role() != invited.role() || own.limit() != invited.limit() {
            let advice = "To keep the role and limit, invite the machine again with the --client, --path and --read-only \
                          that `keelfs invite --list` shows. A node can become a client (docs/membership.md)";
            return Err(ExitError::failed(format!("{}. {advice}", mismatch("another role or limit").message)));
        }
        if replace {
            return Ok(ChosenKeys { keys: invited, invitation });
        }
        if invited.ledger().is_revoked(&own.serial()) {
            return Err(ExitError::failed(format!(
                "the certificate in {directory} is revoked: repeat this with --new-keys"
            )));
        }
        if own.serial() != invited.serial() {
            warn("this machine keeps its certificate: that of the invitation is not used");
        }
        Ok(ChosenKeys { keys: own, invitation: None })
    }

    pub fn are_new(&self) -> bool {
        self.invitation.is_some()
    }

    pub fn install(&self, machine: &Machine) -> ExitResult {
        let Some(invitation) = self.invitation else { return Ok(()) };
        if !machine.has_keys()? {
            return draft(machine, invitation)?.install();
        }
        draft(machine, invitation)?.exchange()?;
        reload_all()
    }
}

fn draft(machine: &Machine, invitation: &Invitation) -> ExitResult<Draft> {
    let draft = Draft::of(&machine.keys)?;
    invitation.write_keys(draft.path())?;
    Ok(draft)
}
