//! The long cable to the far node. Unlike netem, it needs no module that small kernels lack.
//!
//! The far node gets a bridge of its own. Each of the two bridges has a TAP device, and threads of the harness carry
//! the frames between these devices. So no address changes, and the packet filters of the nemeses work as before.

use super::ROUND_TRIP;
use crate::common::random::{Choose, Rng};
use crate::host::{self, BRIDGE};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Instant;

const FAR_BRIDGE: &str = "far-bridge";
/// Enough for the MTU of 1500 bytes. The devices offer no offloads, so the kernel splits larger packets.
const FRAME_BYTES_MAX: usize = 2048;

/// Lasts until the harness ends.
pub struct Link {
    pub place: u64,
    pub loss_percent: u8,
    counters: Arc<Counters>,
}

#[derive(Default)]
struct Counters {
    delayed: AtomicU64,
    lost: AtomicU64,
}

/// Numbers of frames, in both directions together.
pub struct Traffic {
    pub delayed: u64,
    pub lost: u64,
}

struct Frame {
    due: Instant,
    bytes: Vec<u8>,
}

impl Link {
    /// Move the node at this place away. This process must be in the central namespace.
    pub fn build(place: u64, loss_percent: u8) -> Link {
        host::run(&["ip", "link", "add", FAR_BRIDGE, "up", "type", "bridge"]);
        host::run(&["ip", "link", "set", &host::port(place), "master", FAR_BRIDGE]);
        let near = plug("near-end", BRIDGE);
        let far = plug("far-end", FAR_BRIDGE);
        let link = Link { place, loss_percent, counters: Arc::default() };
        link.carry(near.clone(), far.clone());
        link.carry(far, near);
        link
    }

    /// The traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        let delayed = self.counters.delayed.swap(0, Ordering::Relaxed);
        let lost = self.counters.lost.swap(0, Ordering::Relaxed);
        Traffic { delayed, lost }
    }

    /// Start the threads of one direction. All frames have the same delay, so a queue keeps them in the order of their
    /// times.
    fn carry(&self, from: Arc<File>, to: Arc<File>) {
        let (queue, queued) = mpsc::channel();
        let counters = self.counters.clone();
        let loss_percent = self.loss_percent;
        thread::spawn(move || receive(&from, &queue, loss_percent, &counters));
        thread::spawn(move || deliver(&queued, &to));
    }
}

fn receive(mut device: &File, queue: &mpsc::Sender<Frame>, loss_percent: u8, counters: &Counters) {
    let mut rng = Rng::new();
    let mut buffer = [0; FRAME_BYTES_MAX];
    loop {
        let length = device.read(&mut buffer).expect("a frame");
        if rng.percent(loss_percent) {
            counters.lost.fetch_add(1, Ordering::Relaxed);
            continue;
        }
        counters.delayed.fetch_add(1, Ordering::Relaxed);
        let frame = Frame { due: Instant::now() + ROUND_TRIP / 2, bytes: buffer[..length].to_vec() };
        queue.send(frame).expect("a thread that delivers");
    }
}

fn deliver(queued: &mpsc::Receiver<Frame>, mut device: &File) {
    for frame in queued {
        thread::sleep(frame.due.saturating_duration_since(Instant::now()));
        device.write_all(&frame.bytes).expect("a device that takes frames");
    }
}

/// Create a TAP device as a port of this bridge.
fn plug(name: &str, bridge: &str) -> Arc<File> {
    let device = create_tap(name).unwrap_or_else(|e| panic!("cannot create a TAP device with /dev/net/tun: {e}"));
    host::run(&["ip", "link", "set", name, "master", bridge, "up"]);
    Arc::new(device)
}

fn create_tap(name: &str) -> io::Result<File> {
    let device = OpenOptions::new().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: zeros are a valid struct ifreq.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (slot, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *slot = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TAP | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the descriptor is open, and the pointer is to a valid struct ifreq.
    let result = unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &mut request) };
    if result == 0 { Ok(device) } else { Err(io::Error::last_os_error()) }
}
