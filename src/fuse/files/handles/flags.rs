//! Facts about an inode that one request of the kernel reveals, and a later request needs. The mount keeps them while
//! the kernel [refers to the inode](super):
//!
//! * The file *runs* as a program. A compare-and-swap must then fail with `ETXTBSY`.
//! * The file was *written*. Its close is then reported to the cluster, as an event for programs that watch the tree.
//! * The file is *nameless*: it was created by `O_TMPFILE`, and not linked yet. Its first link needs a special command.
//! * A thread has just set the file's *privileges*, its mode or capabilities. overlayfs does so when it copies a file
//!   into a nameless one, and its next change of attributes [must not drop them](crate::operations::privileges).

use super::records::{Handles, PrivilegeSetter};
use crate::abi::translate::OPENS_TO_EXECUTE;
use keelfs_fs::Ino;

impl Handles {
    /// Whether a process runs the file as its program.
    pub fn is_running(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.runs > 0)
    }

    /// The kernel has opened the file with these flags. Count the open as a run if the flags say that it is for `exec`.
    pub fn begin_run(&self, ino: Ino, flags: i32) {
        if flags & OPENS_TO_EXECUTE != 0 {
            self.change(ino, |refs| refs.runs = refs.runs.saturating_add(1));
        }
    }

    /// Undo [`Handles::begin_run`], when the kernel releases a handle that it had opened with these flags.
    pub fn end_run(&self, ino: Ino, flags: i32) {
        if flags & OPENS_TO_EXECUTE != 0 {
            self.change(ino, |refs| refs.runs = refs.runs.saturating_sub(1));
        }
    }

    /// Record a change of the file, if it is open.
    pub fn note_written(&self, ino: Ino) {
        if let Some(refs) = self.references.lock().get_mut(&ino) {
            // A file that nobody has open gets no record, because no close would report the change.
            refs.is_written = refs.opens > 0;
        }
    }

    /// Whether [`Handles::note_written`] has recorded a change. This clears the record.
    pub fn take_written(&self, ino: Ino) -> bool {
        let mut all = self.references.lock();
        let Some(refs) = all.get_mut(&ino) else { return false };
        std::mem::take(&mut refs.is_written)
    }

    pub fn is_nameless(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_nameless)
    }

    /// A file that was created without a name has got one. If overlayfs was copying a file into it, that copy is
    /// complete, so its [`PrivilegeSetter`] is removed too.
    pub fn set_named(&self, ino: Ino) {
        self.change(ino, |refs| refs.is_nameless = false);
        self.replace_privilege_setter(ino, None);
    }

    /// Record who has just set the privileges of this inode. Returns the previous record.
    pub fn replace_privilege_setter(&self, ino: Ino, setter: Option<PrivilegeSetter>) -> Option<PrivilegeSetter> {
        let mut all = self.references.lock();
        let refs = all.get_mut(&ino)?;
        std::mem::replace(&mut refs.privilege_setter, setter)
    }
}
