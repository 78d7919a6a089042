//! Checks that a TCP port is free, and reports the process that uses it.

use crate::error::{ExitError, ExitResult};
use keelfs_base::proc;
use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

/// How long to wait for a port that is in use by no visible process. A killed process keeps its ports until its last
/// thread has ended, which may have to wait for a disk. During this time, /proc does not show its sockets.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// `option` is the flag with which the user can choose other ports.
pub fn check_free(address: SocketAddr, option: &str) -> ExitResult {
    let until = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let process = match TcpListener::bind(address) {
            Ok(_) => return Ok(()),
            Err(why) if why.kind() == ErrorKind::AddrInUse => listening_process(address.port()),
            Err(why) => return Err(ExitError::failed(format!("cannot listen on {address}: {why}"))),
        };
        if process.is_some() || Instant::now() >= until {
            let by = process.map(|listener| format!(" by {listener}")).unwrap_or_default();
            let message = format!("{address} is taken{by}: stop that process, or choose other ports with {option}");
            return Err(ExitError::failed(message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Only root can see the processes of other users.
fn listening_process(port: u16) -> Option<String> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|table| fs::read_to_string(table).unwrap_or_default());
    let inode = tables.iter().find_map(|table| listening_inode(table, port))?;
    let wanted = format!("socket:[{inode}]");
    let pid = proc::processes().find(|pid| holds(*pid, &wanted))?;
    let name = fs::read(format!("/proc/{pid}/comm")).ok()?;
    Some(format!("{} (pid {pid})", String::from_utf8_lossy(&name).trim()))
}

fn holds(pid: u32, socket: &str) -> bool {
    let Ok(handles) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    handles.flatten().any(|handle| fs::read_link(handle.path()).is_ok_and(|target| target.as_os_str() == socket))
}

/// `table` has the format of proc_pid_net(5).
fn listening_inode(table: &str, port: u16) -> Option<u64> {
    const LISTENING: &str = "0A";
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let [_, local_address, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };
        let local_port = u16::from_str_radix(local_address.rsplit(':').next()?, 16).ok()?;
        if local_port == port && state == LISTENING { inode.parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_taken_port_is_reported_with_its_process() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let message = check_free(taken.local_addr().unwrap(), "--base-port").unwrap_err().message;
        assert!(message.contains(&format!("pid {}", std::process::id())), "{message}");
        assert!(message.contains("--base-port"), "{message}");
        check_free(([127, 0, 0, 1], 0).into(), "--base-port").unwrap();
    }
}
