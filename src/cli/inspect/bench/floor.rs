//! The *floor*: the least that a durable change costs if all nodes run on this machine.
//!
//! This measures a bare model of replication, without keelfs. A client sends 4 KiB to a leader over TCP. The leader
//! sends them to its followers, all write and sync them, and the leader responds when a majority has done so.

use super::operations::{FILE_BYTES, TimeLimit};
use rustix::event::{PollFd, PollFlags, poll};
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// The mean time of a change, with the files of all nodes in this directory.
pub fn measure(directory: &Path, nodes: usize, time: &TimeLimit) -> io::Result<Duration> {
    // Each node ends when a connection closes. So when the client finishes, or any thread fails, all threads end.
    std::thread::scope(|threads| {
        let mut followers = Vec::new();
        for _ in 1..nodes {
            let (to_follower, to_leader) = connect()?;
            let log = create_log(directory)?;
            threads.spawn(move || follow(to_leader, &log));
            followers.push(to_follower);
        }
        let (mut to_leader, to_client) = connect()?;
        let log = create_log(directory)?;
        threads.spawn(move || lead(to_client, followers, &log));

        let started = Instant::now();
        let changes = time.repeat(|_| {
            to_leader.write_all(&[1; FILE_BYTES])?;
            to_leader.read_exact(&mut [0])
        })?;
        Ok(started.elapsed() / changes as u32)
    })
}

fn connect() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let near = TcpStream::connect(listener.local_addr()?)?;
    let (far, from) = listener.accept()?;
    if from != near.local_addr()? {
        return Err(io::Error::other("another program has connected"));
    }
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

/// The block exists from the start, so that a sync writes no metadata.
fn create_log(directory: &Path) -> io::Result<File> {
    let file = tempfile::tempfile_in(directory)?;
    file.write_all_at(&[0; FILE_BYTES], 0)?;
    file.sync_all()?;
    Ok(file)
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
    let mut change = [0; FILE_BYTES];
    let mut unconfirmed = vec![0_usize; followers.len()];
    // These followers form a majority together with the leader.
    let followers_needed = followers.len().div_ceil(2);
    loop {
        client.read_exact(&mut change)?;
        for (mut follower, count) in followers.iter().zip(&mut unconfirmed) {
            follower.write_all(&change)?;
            *count += 1;
        }
        store(log, &change)?;
        while unconfirmed.iter().filter(|count| **count == 0).count() < followers_needed {
            receive_confirmations(&followers, &mut unconfirmed)?;
        }
        client.write_all(&[1])?;
    }
}

fn receive_confirmations(followers: &[TcpStream], unconfirmed: &mut [usize]) -> io::Result<()> {
    let mut polled: Vec<_> = followers.iter().map(|follower| PollFd::new(follower, PollFlags::IN)).collect();
    rustix::io::retry_on_intr(|| poll(&mut polled, None))?;
    for (number, mut follower) in followers.iter().enumerate() {
        if !polled[number].revents().is_empty() {
            follower.read_exact(&mut [0])?;
            unconfirmed[number] -= 1;
        }
    }
    Ok(())
}
