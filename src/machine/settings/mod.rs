//! The settings of this machine's node, and where the package keeps its files.
//!
//! The settings are a TOML file. Each setting is also a flag of `keelfs serve`, so the module `cli` parses the file
//! together with the flags, and passes on [`Settings`]. This module only reads and edits the text of the file.

pub mod local;
pub mod remedy;

use std::fs::File;
use std::io::Read;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use toml::Spanned;
use toml::de::DeTable;

/// The default, which the service of the package uses.
pub const DATA_DIRECTORY: &str = "/var/lib/keelfs";
/// The settings that the service of the package uses.
pub const SETTINGS: &str = "/etc/keelfs/keelfs.toml";
/// Where the first machine keeps the CA.
pub const AUTHORITY: &str = "/etc/keelfs/authority";
pub const MOUNT_POINT: &str = "/srv/shared";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The settings that matter outside the node's process. `keelfs serve --help` explains them.
#[derive(Clone, Debug)]
pub struct Settings {
    pub data: PathBuf,
    pub listen: Option<SocketAddr>,
    pub tls: Option<PathBuf>,
    pub mount: Option<PathBuf>,
    pub options: Vec<String>,
}

pub fn read(file: &Path) -> std::io::Result<String> {
    let mut text = String::new();
    File::open(file)?.take(FILE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// Sets a key in the text of valid settings. Comments and the other lines stay.
pub fn with_value(text: &str, key: &str, value: &toml::Value) -> String {
    let table = DeTable::parse(text).ok();
    match table.and_then(|table| table.get_ref().get(key).map(Spanned::span)) {
        Some(old) => format!("{}{value}{}", &text[..old.start], &text[old.end..]),
        // Valid settings have no `[section]`, so a line at the end sets a top-level key.
        None => format!("{text}\n{key} = {value}\n"),
    }
}

/// Reads one path, such as `data`, from [`SETTINGS`]. The systemd generator runs before the network is up, and cannot
/// load all settings, because that would resolve the host names in them.
pub(crate) fn path_of_package(key: &str) -> Option<PathBuf> {
    let settings: toml::Table = read(Path::new(SETTINGS)).ok()?.parse().ok()?;
    settings.get(key)?.as_str().map(PathBuf::from)
}
