//! Certificates: how a process proves that it belongs to a cluster, and in which role.
//!
//! Each cluster has its own certificate authority (CA), and every certificate that the CA has signed belongs to this
//! cluster, until the CA revokes it. A certificate names a [`Role`], node or client. A scoped certificate also names a
//! [`Limit`]: its directory, and whether it may only read. A certificate names no address, because nodes move, and no
//! node id, because the cluster assigns that later.
//!
//! A process loads its [`Keys`] from a certificate directory with these files:
//!
//! ```text
//! ca.pem       certificate of the trusted CA; several while the CA is being replaced
//! cert.pem     certificate of this process: its role, signed by the CA
//! key.pem      private key of cert.pem; must be readable only by its owner
//! revoked.pem  the certificates that the CA has revoked; missing: none
//! ledger       more revocations, which this machine has learned from the nodes; missing: none
//! ca-key.pem   private key of the CA, in a directory of its own; signs new certificates, and no node needs it
//! ```
//!
//! Revocations accumulate in the [`Ledger`], from `revoked.pem` and from other machines. They also end connections that
//! exist already. For example, a node gets the revocation of a connected mount's certificate. [`Keys::learn`] adds it
//! to the ledger, and wakes all connections. Each connection checks the certificate of its other end again, and the
//! mount's connection closes.
//!
//! The ledger also records which certificates were invited, and which were used. A node saves the whole ledger in its
//! data directory. Other processes save only the revocations, in their certificate directory. A save is skipped if the
//! *digest*, a hash of the part to be saved, equals the digest of what is on disk already.
//!
//! Deliberately absent: a revocation service that each connection asks, because each connection would depend on it.

mod authority;
mod certificate;
mod files;
mod ledger;
mod revoked;
mod store;
mod trust;

pub use authority::{
    CERTIFICATE_TIME, Issued, create_authority, invitation_entry, issue, issue_scoped, issued, ledger_of, revoke,
    revoke_serials,
};
pub use certificate::{Limit, Role, Serial};
pub use files::KeysError;
pub use ledger::{BadEntry, Entry, Invited, Ledger, LedgerPart};

// Earlier names, kept for programs that use the library.
#[doc(hidden)]
pub use {LedgerPart as Scope, issue_scoped as issue_limited};

use super::tls_error::NEW_KEYS;
use certificate::Subject;
use files::{CERTIFICATE, KEY, KeyTexts, Result, bad, certificates, check_unencrypted, failed};
use parking_lot::Mutex;
use revoked::SignedList;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use store::LedgerFile;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use trust::Trust;
use xxhash_rust::xxh3::xxh3_64;

/// How often a connection looks at the clock while it waits for the other end's certificate to expire. The clock may
/// jump, so one long sleep could end too late.
const CLOCK_CHECK: Duration = Duration::from_secs(60);
/// Warnings about a certificate begin this long before it expires. This leaves time to plan its replacement.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 3600);

/// The certificate, the private key and the trusted CAs of a process. Clones share them, also after a reload.
#[derive(Clone)]
pub struct Keys {
    /// The certificate directory from which they were read.
    directory: Arc<Path>,
    /// The current certificate, CAs and ledger. Connections subscribe to this channel, and are notified of each reload
    /// and of new revocations.
    loaded: watch::Sender<LoadedKeys>,
    /// Where the ledger is saved.
    ledger_file: Arc<Mutex<LedgerFile>>,
    /// Held while the ledger is written.
    saving: Arc<Mutex<()>>,
}

/// The part of [`Keys`] that a reload replaces.
#[derive(Clone)]
struct LoadedKeys {
    /// What the certificate of this process says about it.
    holder: Subject,
    /// The last second in which that certificate is valid.
    expires: SystemTime,
    ledger: Arc<Ledger>,
    /// The last reload has found unusable files, so the other fields still come from the previous files.
    reload_failed: bool,
    client_config: Arc<ClientConfig>,
    server_config: Arc<ServerConfig>,
}

/// A summary of the certificates that a process accepts, by which monitoring finds processes that disagree. It has the
/// number and a hash of the trusted CAs, and the same for the revocations. The hashes have 48 bits, so that the
/// floating-point value of a metric holds them exactly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Summary {
    pub authorities: u64,
    pub authorities_hash: u64,
    pub revoked: u64,
    pub revoked_hash: u64,
    /// The last reload has found unusable files.
    pub reload_failed: bool,
}

/// The verified certificate of the other end of a connection, which may be a node or a client.
#[derive(Clone)]
pub(super) struct PeerCertificate {
    /// The role, the scope and the serial number in the certificate.
    holder: Subject,
    /// The certificate, followed by those of its issuers if the other end has sent any.
    chain: Arc<[CertificateDer<'static>]>,
    /// The keys of this process, which decide whether the certificate is still accepted.
    keys: Keys,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys of a {}", self.role())
    }
}

