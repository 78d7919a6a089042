//! Facts about an inode that one request of the kernel reveals, and a later request needs. The mount keeps them while
//! the kernel [refers to the inode](super).

use super::records::{Handles, PrivilegeSetter};
use crate::abi::translate::OPENS_TO_EXECUTE;
use keelfs_fs::Ino;

impl Handles {
    /// Whether a process runs the file as its program. A compare-and-swap must then fail with `ETXTBSY`.
    pub fn is_running(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.runs > 0)
    }

    pub fn begin_run(&self, ino: Ino, flags: i32) {
        if flags & OPENS_TO_EXECUTE != 0 {
            self.change(ino, |refs| refs.runs = refs.runs.saturating_add(1));
        }
    }

    pub fn end_run(&self, ino: Ino, flags: i32) {
        if flags & OPENS_TO_EXECUTE != 0 {
            self.change(ino, |refs| refs.runs = refs.runs.saturating_sub(1));
        }
    }

    pub fn note_written(&self, ino: Ino) {
        if let Some(refs) = self.references.lock().get_mut(&ino) {
            // No close would report the change of a file that nobody has open.
            refs.is_written = refs.opens > 0;
        }
    }

    pub fn take_written(&self, ino: Ino) -> bool {
        let mut all = self.references.lock();
        let Some(refs) = all.get_mut(&ino) else { return false };
        std::mem::take(&mut refs.is_written)
    }

    pub fn is_nameless(&self, ino: Ino) -> bool {
        self.references.lock().get(&ino).is_some_and(|refs| refs.is_nameless)
    }

    /// If overlayfs was copying into the nameless file, that copy is complete, so its [`PrivilegeSetter`] is removed
    /// too.
    pub fn set_named(&self, ino: Ino) {
        self.change(ino, |refs| refs.is_nameless = false);
        self.replace_privilege_setter(ino, None);
    }

    pub fn replace_privilege_setter(&self, ino: Ino, setter: Option<PrivilegeSetter>) -> Option<PrivilegeSetter> {
        let mut all = self.references.lock();
        let refs = all.get_mut(&ino)?;
        std::mem::replace(&mut refs.privilege_setter, setter)
    }
}
