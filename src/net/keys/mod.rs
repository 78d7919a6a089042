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
//! ca-key.pem   private key of the authority, in a directory of its own; signs new certificates, and no node needs it
//! ```
//!
//! The administrator copies `revoked.pem` to the machines. Cost: a machine accepts a revoked key until it has the new
//! list. Deliberately absent: a service that publishes the list, because each connection would depend on it.

mod authority;
mod certificate;
mod files;
mod revoked;

pub use authority::{CERTIFICATE_TIME, Issued, create_authority, issue, issue_limited, issued, revoke};
pub use certificate::{Limit, Role};
pub use files::KeysError;

use super::tls_error::describe;
use certificate::Subject;
use files::{AUTHORITY, CERTIFICATE, KEY, KeyTexts, Result, bad, certificates, check_unencrypted, failed};
use revoked::Revoked;
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use xxhash_rust::xxh3::xxh3_64;

/// How often a connection compares the expiry of its certificate with the clock, which may jump.
const CLOCK_CHECK: Duration = Duration::from_secs(60);
/// The end of the year 9999, in Unix seconds.
const LAST_TIME: u64 = 253_402_300_799;

/// The certificate, private key and trusted authority of a process. Clones share them, also after a reload.
#[derive(Clone)]
pub struct Keys {
    /// They were read from here.
    directory: Arc<Path>,
    /// Changes when the keys are read again.
    inner: watch::Sender<Inner>,
}

#[derive(Clone)]
struct Inner {
    holder: Subject,
    revoked: Arc<Revoked>,
    verifier: Arc<dyn ClientCertVerifier>,
    summary: Summary,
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
pub(super) struct Peer {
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
        if keys.are_revoked() {
            let why = "they were revoked: make new ones with `keelfs keys`";
            return Err(failed("use the keys in", directory, &why));
        }
        Ok(keys)
    }

    fn read(directory: &Path) -> Result<Keys> {
        let keys = Keys::new(&KeyTexts::read(directory)?).map_err(|why| failed("use the keys in", directory, &why))?;
        let directory = std::path::absolute(directory).map_err(|why| failed("read", directory, &why))?;
        Ok(Keys { directory: directory.into(), ..keys })
    }

    /// Read the same directory again. All clones then use the new keys for new connections, and connections that they
    /// would not accept end. On an error, the previous keys stay in use.
    pub fn reload(&self) -> Result<()> {
        self.try_reload().inspect_err(|_| self.inner.send_modify(|inner| inner.summary.reload_failed = true))
    }

    fn try_reload(&self) -> Result<()> {
        let new = Keys::read(&self.directory)?;
        if new.role() != self.role() {
            let (old, new) = (self.role(), new.role());
            return bad(format!(
                "cannot use the keys in {}: they are keys of a {new}, not of a {old}",
                self.directory.display()
            ));
        }
        // The list takes effect even so: the other keys in it may be stolen.
        if new.are_revoked() {
            let directory = self.directory.display();
            tracing::error!(
                "the keys in {directory} were revoked: other machines refuse them; make new ones with `keelfs keys`"
            );
        }
        self.inner.send_replace(new.inner.borrow().clone());
        Ok(())
    }

    /// From the contents of the files.
    fn new(texts: &KeyTexts) -> Result<Keys> {
        let (authorities, chain) =
            (certificates(AUTHORITY, &texts.authority)?, certificates(CERTIFICATE, &texts.certificate)?);
        check_unencrypted(KEY, &texts.key)?;
        let key =
            PrivateKeyDer::from_pem_slice(&texts.key).map_err(|why| KeysError(format!("{KEY} holds no key: {why}")))?;
        let (roots, provider) = (roots(&authorities)?, Arc::new(ring::default_provider()));
        let verifier = verifier(&roots, &provider)?;
        check_issued(&*verifier, CERTIFICATE, &chain)?;
        let Some(holder) = Subject::of(&chain[0]) else {
            return bad(format!("{CERTIFICATE} is neither a node's nor a client's: make the keys with `keelfs keys`"));
        };
        let revoked = texts.revoked.as_ref().map(|text| Revoked::parse(text, &authorities)).transpose()?;
        let revoked = Arc::new(revoked.unwrap_or_default());
        let mismatch = |why: rustls::Error| KeysError(format!("{CERTIFICATE} and {KEY} do not match: {why}"));
        let client = client_config(provider.clone(), roots, chain.clone(), key.clone_key()).map_err(mismatch)?;
        let server = server_config(provider, verifier.clone(), chain, key).map_err(mismatch)?;
        let (authorities, authorities_hash) = digest(authorities.iter().map(|authority| &authority[..]));
        let (count, revoked_hash) = digest(revoked.0.keys().map(|serial| &serial[..]));
        let summary = Summary { authorities, authorities_hash, revoked: count, revoked_hash, reload_failed: false };
        let inner = Inner {
            holder,
            revoked,
            verifier,
            summary,
            client_config: Arc::new(client),
            server_config: Arc::new(server),
        };
        Ok(Keys { directory: Path::new("").into(), inner: watch::Sender::new(inner) })
    }

