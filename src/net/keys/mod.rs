//! Keys: how a process proves that it belongs to a cluster, and as what.
//!
//! Each cluster has its own certificate authority, and every certificate that it has signed belongs to this cluster,
//! until the authority revokes it. A certificate names a role, and for some clients a limit. It names no address,
//! because nodes move, and no node id, because the cluster assigns it later.
//!
//! ```text
//! ca.pem       certificate of the trusted authority; several while the authority is being replaced
//! cert.pem     certificate of this process: its role, signed by the authority
//! key.pem      private key of cert.pem; only its owner may be able to read it
//! revoked.pem  the keys that the authority has revoked; missing: none
//! ledger       more revoked keys, which this machine has learned from the nodes; missing: none
//! ca-key.pem   private key of the authority, in a directory of its own; signs new certificates, and no node needs it
//! ```
//!
//! Revocations accumulate in the [`Ledger`], from `revoked.pem` and from other machines. Deliberately absent: a service
//! that each connection asks, because each connection would depend on it.

mod authority;
mod certificate;
mod files;
mod ledger;
mod revoked;
mod store;
mod trust;

pub use authority::{
    CERTIFICATE_TIME, Issued, create_authority, invitation_entry, issue, issue_limited, issued, ledger_of, revoke,
    revoke_serials,
};
pub use certificate::{Limit, Role, Serial};
pub use files::KeysError;
pub use ledger::{BadEntry, Entry, Invited, Ledger, Scope};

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

/// How often a connection compares the expiry of its certificate with the clock, which may jump.
const CLOCK_CHECK: Duration = Duration::from_secs(60);
/// Keys are reported so long before they expire. This leaves time to plan their replacement.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 3600);

/// The certificate, private key and trusted authority of a process. Clones share them, also after a reload.
#[derive(Clone)]
pub struct Keys {
    /// They were read from here.
    directory: Arc<Path>,
    /// Connections are notified when the keys are read again, and of new revocations.
    loaded: watch::Sender<LoadedKeys>,
    store: Arc<Mutex<LedgerFile>>,
    /// Held while the ledger is written.
    saving: Arc<Mutex<()>>,
}

#[derive(Clone)]
struct LoadedKeys {
    holder: Subject,
    expires: SystemTime,
    ledger: Arc<Ledger>,
    reload_failed: bool,
    client_config: Arc<ClientConfig>,
    server_config: Arc<ServerConfig>,
}

/// Which keys a process accepts, to compare it with others. The hashes have 48 bits, so that a metric holds them
/// exactly.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Summary {
    pub authorities: u64,
    pub authorities_hash: u64,
    pub revoked: u64,
    pub revoked_hash: u64,
    /// The last reload has refused the files.
    pub reload_failed: bool,
}

/// The other end of a connection, as its certificate proves it.
#[derive(Clone)]
pub(super) struct PeerCertificate {
    holder: Subject,
    chain: Arc<[CertificateDer<'static>]>,
    /// Those of this process.
    keys: Keys,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys of a {}", self.role())
    }
}

impl Keys {
    /// Read the keys in a directory. Fails if other processes would not accept the certificate, or if other users could
    /// have read the key.
    pub fn load(directory: &Path) -> Result<Keys> {
        let keys = Keys::read(directory)?;
        keys.check_not_revoked()?;
        Ok(keys)
    }

    fn read(directory: &Path) -> Result<Keys> {
        let texts = KeyTexts::read(directory)?;
        let absolute = std::path::absolute(directory).map_err(|why| failed("read", directory, &why))?;
        let keys = Keys::new(&absolute, &texts)
            .map_err(|why| why.prefixed(format!("cannot use the certificate in {}", directory.display())))?;
        keys.learn_all(store::read(directory)?);
        keys.store.lock().saved = keys.ledger().digest(Scope::Revocations);
        Ok(keys)
    }

    /// Read the same directory again. All clones then use the new keys for new connections, and connections that they
    /// would not accept end. On an error, the previous keys stay in use. Revoked keys stay revoked, whatever the files say.
    pub fn reload(&self) -> Result<()> {
        self.try_reload().inspect_err(|_| self.loaded.send_modify(|loaded| loaded.reload_failed = true))
    }

