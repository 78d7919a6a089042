//! The settings of this machine, with what the flags of `setup` add to them.
//!
//! Setup can be repeated, and the administrator may edit the settings file in between. So a flag never overwrites a
//! choice: `--mount /data` is written to the file at the first setup, but is an error if the machine is set up already
//! with another mount point. The changes stay in memory until [`Machine::save`].

use super::options;
use crate::error::{Context, ExitError, ExitResult};
use crate::host::{containers, fstab};
use crate::keys::authority::entries;
use crate::keys::invitation::{Invitation, NAME};
use crate::mount::options::mount_options;
use crate::mount::points::{self, Found};
use crate::remote::Remote;
use crate::settings::local::{Local, NODES};
use crate::settings::{self, DATA_DIRECTORY, MOUNT_POINT, SETTINGS, Settings, remedy};
use keelfs_base::durable;
use keelfs_net::NodeAddress;
use keelfs_node::DataDirectory;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Value;

/// What the administrator has chosen. `keelfs setup --help` explains each field.
pub struct Choices {
    pub mount: Option<String>,
    pub options: Vec<String>,
    pub containers: bool,
    pub data: Option<String>,
    pub replace: Option<String>,
    pub rejoin: bool,
    pub new_keys: bool,
    pub address: Option<NodeAddress>,
    pub timeout: Duration,
}

/// Keeps a second `setup` out until the result is dropped. A missing settings file is created from the template.
pub fn lock_settings(template: &str) -> ExitResult<File> {
    let file = Path::new(SETTINGS);
    let what = || format!("cannot use {SETTINGS}");
    let directory = file.with_file_name("");
    fs::create_dir_all(&directory).context(what)?;
    let Some(lock) = durable::try_lock(&directory).context(what)? else {
        return Err(ExitError::failed("another `keelfs setup` runs on this machine: wait for its end"));
    };
    if !file.exists() {
        durable::replace(file, template.as_bytes(), 0o644).context(what)?;
    }
    Ok(lock)
}

/// The settings that this machine has once setup has saved them.
pub struct Machine {
    pub data: PathBuf,
    pub keys: PathBuf,
    pub mount: Option<PathBuf>,
    pub options: Vec<String>,
    /// Those of the `options` that come from the invitation.
    pub inherited_options: Vec<String>,
    /// Whether `--containers`, or the invitation of a new machine, asks to prepare this machine for containers.
    pub containers: bool,
    changes: Vec<(&'static str, Value)>,
    listen: Option<SocketAddr>,
}

impl Machine {
    /// The `old` settings must have been read under [`lock_settings`].
    pub fn new(old: Settings, choices: &Choices, invitation: Option<&Invitation>) -> ExitResult<Machine> {
        let no_keys =
            || ExitError::failed(format!("{SETTINGS} names no certificate: add tls = \"/etc/keelfs/keys\" to it"));
        let keys = old.tls.ok_or_else(no_keys)?;
        let is_new = !DataDirectory::exists(&old.data) && !Machine::is_client();
        let containers = choices.containers || (is_new && invitation.is_some_and(|invitation| invitation.containers));
        let mut machine = Machine {
            data: old.data,
            keys,
            mount: old.mount,
            options: old.options,
            inherited_options: Vec::new(),
            containers,
            changes: Vec::new(),
            listen: old.listen,
        };
        machine.take_flags(choices, is_new)?;
        // A machine with a certificate was set up before, even if it has lost its node since.
        if is_new
            && !machine.has_keys()?
            && let Some(invitation) = invitation
        {
            machine.inherit_options(invitation);
        }
        machine.add_options(&machine.asked_options(choices));
        machine.follow_fstab();
        machine.check_mount()?;
        Ok(machine)
    }

    /// A flag replaces only a default, and only if the machine `is_new`: neither a node nor a client yet.
    fn take_flags(&mut self, choices: &Choices, is_new: bool) -> ExitResult {
        if let Some(data) = absolute("--data", &choices.data)?
            && data != self.data
        {
            let is_default = self.data == Path::new(DATA_DIRECTORY);
            self.change("data", data.to_string_lossy().as_ref().into(), is_new && is_default)?;
            self.data = data;
        }
        if let Some(mount) = absolute("--mount", &choices.mount)?
            && self.mount.as_ref() != Some(&mount)
        {
            let is_default = self.mount.as_deref() == Some(Path::new(MOUNT_POINT));
            self.change("mount", mount.to_string_lossy().as_ref().into(), is_new && is_default)?;
            self.mount = Some(mount);
        }

        // If `-o` names an option that is not set yet, `-o` replaces the whole list. Only a new machine with an empty
        // list allows that. But a machine that is set up already may still get options that replace nothing.
        let addable = if is_new { Vec::new() } else { options::addable(&self.options, &choices.options) };
        let is_set_or_addable = |option: &String| self.options.contains(option) || addable.contains(option);
        let replaces_options = !choices.options.iter().all(is_set_or_addable);
        if replaces_options {
            self.change("options", choices.options.clone().into(), is_new && self.options.is_empty())?;
            self.options = choices.options.clone();
        }
        Ok(())
    }

    fn change(&mut self, key: &'static str, value: Value, is_allowed: bool) -> ExitResult {
        if !is_allowed {
            return Err(ExitError::failed(format!(
                "{SETTINGS} has another value for {key}: leave out the flag, or edit that file; on a client, /etc/fstab too"
            )));
        }
        self.changes.push((key, value));
        Ok(())
    }

