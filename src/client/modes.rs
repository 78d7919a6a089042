//! The modes of new files. As with open(2), the umask removes permissions, unless the directory has a default access
//! list, which then applies instead.

use super::calls::Client;
use keelfs_fs::{AclKind, Ino};
use keelfs_proxy::Failure;
use rustix::fs::Mode;

/// The mode that a write gives to a file that it creates.
#[derive(Clone, Copy, Debug)]
pub enum NewMode {
    /// The umask does not apply, as with `install -m`.
    Exact(u32),
    Masked(u32),
}

impl NewMode {
    /// As for a shell's `>`.
    pub const DEFAULT: NewMode = NewMode::Masked(0o666);

    /// As for cp(1).
    pub fn of_copy(source_mode: u32) -> NewMode {
        NewMode::Masked(source_mode & 0o777)
    }
}

impl Client {
    /// The commands that write a whole file apply no umask.
    pub(super) async fn mode_in(&self, directory: Ino, mode: NewMode) -> Result<u32, Failure> {
        let is_acl_relevant = self.apply_umask(mode, true) != self.apply_umask(mode, false);
        let has_default_acl = is_acl_relevant && self.has_default_acl(directory).await?;
        Ok(self.apply_umask(mode, has_default_acl))
    }

    pub(super) fn apply_umask(&self, mode: NewMode, has_default_acl: bool) -> u32 {
        match mode {
            NewMode::Masked(mode) if !has_default_acl => mode & !self.umask,
            NewMode::Masked(mode) | NewMode::Exact(mode) => mode,
        }
    }

    pub(super) async fn has_default_acl(&self, directory: Ino) -> Result<bool, Failure> {
        match self.xattr(directory, AclKind::Default.name().into()).await {
            // After a refusal, as for a removed directory, the write fails too, and has the better message.
            Err(Failure::Refused(_)) => Ok(false),
            acl => Ok(acl?.is_some()),
        }
    }
}

pub(super) fn own_umask() -> u32 {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    let from_proc = keelfs_base::proc::field(&status, "Umask:").and_then(|digits| u32::from_str_radix(digits, 8).ok());
    from_proc.unwrap_or_else(|| {
        // umask(2) reads the mask only by setting another one for a moment, which affects the files that other threads
        // create then. So that mask is a strict one, and two such calls must not overlap.
        static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _turn = TURN.lock();
        let mask = rustix::process::umask(Mode::from_raw_mode(0o077));
        rustix::process::umask(mask);
        mask.as_raw_mode()
    })
}
