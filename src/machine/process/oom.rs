//! Protects the process of a mount from the OOM killer, because all programs that use the mount would fail with it. The
//! protection is safe, because the mount option `memory=` bounds the size of the process.

use rustix::fs::{Mode, OFlags, open};
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

const ADJUSTMENT: &str = "/proc/self/oom_score_adj";
/// The same adjustment that the system's D-Bus has. -1000 would forbid the kill altogether, and a cgroup that contains
/// only the mount would then hang at its memory limit.
const PROTECTED: i32 = -900;
/// The default adjustment. Without CAP_SYS_RESOURCE, a process can at most return to it from a higher, inherited one.
const NEUTRAL: i32 = 0;

pub fn protect() {
    let inherited = fs::read_to_string(ADJUSTMENT).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(NEUTRAL);
    // The first step has an effect even if the kernel refuses the second.
    for adjustment in [NEUTRAL, PROTECTED] {
        if adjustment < inherited {
            // Ordinary users and most containers get a refusal, and can do nothing about it.
            let _ = fs::write(ADJUSTMENT, adjustment.to_string());
        }
    }
}

/// Keep a child from inheriting the protection.
pub fn unprotect(command: &mut Command) {
    let reset = || {
        let _ = open(ADJUSTMENT, OFlags::WRONLY, Mode::empty()).and_then(|file| rustix::io::write(file, b"0"));
        Ok(())
    };
    // SAFETY: the closure only makes system calls. rustix keeps a short path on the stack.
    unsafe { command.pre_exec(reset) };
}
