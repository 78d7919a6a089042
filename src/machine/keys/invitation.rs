//! The text of an invitation, which `keelfs invite` prints, and `keelfs setup --invitation` reads.
//!
//! It is one line, `keelfs-invitation-1:BASE64:CHECKSUM`, where the base64 encodes an [`Invitation`] as JSON. It
//! contains the private key of the new machine, so no message may quote it.

use super::paste;
use crate::error::{Context, ExitError, ExitResult};
use crate::host::containers;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keelfs_base::durable;
use keelfs_net::{Keys, NodeAddress};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

const MARK: &str = "keelfs-invitation-1:";
/// With the longest list of revoked certificates, an invitation has 1.4 MiB.
const BYTES_MAX: u64 = 8 << 20;
/// The file in a certificate directory that has the certificate's name.
pub const NAME: &str = "name";
const FILES: [&str; 5] = ["key.pem", "cert.pem", "ca.pem", "revoked.pem", NAME];

const ABSENT: &str = "the input contains none; pass on the output of `keelfs invite`";
const DAMAGED: &str = "it is truncated or changed; copy all of it, or create a new one with `keelfs invite`";

#[derive(Serialize, Deserialize)]
pub struct Invitation {
    pub cluster: Uuid,
    pub nodes: Vec<NodeAddress>,
    /// The inviting machine was set up with `--containers`.
    #[serde(default)]
    pub containers: bool,
    /// The mount options that the new machine inherits, such as `write-behind`, separated by commas.
    #[serde(default)]
    pub options: String,
    #[serde(default)]
    pub witness: bool,
    /// The name and the content of each file of the new certificate directory.
    files: BTreeMap<String, String>,
}

impl Invitation {
    /// The caller sets `options` and `witness` afterwards.
    pub fn new(cluster: Uuid, nodes: Vec<NodeAddress>, keys: &Path) -> ExitResult<Invitation> {
        let mut files = BTreeMap::new();
        for name in FILES {
            let file = keys.join(name);
            if file.exists() {
                let text = fs::read_to_string(file).context(|| "cannot read the new certificate".into())?;
                files.insert(name.into(), text);
            }
        }
        let containers = containers::are_chosen();
        Ok(Invitation { cluster, nodes, containers, options: String::new(), witness: false, files })
    }

    /// The cluster may have other CAs besides the one that has issued this invitation.
    pub(crate) fn trust_authorities_of(&mut self, keys: &Keys) {
        self.files.insert("ca.pem".into(), keys.authorities());
    }

    pub fn encode(&self) -> String {
        let text = URL_SAFE_NO_PAD.encode(serde_json::json!(self).to_string());
        format!("{MARK}{text}:{}", checksum(&text))
    }

    pub fn read(from: &Path) -> ExitResult<Invitation> {
        if from.to_string_lossy().contains(MARK) {
            return Err(ExitError::usage(
                "--invitation takes a file, or - for standard input. Other users can read arguments: revoke this invitation \
                 (see `keelfs invite --help`), and create a new one",
            ));
        }
        let what = || format!("cannot read the invitation in {}", from.display());
        let mut bytes = Vec::new();
        if from == "-" {
            bytes = paste::read(BYTES_MAX, |bytes| Invitation::decode(bytes).is_ok()).context(what)?;
        } else {
            File::open(from).context(what)?.take(BYTES_MAX).read_to_end(&mut bytes).context(what)?;
        }
        Invitation::decode(&bytes).context(|| "cannot use the invitation".into())
    }

    /// Terminals and editors break the line, add text around it, and save it as UTF-16. So this ignores all but visible
    /// ASCII characters, and all text before the mark and after the checksum.
    fn decode(bytes: &[u8]) -> Result<Invitation, &'static str> {
        let all: String = bytes.iter().copied().filter(u8::is_ascii_graphic).map(char::from).collect();
        let (_, rest) = all.split_once(MARK).ok_or(ABSENT)?;
        let (text, end) = rest.split_once(':').ok_or(DAMAGED)?;
        if !end.starts_with(&checksum(text)) {
            return Err(DAMAGED);
        }
        let json = URL_SAFE_NO_PAD.decode(text).map_err(|_| DAMAGED)?;
        serde_json::from_slice(&json).map_err(|_| DAMAGED)
    }

    pub(crate) fn write_keys(&self, directory: &Path) -> ExitResult {
        let what = || format!("cannot write the certificate to {}", directory.display());
        // Only the known names: an invitation must not choose the paths that root writes.
        for name in FILES {
            if let Some(text) = self.files.get(name) {
                durable::replace(&directory.join(name), text.as_bytes(), 0o600).context(what)?;
            }
        }
        Ok(())
    }
}

fn checksum(text: &str) -> String {
    format!("{:016x}", xxh3_64(text.as_bytes()))
}