impl Keys {
    /// Read a certificate directory. Fails if other processes would not accept the certificate, or if other users could
    /// have read the private key.
    pub fn load(directory: &Path) -> Result<Keys> {
        let keys = Keys::read(directory)?;
        keys.check_not_revoked()?;
        Ok(keys)
    }

    /// Like [`load`](Self::load), but succeeds even if the certificate in the directory is revoked. A reload needs
    /// that, because the other revocations in the directory must still take effect.
    fn read(directory: &Path) -> Result<Keys> {
        let texts = KeyTexts::read(directory)?;
        let absolute = std::path::absolute(directory).map_err(|why| failed("read", directory, &why))?;
        let keys = Keys::new(&absolute, &texts)
            .map_err(|why| why.prefixed(format!("cannot use the certificate in {}", directory.display())))?;

        keys.merge_into_ledger(store::read(directory)?);
        // All revocations in the ledger have just been read from the directory, so they need not be saved again.
        keys.ledger_file.lock().saved_digest = keys.ledger().digest(LedgerPart::Revocations);
        Ok(keys)
    }

    /// Read the same directory again. All clones then use the new files for new connections, and existing connections
    /// end if the new files do not accept them. On an error, the previous files stay in use. Revoked certificates stay
    /// revoked, whatever the files say.
    pub fn reload(&self) -> Result<()> {
        let result = self.try_reload();
        if result.is_err() {
            self.loaded.send_modify(|loaded| loaded.reload_failed = true);
        }
        result
    }

    fn try_reload(&self) -> Result<()> {
        let reread = Keys::read(&self.directory)?;
        let old = self.role();
        let new = reread.role();
        if new != old {
            return bad(format!(
                "cannot use the certificate in {}: it is that of a {new}, not of a {old}",
                self.directory.display()
            ));
        }

        // Copy the entries of the old ledger into the new keys, and then switch to these. Both steps happen under the
        // channel's lock, so that no entry that arrives in between is lost.
        self.loaded.send_modify(|loaded| {
            reread.merge_into_ledger(loaded.ledger.entries(LedgerPart::All));
            *loaded = reread.loaded.borrow().clone();
        });

        // The new files may revoke our own certificate. The reload still succeeds, because they may also revoke stolen
        // certificates, and those revocations must take effect.
        if let Err(why) = self.check_not_revoked() {
            tracing::error!("{why}");
        }
        Ok(())
    }

    /// Parse and check the contents of the files of a certificate directory.
    fn new(directory: &Path, texts: &KeyTexts) -> Result<Keys> {
        let trust = Trust::parse(&texts.authority)?;
        let chain = certificates(CERTIFICATE, &texts.certificate)?;
        check_unencrypted(KEY, &texts.key)?;
        let key = PrivateKeyDer::from_pem_slice(&texts.key)
            .map_err(|why| KeysError::new(format!("{KEY} holds no key: {why}")))?;

        trust.check_file(CERTIFICATE, &chain)?;
        let Some(holder) = Subject::of(&chain[0]) else {
            return bad(format!("{CERTIFICATE} is neither a node's nor a client's: see `keelfs keys --help`"));
        };
        let lists = SignedList::parse_all(texts.revoked.as_deref(), &trust.authorities)?;

        let mismatch = |why: rustls::Error| KeysError::new(format!("{CERTIFICATE} and {KEY} do not match: {why}"));
        let provider = Arc::new(trust::cryptography());
        let client = client_config(provider.clone(), trust.roots.clone(), chain.clone(), key.clone_key());
        let server = server_config(provider, trust.verifier.clone(), chain.clone(), key);
        let loaded = LoadedKeys {
            holder,
            expires: trust.expiry(&chain[0])?,
            ledger: Arc::new(Ledger::new(trust, lists)),
            reload_failed: false,
            client_config: Arc::new(client.map_err(mismatch)?),
            server_config: Arc::new(server.map_err(mismatch)?),
        };

        // The digest 0 is that of an empty ledger: nothing has been saved yet.
        let ledger_file = LedgerFile { directory: directory.into(), part: LedgerPart::Revocations, saved_digest: 0 };
        Ok(Keys {
            directory: directory.into(),
            loaded: watch::Sender::new(loaded),
            ledger_file: Arc::new(Mutex::new(ledger_file)),
            saving: Arc::default(),
        })
    }

    pub fn role(&self) -> Role {
        self.loaded.borrow().holder.role
    }

    /// What this process may use, if its certificate is scoped. `None`: everything.
    pub fn limit(&self) -> Option<Arc<Limit>> {
        self.loaded.borrow().holder.limit.clone()
    }

