//! The time of each call of the library, at a usual size and at ten times that. A call whose time grows faster than its
//! input stands out.
//!
//! `scripts/measure library` runs it. It starts five nodes in a temporary directory, on ports from 7901 and 8901 on.

mod common;

use anyhow::Result;
use common::{Cluster, time};
use futures_util::{StreamExt, TryStreamExt, stream};
use keelfs_client::{Client, LockOptions, RestoreOptions, Transaction, WatchOptions, WriteOptions};
use std::time::Duration;

/// The usual size: so many files in a directory, and so many KiB in a large file.
const USUAL: usize = 2000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let cluster = Cluster(tempfile::tempdir()?);
    cluster.shell("$keelfs cluster start --no-mount --base-port 7900 --cs733-base-port 8900")?;
    let client = Client::connect("127.0.0.1:7901").await?;
    let usual = measure(&client, USUAL).await?;
    let tenfold = measure(&client, 10 * USUAL).await?;
    println!("{:<32} {:>10} {:>10}", "call", "usual", "ten times");
    for ((call, usual), (_, tenfold)) in usual.iter().zip(&tenfold) {
        println!("{call:<32} {usual:>10.1?} {tenfold:>10.1?}");
    }
    Ok(())
}

async fn measure(client: &Client, size: usize) -> Result<Vec<(&'static str, Duration)>> {
    let files: Vec<String> = (0..size).map(|number| format!("/many/{number}")).collect();
    client.create_dir("/many").await?;
    let writes = stream::iter(&files).map(|file| client.write(file, file)).buffer_unordered(256);
    writes.try_collect::<Vec<_>>().await?;

    let large = vec![1; size << 10];
    let some = &files[..size / 400];
    let transaction = some.iter().fold(Transaction::new(), |steps, file| steps.write(file, "changed"));
    let deep = "/d".repeat(size / 400);
    let hour = Duration::from_secs(3600);
    let list_by_events = async {
        let mut watcher = client.watch("/many", WatchOptions::new().initial()).await?;
        let mut count = 0;
        while count < size {
            count += watcher.next().await?.len();
        }
        anyhow::Ok(())
    };
    let mut times = vec![
        ("write, small", time(client.write("/many/0", "small")).await?),
        ("read, small", time(client.read("/many/0")).await?),
        ("compare_and_swap", time(client.compare_and_swap("/many/new", 0, "small")).await?),
        ("write, large", time(client.write("/large", &large)).await?),
        ("write_from", time(client.write_from("/large", &large[..], WriteOptions::new())).await?),
        ("read, large", time(client.read("/large")).await?),
        ("open, copy_to", time(async { client.open("/large").await?.copy_to(&mut tokio::io::sink()).await }).await?),
        ("copy", time(client.copy("/large", "/copy", WriteOptions::new())).await?),
        ("metadata", time(client.metadata("/many/0")).await?),
        ("read_dir", time(client.read_dir("/many")).await?),
        ("create_dir_all", time(client.create_dir_all(&deep)).await?),
        ("remove_dir", time(client.remove_dir(&deep)).await?),
        ("rename", time(client.rename("/many/new", "/many/renamed")).await?),
        ("symlink", time(client.symlink("0", "/many/link")).await?),
        ("read_link", time(client.read_link("/many/link")).await?),
        ("set_ttl", time(client.set_ttl("/many/renamed", Some(hour))).await?),
        ("ttl", time(client.ttl("/many/renamed")).await?),
        ("remove_file", time(client.remove_file("/many/renamed")).await?),
        ("lock", time(async { client.lock("/lock", LockOptions::new()).await }).await?),
        ("watch, initial", time(list_by_events).await?),
        ("read_together", time(client.read_together(some)).await?),
        ("create_snapshot", time(client.create_snapshot("before")).await?),
        ("commit", time(client.commit(&transaction)).await?),
        ("snapshots", time(client.snapshots()).await?),
        ("snapshot_usage", time(client.snapshot_usage()).await?),
        ("history", time(client.history("/many/0")).await?),
        ("set_schedule", time(client.set_schedule("hourly", hour, 1)).await?),
        ("remove_schedule", time(client.remove_schedule("hourly")).await?),
    ];
    let snapshot = client.snapshot("before").await?;
    let replace = RestoreOptions::new().replace(true).force(true);
    times.extend([
        ("Snapshot::read_dir", time(snapshot.read_dir("/many")).await?),
        ("Snapshot::diff", time(snapshot.diff(None)).await?),
        ("Snapshot::restore, replace", time(snapshot.restore("/many", replace)).await?),
        ("delete_snapshot", time(client.delete_snapshot("before")).await?),
        ("remove_all", time(client.remove_all("/many")).await?),
    ]);
    client.remove_all("/d").await?;
    Ok(times)
}
