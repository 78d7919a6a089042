//! The node of this machine, as the subcommands find it that work on its data: by their flags, or else by its settings.

use crate::cli::args::{DATA_DIRECTORY, LocalArgs, ReloadArgs, SETTINGS, ServeArgs};
use crate::cli::error::{CliResult, Context, ExitError};
use crate::cli::output::Output;
use crate::cli::remote::settings;
use crate::client::KEYS_VARIABLE;
use crate::net::{Keys, NodeAddress, NodeList};
use crate::node::DataDirectory;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The service of the package.
pub const SERVICE: &str = "/usr/lib/systemd/system/keelfs.service";
/// The nodes of a machine that `keelfs setup` has made a client, as for `--node`.
pub const NODES: &str = "/etc/keelfs/nodes";

pub struct Local {
    pub data: PathBuf,
    /// The file that describes this node, and its settings.
    settings: Option<(PathBuf, ServeArgs)>,
}

impl Local {
    /// The file of the package describes one node. It does not count if `--data` names another.
    pub fn of(args: &LocalArgs) -> CliResult<Local> {
        let of_package = || Some(PathBuf::from(SETTINGS)).filter(|file| File::open(file).is_ok());
        let file = args.config.clone().or_else(of_package);
        let settings = file.map(|file| settings::load(&file).map(|settings| (file, settings)));
        let is_other =
            |data: &Path| args.config.is_none() && args.data.as_ref().is_some_and(|named| !is_same(named, data));
        let settings = match settings {
            Some(Ok((_, settings))) if is_other(&settings.data) => None,
            Some(Err(_)) if is_other(Path::new(DATA_DIRECTORY)) => None,
            settings => settings.transpose()?,
        };
        let data = args.data.clone().or_else(|| Some(settings.as_ref()?.1.data.clone()));
        Ok(Local { data: data.unwrap_or_else(|| DATA_DIRECTORY.into()), settings })
    }

    pub fn of_package() -> CliResult<Local> {
        Local::of(&LocalArgs { data: None, config: None })
    }

    /// The cluster of the settings, with this machine's node first. `None`: there is none that this user can see.
    pub fn cluster(&self) -> CliResult<Option<(Uuid, NodeList)>> {
        if self.settings.is_none() {
            return Ok(None);
        }
        if DataDirectory::exists(&self.data) {
            return DataDirectory::open(&self.data).map(|own| Some((own.cluster, members(&own))));
        }
        let Ok(nodes) = std::fs::read_to_string(NODES) else { return Ok(None) };
        Ok(Some((Uuid::nil(), nodes.trim().parse::<NodeList>().context(|| format!("cannot use {NODES}"))?)))
    }

    /// The directory of the keys: that of a flag, or else the node's own. `None`: KEELFS_TLS decides.
    pub fn keys(&self, named: Option<&Path>) -> Option<PathBuf> {
        let has_variable = std::env::var_os(KEYS_VARIABLE).is_some_and(|text| !text.is_empty());
        // The package names a directory for them, also on machines that have none.
        let own = self.settings.as_ref().and_then(|(_, settings)| settings.tls.as_deref());
        let own = own.filter(|keys| !has_variable && File::open(keys.join("key.pem")).is_ok());
        named.or(own).map(Path::to_owned)
    }

    /// Where the others reach the node, unless a flag says so: where it listens, or at the name of this machine.
    pub fn address(&self) -> CliResult<NodeAddress> {
        match self.settings.as_ref().and_then(|(_, settings)| settings.listen) {
            Some(listen) if !listen.ip().is_unspecified() => Ok(listen.into()),
            listen => own_name(listen),
        }
    }

    pub fn start_command(&self) -> String {
        let data = self.data.display();
        match &self.settings {
            Some((file, settings)) if !is_same(&settings.data, &self.data) => {
                format!("keelfs serve --config {} --data {data}", file.display())
            }
            Some((file, _)) if file == SETTINGS && Path::new(SERVICE).exists() => {
                "systemctl enable --now keelfs".into()
            }
            Some((file, _)) => format!("keelfs serve --config {}", file.display()),
            None => format!("keelfs serve --data {data}"),
        }
    }
}

/// The node itself comes first.
pub fn members(own: &DataDirectory) -> NodeList {
    let others = own.members.iter().filter(|(member, _)| **member != own.node).map(|(_, address)| address);
    NodeList(own.address().into_iter().chain(others).cloned().collect())
}

fn is_same(one: &Path, other: &Path) -> bool {
    let whole = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path)).ok();
    whole(one) == whole(other)
}

fn own_name(listen: Option<SocketAddr>) -> CliResult<NodeAddress> {
    let name =
        std::fs::read_to_string("/proc/sys/kernel/hostname").context(|| "cannot read this machine's name".into())?;
    let unusable = |why: String| {
        ExitError::failed(format!("{why}. Give an address at which other machines reach this one: --address"))
    };
    let port = listen.map(|listen| format!(":{}", listen.port())).unwrap_or_default();
    let node_address: NodeAddress = format!("{}{port}", name.trim()).parse().map_err(unusable)?;
    match node_address.resolve_blocking() {
        Ok(_) if name.trim() == "localhost" => Err(unusable("this machine has no name but localhost".into())),
        Ok(_) => Ok(node_address),
        Err(why) => Err(unusable(why.to_string())),
    }
}

/// `keelfs reload`. A signal has no result, so this process reads the keys too, and fails if the node will refuse them.
pub fn reload(ReloadArgs { pid, config }: ReloadArgs, output: Output) -> CliResult {
    let process = Pid::from_raw(pid).ok_or_else(|| ExitError::usage("0 is no process"))?;
    kill_process(process, Signal::HUP).context(|| format!("cannot send SIGHUP to process {pid}"))?;
    if let Some(keys) = settings::load(&config)?.tls {
        crate::node::check_keys(Some(&Keys::load(&keys)?))?;
    }
    if output.json { output.show(&json!({ "reloaded": pid }), String::new) } else { Ok(()) }
}