    /// The serial number of this process's certificate.
    pub fn serial(&self) -> Serial {
        self.loaded.borrow().holder.serial.clone()
    }

    /// The last second in which this process's certificate is valid.
    pub fn expires(&self) -> SystemTime {
        self.loaded.borrow().expires
    }

    /// The contents of `ca.pem`.
    pub fn authorities(&self) -> String {
        String::from_utf8_lossy(&self.ledger().trust.text).into_owned()
    }

    pub fn summary(&self) -> Summary {
        let ledger = self.ledger();
        let certificates = ledger.trust.authorities.iter().map(|authority| &authority[..]);
        let (authorities, authorities_hash) = count_and_hash(certificates);
        let serials = ledger.lists.iter().flat_map(|list| list.revoked.keys());
        let (revoked, revoked_hash) = count_and_hash(serials.map(Vec::as_slice));
        let reload_failed = self.loaded.borrow().reload_failed;
        Summary { authorities, authorities_hash, revoked, revoked_hash, reload_failed }
    }

    fn check_not_revoked(&self) -> Result<()> {
        if self.ledger().is_revoked(&self.serial()) {
            return Err(failed("use the certificate in", &self.directory, &format!("it was revoked: {NEW_KEYS}")));
        }
        Ok(())
    }

    /// The ledger as it is now. The returned value does not see later entries.
    pub fn ledger(&self) -> Arc<Ledger> {
        self.loaded.borrow().ledger.clone()
    }

    /// Add an entry to the ledger in memory. If it revokes certificates, their connections end.
    pub fn learn(&self, entry: Entry) -> std::result::Result<(), BadEntry> {
        let is_revocation = matches!(entry, Entry::Revocations(_));
        let mut is_new = Ok(false);
        self.loaded.send_if_modified(|loaded| {
            is_new = Arc::make_mut(&mut loaded.ledger).add(entry);
            // Every entry is stored, but only a new revocation wakes the connections.
            is_revocation && is_new == Ok(true)
        });
        is_new.map(drop)
    }

    /// Add the entries of another ledger to the ledger in memory. Bad entries are left out: for example, the other
    /// machine may trust other CAs.
    pub(super) fn merge_into_ledger(&self, entries: Vec<Entry>) {
        for entry in entries {
            let _ = self.learn(entry);
        }
    }

    /// For a node: add the ledger in its data directory `data` to the one in memory, and from now on save the whole
    /// ledger there. The caller has locked that directory. Fails if the ledger revokes the node's own certificate.
    pub fn keep_ledger_in(&self, data: &Path) -> Result<()> {
        self.merge_into_ledger(store::read(data)?);
        // The file in `data` may lack entries that are in memory. With the digest 0, that of an empty ledger, the next
        // save writes all entries.
        *self.ledger_file.lock() = LedgerFile { directory: data.into(), part: LedgerPart::All, saved_digest: 0 };
        self.check_not_revoked()
    }

    /// Make the ledger durable, if it has grown.
    pub async fn save_ledger(&self) -> Result<()> {
        let file = self.ledger_file.lock().clone();
        if self.ledger().digest(file.part) == file.saved_digest {
            return Ok(());
        }
        let keys = self.clone();
        let saved = tokio::task::spawn_blocking(move || keys.write_ledger(&file)).await;
        saved.unwrap_or_else(|why| bad(format!("cannot save the ledger: {why}")))
    }

    /// Write the ledger to its file. Blocks until the file is durable.
    fn write_ledger(&self, file: &LedgerFile) -> Result<()> {
        // Two saves may run at once. Each reads the ledger under this lock, so an older ledger never replaces a newer
        // one.
        let _saving = self.saving.lock();
        let ledger = self.ledger();
        file.write(&ledger)?;
        self.ledger_file.lock().saved_digest = ledger.digest(file.part);
        Ok(())
    }

    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        self.loaded.borrow().client_config.clone()
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        self.loaded.borrow().server_config.clone()
    }

    /// The certificate of the other end of a connection, from the chain that TLS has verified. `None`: there is no
    /// certificate, or it names no role.
    pub(super) fn peer_certificate(&self, chain: Option<&[CertificateDer]>) -> Option<PeerCertificate> {
        let chain: Arc<[_]> = chain?.iter().map(|certificate| certificate.clone().into_owned()).collect();
        let holder = Subject::of(chain.first()?)?;
        Some(PeerCertificate { holder, chain, keys: self.clone() })
    }
}

impl PeerCertificate {
    pub(super) fn role(&self) -> Role {
        self.holder.role
    }

    /// A number that identifies the certificate, for [`Caller::key`](super::Caller::key).
    pub(super) fn id(&self) -> u64 {
        self.holder.id()
    }

