//! Certificates: how a process proves that it belongs to a cluster, and in which role.
//!
//! Each cluster has its own CA, and every certificate that the CA has signed belongs to this cluster, until the CA
//! revokes it. A certificate names a [`Role`], and a scoped certificate also a [`Limit`]. It names no address, because
//! nodes move, and no node id, because the cluster assigns that later.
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
//! Deliberately absent: a revocation service that each connection asks, because each connection would depend on it.

mod authority;
mod certificate;
mod files;
mod learning;
mod ledger;
mod load;
mod peer;
mod revoked;
mod store;
mod summary;
mod trust;

pub use authority::{
    CERTIFICATE_TIME, Issued, create_authority, invitation_entry, issue, issue_scoped, issued, ledger_of, revoke,
    revoke_serials,
};
pub use certificate::{Limit, Role, Serial};
pub use files::KeysError;
pub use ledger::{BadEntry, Entry, Invited, Ledger, LedgerPart};
pub use load::valid_for;
pub(crate) use peer::PeerCertificate;
pub use summary::Summary;

use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use certificate::Subject;
use files::{Result, bad};
use store::LedgerFile;

/// Warnings about a certificate begin this long before it expires. This leaves time to plan its replacement.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(60 * 24 * 3600);

/// The certificate, the private key and the trusted CAs of a process. Clones share them, also after a reload.
#[derive(Clone)]
pub struct Keys {
    directory: Arc<Path>,
    /// Connections subscribe to this channel, and are notified of each reload and of new revocations.
    loaded: watch::Sender<LoadedKeys>,
    ledger_file: Arc<Mutex<LedgerFile>>,
    /// Held while the ledger is written.
    saving: Arc<Mutex<()>>,
}

/// The part of [`Keys`] that a reload replaces.
#[derive(Clone)]
struct LoadedKeys {
    subject: Subject,
    expires: SystemTime,
    ledger: Arc<Ledger>,
    /// The last reload has found unusable files, so the other fields still come from the previous files.
    reload_failed: bool,
    client_config: Arc<ClientConfig>,
    server_config: Arc<ServerConfig>,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys of a {}", self.role())
    }
}

impl Keys {
    pub fn role(&self) -> Role {
        self.loaded.borrow().subject.role
    }

    /// `None`: the certificate is not scoped.
    pub fn limit(&self) -> Option<Arc<Limit>> {
        self.loaded.borrow().subject.limit.clone()
    }

    pub fn serial(&self) -> Serial {
        self.loaded.borrow().subject.serial.clone()
    }

    /// The last second in which this process's certificate is valid.
    pub fn expires(&self) -> SystemTime {
        self.loaded.borrow().expires
    }

    /// The contents of `ca.pem`.
    pub fn authorities(&self) -> String {
        String::from_utf8_lossy(&self.ledger().trust.text).into_owned()
    }

    pub(super) fn client_config(&self) -> Arc<ClientConfig> {
        self.loaded.borrow().client_config.clone()
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        self.loaded.borrow().server_config.clone()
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

        // Both steps happen under the channel's lock, so that no entry that arrives in between is lost.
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

/// Like [`reload`], but also returns the error that was logged.
pub async fn reload_or_explain(keys: Option<Keys>) -> Option<String> {
    let Some(keys) = keys else {
        tracing::info!("received SIGHUP: this process has no certificate to reload");
        return None;
    };
    let directory = keys.directory.clone();
    // A mount's certificate directory may be inside the tree that the mount itself serves, so the runtime's threads
    // must stay free to answer these reads.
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
