//! Reads what `fusermount3` returns: the descriptor of the device, in a control message that accompanies one byte
//! without meaning, or an error message.

use super::error::MountError;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};
use std::io::{Error, ErrorKind, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

/// `None`: `fusermount3` has ended without sending a descriptor.
pub(super) fn receive_device(socket: &UnixStream) -> rustix::io::Result<Option<OwnedFd>> {
    let mut byte = [0u8];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = RecvFlags::CMSG_CLOEXEC;
    rustix::io::retry_on_intr(|| rustix::net::recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, flags))?;
    let devices = control.drain().filter_map(|message| match message {
        RecvAncillaryMessage::ScmRights(files) => Some(files),
        _ => None,
    });
    Ok(devices.flatten().next())
}

pub(super) fn message(stderr: &[u8]) -> String {
    String::from_utf8_lossy(stderr).trim().trim_start_matches("fusermount3: ").to_owned()
}

pub(super) fn no_fusermount(error: &Error) -> MountError {
    match error.kind() {
        ErrorKind::NotFound => MountError::NoFusermount,
        _ => MountError::Fusermount { why: error.to_string() },
    }
}
