//! The floor: the least that a durable change costs if all nodes run on this machine.
//!
//! A client sends 4 KiB to a leader over TCP. The leader sends them to its followers, all write and sync them, and the
//! leader responds when a majority has. Each is one thread that does nothing else.

use super::operations::{FILE_BYTES, Time};
use rustix::event::{PollFd, PollFlags, poll};
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The mean time of a change, with the files of all nodes in this directory.
pub fn measure(directory: &Path, nodes: usize, time: &Time) -> io::Result<Duration> {
    // If one thread fails, its connections close, and all others end.
    std::thread::scope(|threads| {
        let mut followers = Vec::new();
        for _ in 1..nodes {
            let ((near, far), log) = (connect()?, log(directory)?);
            threads.spawn(move || follow(far, &log));
            followers.push(near);
        }
        let ((mut client, far), log) = (connect()?, log(directory)?);
        threads.spawn(move || lead(far, followers, &log));
        let started = Instant::now();
        let changes = time.repeat(|_| {
            client.write_all(&[1; FILE_BYTES])?;
            client.read_exact(&mut [0])
        })?;
        Ok(started.elapsed() / changes as u32)
    })
}

fn connect() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let (near, (far, from)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
    if from != near.local_addr()? {
        return Err(io::Error::other("another program has connected"));
    }
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

/// A file whose block exists, so that a sync writes no metadata.
fn log(directory: &Path) -> io::Result<File> {
    let file = tempfile::tempfile_in(directory)?;
    file.write_all_at(&[0; FILE_BYTES], 0)?;
    file.sync_all().map(|()| file)
}

fn store(log: &File, change: &[u8]) -> io::Result<()> {
    log.write_all_at(change, 0)?;
    log.sync_data()
}

fn follow(mut leader: TcpStream, log: &File) -> io::Result<()> {
    let mut change = [0; FILE_BYTES];
    loop {
        leader.read_exact(&mut change)?;
        store(log, &change)?;
        leader.write_all(&[1])?;
    }
}

fn lead(mut client: TcpStream, followers: Vec<TcpStream>, log: &File) -> io::Result<()> {
    let (mut change, mut unconfirmed) = ([0; FILE_BYTES], vec![0_usize; followers.len()]);
    loop {
        client.read_exact(&mut change)?;
        for (mut follower, unconfirmed) in followers.iter().zip(&mut unconfirmed) {
            follower.write_all(&change)?;
            *unconfirmed += 1;
        }
        store(log, &change)?;
        while unconfirmed.iter().filter(|count| **count == 0).count() < followers.len().div_ceil(2) {
            let mut ready: Vec<_> = followers.iter().map(|follower| PollFd::new(follower, PollFlags::IN)).collect();
            rustix::io::retry_on_intr(|| poll(&mut ready, None))?;
            for (number, mut follower) in
                followers.iter().enumerate().filter(|(at, _)| !ready[*at].revents().is_empty())
            {
                follower.read_exact(&mut [0])?;
                unconfirmed[number] -= 1;
            }
        }
        client.write_all(&[1])?;
    }
}
