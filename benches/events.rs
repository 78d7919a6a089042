//! The time from the start of a write to its event.
//!
//! `KEELFS_NODES=… cargo bench --profile dist --bench events` needs a cluster without keys, and uses its file
//! `/bench-events`.
//! Raise `ulimit -n` to 10,000 first.

use futures_util::future::try_join_all;
use keelfs_client::{Client, Error, WatchOptions, Watcher};
use std::time::{Duration, Instant};

const PATH: &str = "/bench-events";
const WRITES: usize = 200;
const PAUSE: Duration = Duration::from_millis(20);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let nodes = std::env::var("KEELFS_NODES")?;
    let writer = Client::connect(&nodes).await?;
    for (count, connections) in [(1, 1), (1000, 1000), (1000, 5)] {
        let mut clients = Vec::new();
        // The first watcher has another node than the writer.
        for node in nodes.split(',').cycle().skip(1).take(connections) {
            clients.push(Client::connect(node).await?);
        }
        let watch = clients.iter().cycle().take(count).map(|client| client.watch(PATH, WatchOptions::new()));
        let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
        let mut tasks = tokio::task::JoinSet::new();
        for watcher in try_join_all(watch).await? {
            let arrived = arrived.clone();
            tasks.spawn(follow(watcher, move || _ = arrived.send(Instant::now())));
        }
        let mut delays = Vec::new();
        for _ in 0..WRITES {
            tokio::time::sleep(PAUSE).await;
            let start = Instant::now();
            writer.write(PATH, [b'x'; 256]).await?;
            for _ in 0..count {
                delays.extend(arrivals.recv().await.map(|arrival| arrival - start));
            }
        }
        delays.sort();
        let [median, slow] = [50, 99].map(|percent| delays[delays.len() * percent / 100]);
        println!("{count} watchers of {connections} clients: median {median:.1?}, 99th percentile {slow:.1?}");
    }
    Ok(writer.remove_file(PATH).await?)
}

async fn follow(mut watcher: Watcher, arrived: impl Fn()) -> Result<(), Error> {
    loop {
        watcher.next().await?;
        arrived();
    }
}
