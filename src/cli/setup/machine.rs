//! The settings of this machine, with what the flags of `setup` add to them.

use super::invitation::NAME;
use crate::cli::args::{SETTINGS, SetupArgs};
use crate::cli::error::{CliResult, Context, ExitError};
use crate::cli::mount::mount_options;
use crate::cli::mount::points::{self, Found};
use crate::cli::remote::local::NODES;
use crate::cli::remote::settings::{self, MOUNT_POINT};
use crate::durable;
use crate::node::DataDirectory;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use toml::Value;

pub struct Machine {
    pub data: PathBuf,
    pub keys: PathBuf,
    pub mount: Option<PathBuf>,
    pub options: Vec<String>,
    /// The new text of the settings, if the flags change it.
    changed: Option<String>,
    /// Keeps a second `setup` out.
    _lock: File,
}

impl Machine {
    pub fn open(args: &SetupArgs) -> CliResult<Machine> {
        let (file, what) = (Path::new(SETTINGS), || format!("cannot use {SETTINGS}"));
        let lock = fs::create_dir_all(file.with_file_name(""))
            .and_then(|()| durable::try_lock(&file.with_file_name("")))
            .context(what)?
            .ok_or_else(|| ExitError::failed("another `keelfs setup` runs on this machine: wait for its end"))?;
        if !file.exists() {
            durable::replace(file, settings::template().as_bytes(), 0o644).context(what)?;
        }
        let old = settings::load(file)?;
        let no_keys = || ExitError::failed(format!("{SETTINGS} names no keys: add tls = \"/etc/keelfs/keys\" to it"));
        let keys = old.tls.ok_or_else(no_keys)?;
        let mut machine =
            Machine { data: old.data, keys, mount: old.mount, options: old.options, changed: None, _lock: lock };
        machine.take_flags(args, fs::read_to_string(file).context(what)?)?;
        machine.check_mount()?;
        Ok(machine)
    }

    /// A flag replaces only a default, and only before the first start.
    fn take_flags(&mut self, args: &SetupArgs, mut text: String) -> CliResult {
        let is_new = self.node()?.is_none() && !Path::new(NODES).exists();
        let kept = |key| {
            ExitError::failed(format!(
                "{SETTINGS} has another value for {key}: leave out the flag, or edit that file; on a client, /etc/fstab too"
            ))
        };
        let mount = args.mount.as_ref().map(std::path::absolute).transpose().context(|| "cannot use --mount".into())?;
        if let Some(mount) = mount.filter(|mount| self.mount.as_ref() != Some(mount)) {
            let line = |path: &str| format!("\nmount = {}\n", Value::from(path));
            if !is_new || !text.contains(&line(MOUNT_POINT)) {
                return Err(kept("mount"));
            }
            text = text.replace(&line(MOUNT_POINT), &line(&mount.to_string_lossy()));
            (self.mount, self.changed) = (Some(mount), Some(text.clone()));
        }
        if !args.options.is_empty() && args.options != self.options {
            if !is_new || text.parse::<toml::Table>().is_ok_and(|table| table.contains_key("options")) {
                return Err(kept("options"));
            }
            self.options = args.options.clone();
            self.changed = Some(format!("{text}\noptions = {}\n", Value::from(self.options.clone())));
        }
        Ok(())
    }

    fn check_mount(&self) -> CliResult {
        mount_options(&self.options)?;
        let Some(mount) = &self.mount else { return Ok(()) };
        let why = match points::found(&points::absolute(mount).unwrap_or_else(|_| mount.clone())) {
            Found::Foreign => "another file system is mounted there",
            Found::Nothing if mount.is_file() => "it is a file",
            Found::Nothing if fs::read_dir(mount).is_ok_and(|mut it| it.next().is_some()) => {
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

    /// Only after all checks, so that the next try can have other flags.
    pub fn save(&self) -> CliResult {
        if let Some(mount) = self.mount.as_ref().filter(|mount| points::found(mount) == Found::Nothing) {
            fs::create_dir_all(mount).context(|| format!("cannot create {}", mount.display()))?;
        }
        let Some(text) = &self.changed else { return Ok(()) };
        let write = |old: fs::Metadata| durable::replace(Path::new(SETTINGS), text.as_bytes(), old.mode());
        fs::metadata(SETTINGS).and_then(write).context(|| format!("cannot write {SETTINGS}"))
    }

    pub fn node(&self) -> CliResult<Option<DataDirectory>> {
        DataDirectory::exists(&self.data).then(|| DataDirectory::open(&self.data)).transpose()
    }

    /// `None`: the keys are not those of an invitation.
    pub fn name_of_keys(&self) -> Option<String> {
        fs::read_to_string(self.keys.join(NAME)).ok()
    }
}