    pub(crate) fn asked_options(&self, choices: &Choices) -> Vec<String> {
        let mut asked = choices.options.clone();
        if self.containers {
            asked.extend(options::addable(&choices.options, &[containers::OPTION.into()]));
        }
        asked
    }

    fn inherit_options(&mut self, invitation: &Invitation) {
        if !self.options.iter().any(|option| option == "defaults") {
            let mut offered = keelfs_fuse::split(&invitation.options);
            // A web server would send deleted files from `.snapshots`, so each machine must choose that for itself.
            offered.retain(|option| !option.starts_with("snapshots="));
            self.inherited_options = self.add_options(&offered);
        }
    }

    fn add_options(&mut self, wanted: &[String]) -> Vec<String> {
        let added = options::addable(&self.options, wanted);
        if !added.is_empty() {
            self.options.extend_from_slice(&added);
            self.changes.push(("options", self.options.clone().into()));
        }
        added
    }

    /// On a client, takes the mount point from `/etc/fstab`, because the administrator may have changed it there. With
    /// the old mount point of the settings, setup would add a second mount of the same tree.
    fn follow_fstab(&mut self) {
        let Some(mount) = &self.mount else { return };
        let mount = points::absolute(mount).unwrap_or_else(|_| mount.clone());
        let lines = fstab::lines_of_client();
        if let Some(line) = lines.iter().min_by_key(|line| (line.target != mount, line.has("noauto"))) {
            self.mount = Some(line.target.clone());
        }
    }

    pub(crate) fn has_new_options(&self) -> bool {
        self.changes.iter().any(|(key, _)| *key == "options")
    }

    fn check_mount(&self) -> ExitResult {
        mount_options(&self.options)?;
        let Some(mount) = &self.mount else { return Ok(()) };
        let resolved = points::absolute(mount).unwrap_or_else(|_| mount.clone());
        let why = match points::found(&resolved) {
            Found::Foreign => "another file system is mounted there",
            Found::Nothing if mount.is_file() => "it is a file",
            Found::Nothing if fs::read_dir(mount).is_ok_and(|mut files| files.next().is_some()) => {
                "that would hide its files"
            }
            _ if self.data.starts_with(mount) || self.keys.starts_with(mount) => "the node keeps its own files there",
            _ => return points::check_fuse(),
        };
        Err(ExitError::failed(format!(
            "cannot mount at {}: {why}; name an empty directory with --mount, or in {SETTINGS}",
            mount.display()
        )))
    }

    /// Call this only after all checks have passed. A saved value is no longer a default, so the user could not correct
    /// it by repeating setup with another flag.
    pub fn save(&self) -> ExitResult {
        // If something is mounted there, the directory exists, and a dead mount would fail the attempt to create it.
        if let Some(mount) = &self.mount
            && points::found(mount) == Found::Nothing
        {
            fs::create_dir_all(mount).context(|| format!("cannot create {}", mount.display()))?;
        }
        if self.containers {
            containers::choose()?;
        }

        let what = || format!("cannot write {SETTINGS}");
        let old = fs::read_to_string(SETTINGS).context(what)?;
        let mut new = old.clone();
        for (key, value) in &self.changes {
            new = settings::with_value(&new, key, value);
        }
        if new == old {
            return Ok(());
        }
        let mode = fs::metadata(SETTINGS).context(what)?.mode();
        durable::replace(Path::new(SETTINGS), new.as_bytes(), mode).context(what)
    }

    pub fn remote(&self, timeout: Duration) -> ExitResult<Remote> {
        Remote::of_machine(&self.local(), Some(&self.keys), timeout)
    }

    pub fn address(&self, chosen: Option<NodeAddress>) -> ExitResult<NodeAddress> {
        chosen.map_or_else(|| self.local().address(), Ok)
    }

    fn local(&self) -> Local {
        let settings = Settings {
            data: self.data.clone(),
            listen: self.listen,
            tls: Some(self.keys.clone()),
            mount: self.mount.clone(),
            options: self.options.clone(),
        };
        Local { data: self.data.clone(), settings: Some((SETTINGS.into(), settings)) }
    }

    pub(crate) fn is_client() -> bool {
        Path::new(NODES).exists()
    }

    pub fn has_keys(&self) -> ExitResult<bool> {
        Ok(!entries(&self.keys)?.is_empty())
    }

    /// Fails if this machine's node can never start again.
    pub fn node(&self) -> ExitResult<Option<DataDirectory>> {
        if !DataDirectory::exists(&self.data) {
            return Ok(None);
        }
        let explain = |error| remedy::explain_for_package(error, &self.data);
        let own = DataDirectory::open(&self.data).map_err(explain)?;
        own.check_member().map_err(explain)?;
        Ok(Some(own))
    }

    /// `None`: the certificate is not from an invitation.
    pub fn name_of_keys(&self) -> Option<String> {
        fs::read_to_string(self.keys.join(NAME)).ok()
    }
}

fn absolute(flag: &str, path: &Option<String>) -> ExitResult<Option<PathBuf>> {
    path.as_ref().map(std::path::absolute).transpose().context(|| format!("cannot use {flag}"))
}
