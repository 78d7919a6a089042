//! Chooses the certificate of this machine: the one that it has, or that of an invitation. An invitation must not
//! silently change the role or the scope of a certificate that is in use.

use super::machine::Machine;
use crate::console::warn;
use crate::error::{ExitError, ExitResult};
use crate::keys::authority::StagingDirectory;
use crate::keys::invitation::Invitation;
use crate::process::children::reload_all;
use keelfs_net::Keys;

/// If a check fails, or the user interrupts, the machine must be unchanged. So a new certificate stays in memory until
/// [`ChosenKeys::install`].
pub struct ChosenKeys<'a> {
    pub keys: Keys,
    /// `None`: the machine has the certificate already.
    invitation: Option<&'a Invitation>,
}

impl<'a> ChosenKeys<'a> {
    /// `replace`: prefer the certificate of the invitation to that of the machine.
    pub fn choose(machine: &Machine, invitation: Option<&'a Invitation>, replace: bool) -> ExitResult<ChosenKeys<'a>> {
        let Some(invitation) = invitation else {
            return Ok(ChosenKeys { keys: Keys::load(&machine.keys)?, invitation: None });
        };
        // A certificate can be loaded only from files.
        let invited = Keys::load(stage(machine, invitation)?.path())?;
        if !machine.has_keys()? {
            return Ok(ChosenKeys { keys: invited, invitation: Some(invitation) });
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
            // A certificate that does not load, such as an expired one, cannot be compared, but may be replaced.
            Err(_) if replace => return Ok(ChosenKeys { keys: invited, invitation: Some(invitation) }),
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
            return Ok(ChosenKeys { keys: invited, invitation: Some(invitation) });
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
            return stage(machine, invitation)?.install();
        }
        stage(machine, invitation)?.exchange()?;
        reload_all()
    }
}

fn stage(machine: &Machine, invitation: &Invitation) -> ExitResult<StagingDirectory> {
    let staged = StagingDirectory::of(&machine.keys)?;
    invitation.write_keys(staged.path())?;
    Ok(staged)
}
