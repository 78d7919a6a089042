//! How a process adds to its [`Ledger`], and saves it.

use std::path::Path;
use std::sync::Arc;

use super::Keys;
use super::files::{Result, bad};
use super::ledger::{BadEntry, Entry, Ledger, LedgerPart};
use super::store::{self, LedgerFile};

impl Keys {
    /// The returned value does not see later entries.
    pub fn ledger(&self) -> Arc<Ledger> {
        self.loaded.borrow().ledger.clone()
    }

    /// Add an entry to the ledger in memory. If it revokes certificates, their connections end.
    pub fn learn(&self, entry: Entry) -> std::result::Result<(), BadEntry> {
        let is_revocation = matches!(entry, Entry::Revocations(_));
        let mut is_new = Ok(false);
        // The closure's change always takes effect; its result only decides whether the connections are woken.
        self.loaded.send_if_modified(|loaded| {
            is_new = Arc::make_mut(&mut loaded.ledger).add(entry);
            // Only a new revocation can end a connection.
            is_revocation && is_new == Ok(true)
        });
        is_new.map(drop)
    }

    /// Bad entries are left out: for example, the other machine may trust other CAs.
    pub(crate) fn merge_into_ledger(&self, entries: Vec<Entry>) {
        for entry in entries {
            let _ = self.learn(entry);
        }
    }

    /// For a node: add the ledger in its data directory `data` to the one in memory, and from now on save the whole
    /// ledger there. The caller has locked that directory. Fails if the ledger revokes the node's own certificate.
    pub fn keep_ledger_in(&self, data: &Path) -> Result<()> {
        self.merge_into_ledger(store::read(data)?);
        // The file in `data` may lack entries that are in memory. With the digest 0, the next save writes all entries.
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

    /// Blocks until the file is durable.
    fn write_ledger(&self, file: &LedgerFile) -> Result<()> {
        // Two saves may run at once. Each reads the ledger under this lock, so an older ledger never replaces a newer
        // one.
        let _saving = self.saving.lock();
        let ledger = self.ledger();
        file.write(&ledger)?;
        self.ledger_file.lock().saved_digest = ledger.digest(file.part);
        Ok(())
    }
}
