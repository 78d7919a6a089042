//! `keelfs backup --data`: the files of a stopped node, from its disk alone.
//!
//! This needs no majority, so it saves the files of a cluster that no longer runs. The disk may be damaged: the archive
//! then contains what is intact, and the subcommand fails after it has written the archive.

use crate::cli::files::stat::rfc3339;
use crate::cli::output::with_path;
use keelfs_backup::save::DAMAGED_SUFFIX;
use keelfs_backup::source::Source;
use keelfs_base::text::{plain, printable};
use keelfs_fs::{Ino, LogIndex};
use keelfs_log::DirectoryLock;
use keelfs_machine::backup::{BackupJob, Saved};
use keelfs_machine::console::warn;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use keelfs_node::{DataDirectory, witness};
use keelfs_proxy::ask;
use keelfs_raft::StoredTree;
use serde_json::{Value, json};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

pub struct Disk {
    directory: DataDirectory,
    tree: Arc<StoredTree>,
    /// Keeps the node from starting meanwhile.
    _lock: DirectoryLock,
}

impl Disk {
    pub fn open(data: &Path) -> ExitResult<Disk> {
        let shown = data.display();
        let refused = |exit, why: &str| ExitError::new(exit, format!("cannot back up from {shown}: {why}"));
        match data.read_dir() {
            Err(why) if why.kind() == ErrorKind::PermissionDenied => {
                return Err(refused(Exit::Failed, "permission denied; use sudo"));
            }
            Ok(_) if DataDirectory::exists(data) => {}
            _ => {
                let why = "it is no data directory of a node; name the one that contains identity.toml, such as var/lib/keelfs";
                return Err(refused(Exit::Failed, why));
            }
        }
        if witness::is_marked(data) {
            let why = "its node is a witness, which lacks the contents of most files; use the directory of a data node";
            return Err(refused(Exit::Failed, why));
        }

        let directory = DataDirectory::open(data)?;
        let _lock = DirectoryLock::acquire_shared(data).map_err(|why| {
            let ExitError { exit, message } = why.into();
            let advice = if exit == Exit::InUse { "; stop that node, or leave out --data" } else { "" };
            ExitError::new(exit, message + advice)
        })?;

        let tree = StoredTree::open(&directory.log()).map_err(|why| refused(Exit::Damaged, &plain(&why)))?;
        if tree.state.applied() == LogIndex(0) {
            return Err(match tree.damage.first() {
                Some(damage) => refused(Exit::Damaged, &format!("the names of the files are lost: {damage}")),
                None => refused(Exit::Failed, "its log is empty: the node has never received data, or the log is lost"),
            });
        }
        Ok(Disk { directory, tree: Arc::new(tree), _lock })
    }

    pub async fn save(&self, job: BackupJob<'_>) -> ExitResult<Saved> {
        let source_at = |root| Source::Disk { tree: self.tree.clone(), root };
        let (root, entry) = match job.snapshot {
            Some(name) => self.snapshot(&source_at(Ino::ROOT), name).await?,
            None => (Ino::ROOT, self.tree.state.applied()),
        };
        let source = source_at(root);
        let path = job.path.as_bytes().escape_ascii().to_string();
        let start = job.start(&source, self.directory.cluster, path, entry.0).await?;
        job.write(&source, start).await
    }

    /// The root directory and the log index of the snapshot with this name.
    async fn snapshot(&self, last_state: &Source, name: &str) -> ExitResult<(Ino, LogIndex)> {
        let what = format!("the snapshot '{}'", printable(name.as_bytes()));
        // Every snapshot has the root, so this lists them all.
        let all = last_state.ask(ask::snapshots(Ino::ROOT, Ino::ROOT)).await;
        let all = all.map_err(|failure| ExitError::call("read", &what, &failure))?;
        if let Some(snapshot) = all.iter().find(|snapshot| snapshot.name.as_bytes() == name.as_bytes()) {
            return Ok((snapshot.directory.ino, snapshot.index));
        }
        let names: Vec<_> = all.iter().map(|snapshot| printable(snapshot.name.as_bytes())).collect();
        let names = if names.is_empty() { "none".into() } else { names.join(", ") };
        Err(ExitError::new(
            Exit::NotFound,
            format!("cannot read {what}: there is none of this name; the node has {names}"),
        ))
    }

    /// The time of the last entry, by the wall clock of its leader.
    fn time(&self) -> String {
        rfc3339(self.tree.state.wall_time())
    }

    pub fn details(&self, saved: &Saved) -> Value {
        let files: Value = saved.omitted.damaged.iter().map(|path| with_path(path, json!({}))).collect();
        json!({
            "node": self.directory.node, "changed": self.time(), "torn": self.tree.is_torn, "damage": self.tree.damage,
            "damaged_files": files,
        })
    }

    /// Tells the user how recent the data is, and what is damaged. Fails if the archive lacks something.
    pub fn conclude(&self, saved: &Saved) -> ExitResult {
        let node = self.directory.node;
        let entry = self.tree.state.applied().0;
        warn(&format!(
            "the data of node {node} ends at entry {entry}, from {}; other nodes may have later changes",
            self.time()
        ));
        // A crash during a write and a disk that has lost the end of the log look the same, so this is only a warning.
        if self.tree.is_torn {
            warn(
                "its log ends in an incomplete write. After a crash, that loses nothing. If the node was stopped in \
                 order, or has worked after that time, the disk has lost the later changes",
            );
        }
        for damage in &self.tree.damage {
            warn(damage);
        }
        for path in &saved.omitted.damaged {
            warn(&format!("damaged: {path}"));
        }

        let mut lacks = Vec::new();
        let files = saved.omitted.damaged.len();
        if files > 0 {
            lacks.push(format!(
                "lacks damaged files ({files}); any intact parts of them are in it as NAME{DAMAGED_SUFFIX}"
            ));
        }
        // No entry after the first unreadable one was applied.
        if !self.tree.damage.is_empty() {
            lacks.push(format!("may lack changes that the node had after entry {entry}"));
        }
        if lacks.is_empty() {
            return Ok(());
        }
        Err(ExitError::new(Exit::Damaged, format!("the archive can be restored, but it {}", lacks.join(". It also "))))
    }
}
