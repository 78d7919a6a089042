//! The figures of snapshots in docs/scale.md.
//!
//! `cargo bench --profile dist --bench snapshots` needs root and about 8 GiB of disk. It starts three nodes in a
//! temporary directory, on ports from 7901 and 8901 on, and fills them with a million files.

mod common;

use anyhow::Result;
use common::{Cluster, time};
use keelfs_client::{Client, RestoreOptions, WriteOptions};
use std::time::Duration;
use tokio::io::AsyncReadExt;

/// So many directories, each with so many files.
const SIDE: u32 = 1000;
const SNAPSHOTS: usize = 24;
const CHANGES: usize = 200;

fn any_file() -> String {
    format!("/{}/{}", fastrand::u32(1..=SIDE), fastrand::u32(1..=SIDE))
}

fn report(what: &str, mut times: Vec<Duration>) {
    times.sort();
    println!("{what}: median {:.2?}, longest {:.2?}", times[times.len() / 2], times[times.len() - 1]);
}

async fn repeat(what: &str, count: usize, once: impl AsyncFn() -> Result<Duration>) -> Result<()> {
    let mut times = Vec::new();
    for _ in 0..count {
        times.push(once().await?);
    }
    report(what, times);
    Ok(())
}

async fn change(client: &Client) -> Result<()> {
    for _ in 0..CHANGES {
        client.write(any_file(), "changed").await?;
    }
    Ok(())
}

async fn live_tree(client: &Client) -> Result<()> {
    repeat("write", 2000, async || time(client.write(any_file(), "changed")).await).await?;
    repeat("read", 5000, async || time(client.read(any_file())).await).await
}

/// After so much data, each node writes a Raft snapshot, and has little to replay.
async fn restart(cluster: &Cluster, client: &Client, path: &str, bytes: u64) -> Result<()> {
    client.write_from(path, tokio::io::repeat(1).take(bytes), WriteOptions::new()).await?;
    tokio::time::sleep(Duration::from_secs(40)).await;
    let restart = "$keelfs cluster restart 3; $keelfs stat / --node 127.0.0.1:7903";
    repeat("restart", 3, async || time(async { cluster.shell(restart) }).await).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let cluster = Cluster(tempfile::tempdir()?);
    cluster.shell(&format!(
        "$keelfs cluster start --nodes 3 --base-port 7900 --cs733-base-port 8900 -o snapshots=root
         mkdir files; for n in $(seq {SIDE}); do echo $n >files/$n; done; tar -cf files.tar -C files .
         seq {SIDE} | xargs -P 2 -I N $keelfs restore files.tar /N"
    ))?;
    let client = &Client::connect("127.0.0.1:7901").await?;
    println!("--- without snapshots");
    restart(&cluster, client, "/large", 1 << 30).await?;
    live_tree(client).await?;

    let (mut commands, mut writes) = (Vec::new(), Vec::new());
    for name in (0..SNAPSHOTS).map(|number| number.to_string()) {
        let (created, written) = tokio::join!(time(client.create_snapshot(&name)), time(client.write(any_file(), "")));
        commands.push(created?);
        writes.push(written?);
        change(client).await?;
    }
    println!("--- with {SNAPSHOTS} snapshots");
    report("create", std::mem::take(&mut commands));
    let last = client.snapshot(&(SNAPSHOTS - 1).to_string()).await?;
    repeat("diff", 5, async || time(last.diff(None)).await).await?;
    println!("charge: {} MiB", client.snapshot_usage().await?.iter().map(|it| it.memory_bytes).sum::<u64>() >> 20);
    restart(&cluster, client, "/filler", 140 << 20).await?;
    // Without `force`, most of the time would be the wait for the mounts' lists of open files.
    let replace = RestoreOptions::new().replace(true).force(true);
    repeat("restore of 1 GiB", 5, async || time(last.restore("/large", replace.clone())).await).await?;
    let (mut in_mount, mount) = ([Vec::new(), Vec::new()], cluster.0.path().join("mnt"));
    for turn in 0..6000 {
        // From a working directory, both paths have two steps.
        std::env::set_current_dir(mount.join([".", ".snapshots/0"][turn % 2]))?;
        in_mount[turn % 2].push(time(async { std::fs::read(&any_file()[1..]) }).await?);
    }
    std::env::set_current_dir("/")?;
    ["read in a mount", "the same in a snapshot"]
        .into_iter()
        .zip(in_mount)
        .for_each(|(what, times)| report(what, times));
    live_tree(client).await?;

    for name in (0..SNAPSHOTS).map(|number| number.to_string()) {
        let (deleted, written) = tokio::join!(time(client.delete_snapshot(&name)), time(client.write(any_file(), "")));
        commands.push(deleted?);
        writes.push(written?);
    }
    report("delete", commands);
    report("write beside a create or a delete", writes);
    println!("--- without snapshots again");
    live_tree(client).await
}
