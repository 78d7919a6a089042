//! Reads and writes the files of a certificate directory, which the [parent module](super) lists.
//!
//! People copy these files between machines. So reading tolerates what editors add, and each error names the file.

use crate::tls_error::{DateError, describe};
use keelfs_base::durable;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::fmt;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub(super) const AUTHORITY: &str = "ca.pem";
pub(super) const AUTHORITY_KEY: &str = "ca-key.pem";
pub(super) const CERTIFICATE: &str = "cert.pem";
pub(super) const KEY: &str = "key.pem";
pub(super) const REVOKED: &str = "revoked.pem";

/// The rest of a longer file is ignored.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 20;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Why a certificate cannot be used or made: which file, why, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct KeysError {
    message: String,
    date_error: Option<DateError>,
}

impl KeysError {
    pub(super) fn new(message: String) -> KeysError {
        KeysError { message, date_error: None }
    }

    pub(super) fn of_tls(error: &rustls::Error) -> KeysError {
        KeysError { message: describe(error), date_error: DateError::of(error) }
    }

    pub(super) fn prefixed(self, what: String) -> KeysError {
        KeysError { message: format!("{what}: {}", self.message), ..self }
    }

    pub fn date_error(&self) -> Option<DateError> {
        self.date_error
    }
}

pub(super) type Result<T> = std::result::Result<T, KeysError>;

pub(super) fn bad<T>(what: String) -> Result<T> {
    Err(KeysError::new(what))
}

pub(super) fn failed(what: &str, path: &Path, why: &dyn fmt::Display) -> KeysError {
    KeysError::new(format!("cannot {what} {}: {why}", path.display()))
}

pub(super) struct KeyTexts {
    pub(super) authority: Vec<u8>,
    pub(super) certificate: Vec<u8>,
    pub(super) key: Vec<u8>,
    pub(super) revoked: Option<Vec<u8>>,
}

impl KeyTexts {
    pub(super) fn read(directory: &Path) -> Result<KeyTexts> {
        Ok(KeyTexts {
            authority: read(&directory.join(AUTHORITY), Secret::No)?,
            certificate: read(&directory.join(CERTIFICATE), Secret::No)?,
            key: read(&directory.join(KEY), Secret::Yes)?,
            revoked: read_revoked(directory)?,
        })
    }
}

/// `None`: there is no `revoked.pem`, so nothing was revoked.
pub(super) fn read_revoked(directory: &Path) -> Result<Option<Vec<u8>>> {
    let path = directory.join(REVOKED);
    // A dangling link must be an error, and not pass for "nothing revoked".
    match path.symlink_metadata() {
        Err(why) if why.kind() == ErrorKind::NotFound => Ok(None),
        _ => read(&path, Secret::No).map(Some),
    }
}

/// Whether a file holds a private key, and so must be closed to other users.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secret {
    Yes,
    No,
}

pub(super) fn read(path: &Path, secret: Secret) -> Result<Vec<u8>> {
    let file = File::open(path).map_err(|why| failed("read", path, &why))?;
    if secret == Secret::Yes {
        check_private(&file, path)?;
    }
    let mut text = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut text).map_err(|why| failed("read", path, &why))?;
    Ok(normalized(&text).into_bytes())
}

/// Both PEM forms of an encrypted key that OpenSSL writes contain the word `ENCRYPTED`.
pub(super) fn check_unencrypted(file: &str, text: &[u8]) -> Result<()> {
    let mut words = text.split(|byte| matches!(byte, b' ' | b',' | b'\n'));
    if words.any(|word| word == b"ENCRYPTED") {
        bad(format!(
            "{file} is encrypted, and keelfs asks for no password: decrypt it with `openssl pkey -in {file} -out plain.pem`, and put \
             that in its place, with mode 0600"
        ))
    } else {
        Ok(())
    }
}

/// The result is never empty.
pub(super) fn certificates(file: &str, text: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let found: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    match found {
        Ok(found) if found.is_empty() => bad(format!("{file} holds no certificate")),
        Ok(found) => Ok(found),
        Err(why) => bad(format!("{file} is not in PEM form: {why}")),
    }
}

/// The text of a file in UTF-8, without the byte order marks, carriage returns, blank lines and indentation that
/// editors and copying add.
fn normalized(file: &[u8]) -> String {
    let text = match file {
        [0xff, 0xfe, ..] => decode_utf16(file, u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode_utf16(file, u16::from_be_bytes),
        _ => String::from_utf8_lossy(file).into_owned(),
    };

    let is_blank = |c: char| c.is_whitespace() || c == BYTE_ORDER_MARK;
    let lines = text.split(['\r', '\n']).map(|line| line.trim_matches(is_blank)).filter(|line| !line.is_empty());
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn decode_utf16(file: &[u8], from_bytes: fn([u8; 2]) -> u16) -> String {
    let (pairs, _) = file.as_chunks();
    let units = pairs.iter().copied().map(from_bytes);
    char::decode_utf16(units).map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

/// A private key proves nothing if other users could have read it.
fn check_private(file: &File, path: &Path) -> Result<()> {
    let mode = file.metadata().map_err(|why| failed("read", path, &why))?.permissions().mode() & 0o7777;
    let access_of_group_and_others = mode & 0o077;
    if access_of_group_and_others == 0 {
        return Ok(());
    }
    let path = path.display();
    bad(format!(
        "cannot use the key {path}: its mode {mode:04o} gives access to other users; run `chmod 600 {path}`, and if somebody \
         may have read the key, replace it (docs/keys.md)"
    ))
}

pub(super) struct NewFile {
    pub(super) name: &'static str,
    pub(super) text: Vec<u8>,
    pub(super) secret: Secret,
}

/// Write files that must not exist yet. Creates the directory if it is missing.
pub(super) fn write_new(directory: &Path, files: &[NewFile]) -> Result<()> {
    let paths: Vec<PathBuf> = files.iter().map(|file| directory.join(file.name)).collect();
    if let Some(existing) = paths.iter().find(|path| path.exists()) {
        return bad(format!(
            "{} already exists, and certificates and keys are never overwritten; choose another directory",
            existing.display()
        ));
    }

    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(|why| failed("create", directory, &why))?;
    for (path, file) in paths.iter().zip(files) {
        write_durably(path, file).map_err(|why| failed("write", path, &why))?;
    }

    // An error is ignored: if the directory existed already, this user may have no access to the parent.
    let _ = durable::sync_name(directory);
    Ok(())
}

fn write_durably(path: &Path, new: &NewFile) -> std::io::Result<()> {
    let mode = if new.secret == Secret::Yes { 0o600 } else { 0o644 };
    let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(&new.text)?;
    file.sync_all()?;
    drop(file);
    durable::sync_name(path)
}

/// For a file that holds no secret. Even after an error, the file has the old content or the new one.
pub(super) fn replace(path: &Path, text: &str) -> Result<()> {
    let mode_before_umask = 0o666;
    durable::replace(path, text.as_bytes(), mode_before_umask).map_err(|why| failed("write", path, &why))
}
