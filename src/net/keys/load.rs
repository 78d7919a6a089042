//! How a certificate directory becomes [`Keys`]: its files are parsed and checked, and TLS is configured with them.
//!
//! A process checks its own certificate as other processes would. So an expired certificate, for example, fails the
//! start, instead of every later handshake.

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

use super::certificate::Subject;
use super::files::{CERTIFICATE, KEY, KeyTexts, KeysError, Result, bad, certificates, check_unencrypted, failed};
use super::ledger::{Ledger, LedgerPart};
use super::revoked::SignedList;
use super::store::{self, LedgerFile};
use super::trust::{self, Trust};
use super::{Keys, LoadedKeys};
use crate::tls_error::NEW_KEYS;

impl Keys {
    /// Read a certificate directory. Fails if other processes would not accept the certificate, or if other users could
    /// have read the private key.
    pub fn load(directory: &Path) -> Result<Keys> {
        let keys = Keys::read(directory)?;
        keys.check_not_revoked()?;
        Ok(keys)
    }

    /// Like [`load`](Self::load), but succeeds even if the certificate is revoked, for [`Keys::reload`].
    pub(super) fn read(directory: &Path) -> Result<Keys> {
        let texts = KeyTexts::read(directory)?;
        let absolute = std::path::absolute(directory).map_err(|why| failed("read", directory, &why))?;
        let keys = Keys::new(&absolute, &texts)
            .map_err(|why| why.prefixed(format!("cannot use the certificate in {}", directory.display())))?;

        keys.merge_into_ledger(store::read(directory)?);
        // All revocations in the ledger have just been read from the disk, so they need no save.
        keys.ledger_file.lock().saved_digest = keys.ledger().digest(LedgerPart::Revocations);
        Ok(keys)
    }

    pub(super) fn new(directory: &Path, texts: &KeyTexts) -> Result<Keys> {
        let trust = Trust::parse(&texts.authority)?;
        let chain = certificates(CERTIFICATE, &texts.certificate)?;
        check_unencrypted(KEY, &texts.key)?;
        let key = PrivateKeyDer::from_pem_slice(&texts.key)
            .map_err(|why| KeysError::new(format!("{KEY} holds no key: {why}")))?;

        trust.check_file(CERTIFICATE, &chain)?;
        let Some(subject) = Subject::of(&chain[0]) else {
            return bad(format!("{CERTIFICATE} is neither a node's nor a client's: see `keelfs keys --help`"));
        };
        let lists = SignedList::parse_all(texts.revoked.as_deref(), &trust.authorities)?;

        let mismatch = |why: rustls::Error| KeysError::new(format!("{CERTIFICATE} and {KEY} do not match: {why}"));
        let provider = Arc::new(trust::cryptography());
        let client = client_config(provider.clone(), trust.roots.clone(), chain.clone(), key.clone_key());
        let server = server_config(provider, trust.verifier.clone(), chain.clone(), key);
        let loaded = LoadedKeys {
            subject,
            expires: trust.expiry(&chain[0])?,
            ledger: Arc::new(Ledger::new(trust, lists)),
            reload_failed: false,
            client_config: Arc::new(client.map_err(mismatch)?),
            server_config: Arc::new(server.map_err(mismatch)?),
        };

        let ledger_file = LedgerFile { directory: directory.into(), part: LedgerPart::Revocations, saved_digest: 0 };
        Ok(Keys {
            directory: directory.into(),
            loaded: watch::Sender::new(loaded),
            ledger_file: Arc::new(Mutex::new(ledger_file)),
            saving: Arc::default(),
        })
    }

    pub(super) fn check_not_revoked(&self) -> Result<()> {
        if self.ledger().is_revoked(&self.serial()) {
            return Err(failed("use the certificate in", &self.directory, &format!("it was revoked: {NEW_KEYS}")));
        }
        Ok(())
    }
}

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

/// Check that other processes will still accept the certificate in this directory when `time` has passed.
pub fn valid_for(directory: &Path, time: Duration) -> Result<()> {
    let texts = KeyTexts::read(directory)?;
    let chain = certificates(CERTIFICATE, &texts.certificate)?;
    Trust::parse(&texts.authority)?.verify(&chain, SystemTime::now() + time)
}