    pub fn role(&self) -> Role {
        self.inner.borrow().holder.role
    }

    /// What the holder may use. `None`: everything.
    pub fn limit(&self) -> Option<Arc<Limit>> {
        self.inner.borrow().holder.limit.clone()
    }

    pub fn summary(&self) -> Summary {
        self.inner.borrow().summary
    }

    fn are_revoked(&self) -> bool {
        let inner = self.inner.borrow();
        inner.revoked.contains(&inner.holder)
    }

    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        self.inner.borrow().client_config.clone()
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        self.inner.borrow().server_config.clone()
    }

    /// The other end of a connection, from its verified certificate chain. `None`: the certificate names no role.
    pub(super) fn peer(&self, chain: Option<&[CertificateDer]>) -> Option<Peer> {
        let chain: Arc<[_]> = chain?.iter().map(|certificate| certificate.clone().into_owned()).collect();
        Some(Peer { holder: Subject::of(chain.first()?)?, chain, keys: self.clone() })
    }
}

impl Peer {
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
        self.keys.inner.borrow().revoked.contains(&self.holder)
    }

    /// Resolves, with the reason, when a handshake would no longer accept the other end: after a reload, or when its
    /// key expires.
    pub(super) async fn refused(&self) -> String {
        let mut changes = self.keys.inner.subscribe();
        loop {
            let verifier = changes.borrow_and_update().verifier.clone();
            let verify = |time| verifier.verify_client_cert(&self.chain[0], &self.chain[1..], time);
            if self.is_revoked() {
                return "its key was revoked".into();
            }
            // The library tells the end of a certificate only in this error, which comes before all other checks.
            let end = match verify(UnixTime::since_unix_epoch(Duration::from_secs(LAST_TIME))) {
                Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
                    not_after.as_secs()
                }
                _ => LAST_TIME,
            };
            if let Err(why) = verify(UnixTime::now()) {
                return describe(&why);
            }
            let expired = async {
                while let Some(left) = end.checked_sub(UnixTime::now().as_secs()) {
                    tokio::time::sleep(CLOCK_CHECK.min(Duration::from_secs(left + 1))).await;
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
        tracing::info!("received SIGHUP: this process has no keys to reload");
        return None;
    };
    let directory = keys.directory.clone();
    // Not on this thread: the directory may be in the tree that this process serves.
    let why = match tokio::task::spawn_blocking(move || keys.reload()).await {
        Ok(Ok(())) => {
            tracing::info!("reloaded the keys in {}: new connections use them", directory.display());
            return None;
        }
        Ok(Err(why)) => format!("{why}; the previous keys stay in use"),
        Err(why) => format!("cannot reload the keys: {why}"),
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
    let (authorities, chain) =
        (certificates(AUTHORITY, &texts.authority)?, certificates(CERTIFICATE, &texts.certificate)?);
    let verifier = verifier(&roots(&authorities)?, &Arc::new(ring::default_provider()))?;
    let then = UnixTime::since_unix_epoch(Duration::from_secs(UnixTime::now().as_secs()) + time);
    let verified = verifier.verify_client_cert(&chain[0], &chain[1..], then);
    verified.map(drop).map_err(|why| KeysError(describe(&why)))
}

fn roots(authorities: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>> {
    let mut roots = RootCertStore::empty();
    for certificate in authorities {
        roots.add(certificate.clone()).map_err(|why| KeysError(format!("{AUTHORITY} cannot be used: {why}")))?;
    }
    Ok(Arc::new(roots))
}

fn verifier(roots: &Arc<RootCertStore>, provider: &Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build();
    verifier.map_err(|why| KeysError(format!("{AUTHORITY} cannot be used: {why}")))
}

/// Check a certificate as other processes will. An error here names the file; a refusal by the others would not.
fn check_issued(verifier: &dyn ClientCertVerifier, file: &str, chain: &[CertificateDer]) -> Result<()> {
    match verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()) {
        Ok(_) => Ok(()),
        Err(why) => bad(format!("{file} is not valid: {}", describe(&why))),
    }
}