    fn try_reload(&self) -> Result<()> {
        let new = Keys::read(&self.directory)?;
        if new.role() != self.role() {
            let (old, new) = (self.role(), new.role());
            return bad(format!(
                "cannot use the certificate in {}: it is that of a {new}, not of a {old}",
                self.directory.display()
            ));
        }
        self.loaded.send_modify(|loaded| {
            new.learn_all(loaded.ledger.entries(Scope::All));
            *loaded = new.loaded.borrow().clone();
        });
        // The list takes effect even so: the other keys in it may be stolen.
        if let Err(why) = self.check_not_revoked() {
            tracing::error!("{why}");
        }
        Ok(())
    }

    /// From the contents of the files in a directory.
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
        let store =
            Arc::new(Mutex::new(LedgerFile { directory: directory.into(), scope: Scope::Revocations, saved: 0 }));
        Ok(Keys { directory: directory.into(), loaded: watch::Sender::new(loaded), store, saving: Arc::default() })
    }

    pub fn role(&self) -> Role {
        self.loaded.borrow().holder.role
    }

    /// What the holder may use. `None`: everything.
    pub fn limit(&self) -> Option<Arc<Limit>> {
        self.loaded.borrow().holder.limit.clone()
    }

    pub fn serial(&self) -> Serial {
        self.loaded.borrow().holder.serial.clone()
    }

    pub fn expires(&self) -> SystemTime {
        self.loaded.borrow().expires
    }

    /// The contents of `ca.pem`.
    pub fn authorities(&self) -> String {
        String::from_utf8_lossy(&self.ledger().trust.text).into_owned()
    }

    pub fn summary(&self) -> Summary {
        let ledger = self.ledger();
        let (authorities, authorities_hash) = digest(ledger.trust.authorities.iter().map(|authority| &authority[..]));
        let serials = ledger.lists.iter().flat_map(|list| list.revoked.keys());
        let (revoked, revoked_hash) = digest(serials.map(Vec::as_slice));
        let reload_failed = self.loaded.borrow().reload_failed;
        Summary { authorities, authorities_hash, revoked, revoked_hash, reload_failed }
    }

    fn check_not_revoked(&self) -> Result<()> {
        if self.ledger().is_revoked(&self.serial()) {
            return Err(failed("use the certificate in", &self.directory, &format!("it was revoked: {NEW_KEYS}")));
        }
        Ok(())
    }

    pub fn ledger(&self) -> Arc<Ledger> {
        self.loaded.borrow().ledger.clone()
    }

    /// Add an entry to the ledger in memory. The connections of keys that it revokes end.
    pub fn learn(&self, entry: Entry) -> std::result::Result<(), BadEntry> {
        let is_revocation = matches!(entry, Entry::Revocations(_));
        let mut is_new = Ok(false);
        self.loaded.send_if_modified(|loaded| {
            is_new = Arc::make_mut(&mut loaded.ledger).add(entry);
            is_revocation && is_new == Ok(true)
        });
        is_new.map(drop)
    }

    /// Merge another ledger. Its holder may trust other authorities, whose entries are left out.
    pub(super) fn learn_all(&self, entries: Vec<Entry>) {
        for entry in entries {
            let _ = self.learn(entry);
        }
    }

    /// Read the ledger in a node's data directory, and save it there from now on. The caller has locked the directory.
    pub fn keep_ledger_in(&self, data: &Path) -> Result<()> {
        self.learn_all(store::read(data)?);
        *self.store.lock() = LedgerFile { directory: data.into(), scope: Scope::All, saved: 0 };
        self.check_not_revoked()
    }

    /// Make the ledger durable, if it has grown.
    pub async fn save_ledger(&self) -> Result<()> {
        let store = self.store.lock().clone();
        if self.ledger().digest(store.scope) == store.saved {
            return Ok(());
        }
        let keys = self.clone();
        let save = move || {
            // The ledger is read under the lock, so an older one never replaces a newer one.
            let _saving = keys.saving.lock();
            let ledger = keys.ledger();
            store.write(&ledger)?;
            keys.store.lock().saved = ledger.digest(store.scope);
            Ok(())
        };
        tokio::task::spawn_blocking(save).await.unwrap_or_else(|why| bad(format!("cannot save the ledger: {why}")))
    }

    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        self.loaded.borrow().client_config.clone()
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        self.loaded.borrow().server_config.clone()
    }

    /// The other end of a connection, from its verified certificate chain. `None`: the certificate names no role.
    pub(super) fn peer(&self, chain: Option<&[CertificateDer]>) -> Option<PeerCertificate> {
        let chain: Arc<[_]> = chain?.iter().map(|certificate| certificate.clone().into_owned()).collect();
        Some(PeerCertificate { holder: Subject::of(chain.first()?)?, chain, keys: self.clone() })
    }
}

