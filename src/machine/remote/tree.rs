//! Access to the files of a cluster through a [`Remote`], and the sessions that this needs.

use super::connection::{LEADER_TIMEOUT, Remote};
use crate::error::{ExitError, ExitResult};
use keelfs_client::TreePath;
use keelfs_fs::{SessionEntry, SessionId};
use keelfs_net::Keys;
use keelfs_proxy::{Failure, Proxy, ask};
use std::time::Instant;

const SESSIONS_PER_REQUEST: u32 = 1000;

impl Remote {
    /// The path from the root of the whole tree, as a backup records it. A client with a scoped certificate sees the
    /// certificate's directory as `/`.
    pub fn whole_path(&self, path: &TreePath) -> String {
        let scope = self.keys.as_ref().and_then(Keys::limit);
        let directory = scope.as_ref().map(|scope| &scope.path[..]).filter(|directory| *directory != b"/");
        let whole = match directory {
            None => path.as_bytes().to_vec(),
            Some(directory) if path.is_root() => directory.to_vec(),
            Some(directory) => [directory, path.as_bytes()].concat(),
        };
        whole.escape_ascii().to_string()
    }

    pub fn proxy(&self, purpose: &str) -> Proxy {
        keelfs_client::Client::with_session(self.client(), purpose, self.timeout).proxy
    }

    /// The client opens a session when it first needs one, and the caller must then close the client, as
    /// [`Remote::with_tree`] does. Reading metadata needs no session.
    pub async fn tree(&self) -> ExitResult<keelfs_client::Client> {
        self.check_access().await?;
        Ok(keelfs_client::Client::with_session(self.client(), &purpose(), self.timeout))
    }

    pub async fn with_tree<T>(&self, work: impl AsyncFnOnce(&keelfs_client::Client) -> ExitResult<T>) -> ExitResult<T> {
        let tree = self.tree().await?;
        let mut result = work(&tree).await;
        if let Err(ExitError { message, .. }) = &mut result
            && tree.proxy.has_met_full_disks()
            && let Some(advice) = tree.space_in_snapshots().await
        {
            *message += &format!("; {advice}");
        }
        tree.close().await;
        result
    }

    /// Like [`Remote::with_tree`], for a subcommand that runs for long. The user may have named only one node, which
    /// may fail at any moment, so the client first learns the addresses of all members.
    pub async fn with_all_nodes<T>(
        &self,
        work: impl AsyncFnOnce(&keelfs_client::Client) -> ExitResult<T>,
    ) -> ExitResult<T> {
        self.check_access().await?;
        // If this fails, the client keeps its addresses.
        self.client().learn_members(self.deadline().min(Instant::now() + LEADER_TIMEOUT)).await;
        self.with_tree(work).await
    }
}

/// The label of this process's session, which `keelfs sessions` shows: the subcommand, and the program that `lock`
/// runs. Other arguments may be secret.
fn purpose() -> String {
    let mut words = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    let subcommand = words.find(|word| !word.starts_with('-')).unwrap_or_default();
    match words.skip_while(|word| word != "--").nth(1) {
        Some(program) if subcommand == "lock" => format!("keelfs lock -- {program}"),
        _ => format!("keelfs {subcommand}"),
    }
}

/// All sessions, the oldest first.
pub async fn all_sessions(tree: &keelfs_client::Client) -> Result<Vec<SessionEntry>, Failure> {
    let mut all: Vec<SessionEntry> = Vec::new();
    loop {
        // The ids of sessions begin above 0.
        let after = all.last().map_or(SessionId(0), |last| last.session);
        let sessions = tree.ask(ask::sessions(after, SESSIONS_PER_REQUEST)).await?;
        if sessions.is_empty() {
            return Ok(all);
        }
        all.extend(sessions);
    }
}