    pub(super) fn limit(&self) -> Option<Arc<Limit>> {
        self.holder.limit.clone()
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.keys.ledger().is_revoked(&self.holder.serial)
    }

    /// Record in the ledger, in memory, that this certificate was used.
    pub(super) fn record_use(&self) {
        // The field `node` is for the address of a node that runs with the certificate. Only that node records its
        // address, so the field is empty here. An error is ignored, because a full ledger must not keep anybody out.
        let _ = self.keys.learn(Entry::Use { serial: self.holder.serial.clone(), node: String::new() });
    }

    /// Wait until a handshake would no longer accept this certificate, and return the reason. That can happen after a
    /// reload, or when the certificate is revoked or expires.
    pub(super) async fn wait_until_invalid(&self) -> String {
        let mut changes = self.keys.loaded.subscribe();
        loop {
            // This marks the keys as seen before they are checked, so a change during the checks ends the wait below.
            let trust = changes.borrow_and_update().ledger.trust.clone();
            if self.is_revoked() {
                return "its certificate was revoked".into();
            }
            if let Err(why) = trust.verify(&self.chain, SystemTime::now()) {
                return why.to_string();
            }

            // The certificate is valid now. Check again when the keys of this process change, or when it has expired.
            let invalid_from = match trust.expiry(&self.chain[0]) {
                Ok(last_valid) => last_valid + Duration::from_secs(1),
                Err(why) => return why.to_string(),
            };
            // `changed` fails only if the sender is dropped, and `self.keys` holds the sender.
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until_wall_clock(invalid_from) => {}
            }
        }
    }
}

/// Sleep until the system's clock shows this time, even if that clock jumps.
async fn sleep_until_wall_clock(time: SystemTime) {
    while let Ok(left) = time.duration_since(SystemTime::now()) {
        tokio::time::sleep(CLOCK_CHECK.min(left)).await;
    }
}

/// The number of different items, and a hash of 48 bits that does not depend on their order.
fn count_and_hash<'a>(items: impl Iterator<Item = &'a [u8]>) -> (u64, u64) {
    let hashes: BTreeSet<u64> = items.map(xxh3_64).collect();
    let combined = hashes.iter().fold(0, |all, hash| all ^ hash);
    (hashes.len() as u64, combined >> 16)
}

/// Reload the keys of this process on each SIGHUP; the signal no longer ends the process. Must be called within a tokio
/// runtime.
pub fn reload_on_sighup(keys: Option<Keys>) -> std::io::Result<()> {
    let mut hangups = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            reload(keys.clone()).await;
        }
    });
    Ok(())
}

/// Reload the keys of this process, if it has any, and log the result.
pub async fn reload(keys: Option<Keys>) {
    reload_or_explain(keys).await;
}

/// Like [`reload`], but also returns the error that was logged. `None`: there was no error.
pub async fn reload_or_explain(keys: Option<Keys>) -> Option<String> {
    let Some(keys) = keys else {
        tracing::info!("received SIGHUP: this process has no certificate to reload");
        return None;
    };
    let directory = keys.directory.clone();
    // Read the files on a separate thread. A mount's certificate directory may be inside the tree that the mount itself
    // serves, and the runtime's threads must then stay free to answer these reads.
    let why = match tokio::task::spawn_blocking(move || keys.reload()).await {
        Ok(Ok(())) => {
            tracing::info!("reloaded the certificate in {}: new connections use it", directory.display());
            return None;
        }
        Ok(Err(why)) => format!("{why}; the previous certificate stays in use"),
        Err(why) => format!("cannot reload the certificate: {why}"),
    };
    tracing::error!("{why}");
    Some(why)
}

/// For outgoing connections: TLS 1.3, with a client certificate; the server must be a node of the same CA.
/// TLS sessions are not resumed, so each connection proves both ends again.
fn client_config(
    provider: Arc<CryptoProvider>,
    roots: Arc<RootCertStore>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> std::result::Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    let mut config = builder.with_root_certificates(roots).with_client_auth_cert(chain, key)?;
    config.resumption = Resumption::disabled();
    // A server has one certificate, so it does not need the expected name to choose one.
    config.enable_sni = false;
    Ok(config)
}

/// For incoming connections: TLS 1.3; the caller must present a certificate of the same CA.
fn server_config(
    provider: Arc<CryptoProvider>,
    verifier: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> std::result::Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    let mut config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key)?;
    // Send no tickets, with which a caller could resume its TLS session.
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Check that other processes will still accept the certificate in this directory when `time` has passed. `Err`: why
/// not.
pub fn valid_for(directory: &Path, time: Duration) -> Result<()> {
    let texts = KeyTexts::read(directory)?;
    let chain = certificates(CERTIFICATE, &texts.certificate)?;
    Trust::parse(&texts.authority)?.verify(&chain, SystemTime::now() + time)
}