impl PeerCertificate {
    pub(super) fn role(&self) -> Role {
        self.holder.role
    }

    /// See [`Caller::key`](super::Caller::key).
    pub(super) fn key(&self) -> u64 {
        self.holder.key()
    }

    pub(super) fn limit(&self) -> Option<Arc<Limit>> {
        self.holder.limit.clone()
    }

    pub(super) fn is_revoked(&self) -> bool {
        self.keys.ledger().is_revoked(&self.holder.serial)
    }

    pub(super) fn record_use(&self) {
        // A full ledger must not keep anybody out.
        let _ = self.keys.learn(Entry::Use { serial: self.holder.serial.clone(), node: String::new() });
    }

    /// Resolves, with the reason, when a handshake would no longer accept the other end: after a reload, or when its
    /// key is revoked or expires.
    pub(super) async fn refused(&self) -> String {
        let mut changes = self.keys.loaded.subscribe();
        loop {
            let trust = changes.borrow_and_update().ledger.trust.clone();
            if self.is_revoked() {
                return "its certificate was revoked".into();
            }
            if let Err(why) = trust.verify(&self.chain, SystemTime::now()) {
                return why.to_string();
            }
            let invalid_from = match trust.expiry(&self.chain[0]) {
                Ok(last) => last + Duration::from_secs(1),
                Err(why) => return why.to_string(),
            };
            let expired = async {
                while let Ok(left) = invalid_from.duration_since(SystemTime::now()) {
                    tokio::time::sleep(CLOCK_CHECK.min(left)).await;
                }
            };
            // `changed` fails only if there are no keys any more; `self` has some.
            tokio::select! {
                _ = changes.changed() => {}
                () = expired => {}
            }
        }
    }
}

/// The number of different items, and a hash of them that does not depend on their order.
fn digest<'a>(items: impl Iterator<Item = &'a [u8]>) -> (u64, u64) {
    let hashes: BTreeSet<u64> = items.map(xxh3_64).collect();
    (hashes.len() as u64, hashes.iter().fold(0, |all, hash| all ^ hash) >> 16)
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

/// The same. Returns the error that was logged.
pub async fn reload_or_explain(keys: Option<Keys>) -> Option<String> {
    let Some(keys) = keys else {
        tracing::info!("received SIGHUP: this process has no certificate to reload");
        return None;
    };
    let directory = keys.directory.clone();
    // Not on this thread: the directory may be in the tree that this process serves.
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

/// For outgoing connections: TLS 1.3, with a client certificate; the server must be a node of the same authority.
/// Sessions are not resumed, so each connection proves both ends again.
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

/// For incoming connections: TLS 1.3; the caller must present a certificate of the same authority.
fn server_config(
    provider: Arc<CryptoProvider>,
    verifier: Arc<dyn ClientCertVerifier>,
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> std::result::Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13])?;
    let mut config = builder.with_client_cert_verifier(verifier).with_single_cert(chain, key)?;
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Whether other processes will still accept the certificate in this directory after this time. `Err`: why not.
pub fn valid_for(directory: &Path, time: Duration) -> Result<()> {
    let texts = KeyTexts::read(directory)?;
    let chain = certificates(CERTIFICATE, &texts.certificate)?;
    Trust::parse(&texts.authority)?.verify(&chain, SystemTime::now() + time)
}
