//! Messages to the service manager that started this process: the protocol of systemd's `Type=notify`, see
//! sd_notify(3).
//!
//! Without a service manager that wants them (`NOTIFY_SOCKET`), nothing is sent. A message that cannot be sent is
//! logged: the node works without it.
//!
//! The crate `sd-notify` 0.5 does not fit: it cannot reach an abstract socket, and sends without a time limit.

use rustix::time::{ClockId, clock_gettime};
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

const SOCKET: &str = "NOTIFY_SOCKET";
/// How long a service manager that reads nothing may delay the node.
const SEND_TIME: Duration = Duration::from_secs(1);

pub fn is_wanted() -> bool {
    std::env::var_os(SOCKET).is_some()
}

/// The empty status clears an earlier one.
pub fn ready() {
    send("READY=1\nSTATUS=");
}

/// Says that a reload has failed for this reason, and that the service can still be used.
pub fn ready_despite(why: &str) {
    send(&format!("READY=1\nSTATUS={}", why.replace('\n', " ")));
}

/// A reload begins. The time lets `Type=notify-reload` match this message to its request.
pub fn reloading() {
    let now = clock_gettime(ClockId::Monotonic);
    send(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.tv_sec * 1_000_000 + now.tv_nsec / 1000));
}

pub fn stopping() {
    send("STOPPING=1");
}

/// What the service does now, as `systemctl status` shows it.
pub fn status(text: &str) {
    send(&format!("STATUS={text}"));
}

fn send(message: &str) {
    let Some(socket) = std::env::var_os(SOCKET) else { return };
    let sent = address(&socket).and_then(|to| {
        let own = UnixDatagram::unbound()?;
        own.set_write_timeout(Some(SEND_TIME))?;
        own.send_to_addr(message.as_bytes(), &to)
    });
    if let Err(why) = sent {
        tracing::warn!("cannot notify the service manager at {}: {why}", socket.display());
    }
}

fn address(socket: &OsStr) -> io::Result<SocketAddr> {
    match socket.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(socket),
    }
}
