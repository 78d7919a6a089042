//! The errors and warnings of mounting and unmounting.

pub(super) const DEVICE: &str = "/dev/fuse";
pub(super) const FUSERMOUNT: &str = "fusermount3";

/// The message does not contain the mount point; callers add it.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    #[error("{why}; use an existing directory, or create it (mkdir -p {path})")]
    NoDirectory { path: String, why: String },
    #[error("keelfs is already mounted there; unmount it first (keelfs umount {path})")]
    Mounted { path: String },
    #[error(
        "a file system of type {fs_type} is mounted there and does not respond ({why}); unmount it, or use another directory"
    )]
    ForeignBroken { fs_type: String, why: String },
    #[error(
        "{DEVICE} is missing; load the kernel module (modprobe fuse), or start the container with --device {DEVICE} \
         --cap-add SYS_ADMIN"
    )]
    NoDevice,
    #[error("cannot open {DEVICE}: {why}; run as root, or change its permissions")]
    DeviceDenied { why: String },
    #[error("{FUSERMOUNT} is missing, which users other than root need; install the package fuse3, or run as root")]
    NoFusermount,
    #[error("{FUSERMOUNT} failed: {why}")]
    Fusermount { why: String },
    #[error("{why}")]
    Refused { why: String },
    #[error("cannot start the FUSE session: {why}")]
    Session { why: String },
}

pub fn refused(why: &dyn std::fmt::Display) -> MountError {
    MountError::Refused { why: why.to_string() }
}

pub fn warn_without_effect(option: &str, why: &str) {
    tracing::warn!("mount option '{option}' has no effect: {why}");
}
