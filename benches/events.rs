//! The time from the start of a write to its event, as docs/performance.md gives it.
//!
//! `KEELFS_NODES=… cargo bench --bench events` needs a cluster without keys, and uses its file `/bench-events`.

use futures_util::future::try_join_all;
use keelfs::client::{Client, Error, WatchOptions, Watcher};
use std::time::{Duration, Instant};

const PATH: &str = "/bench-events";
const WRITES: usize = 200;
const PAUSE: Duration = Duration::from_millis(20);

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let nodes = std::env::var("KEELFS_NODES")?;
    let clients = try_join_all(nodes.split(',').map(Client::connect)).await?;
    for count in [1, 1000] {
        // The first watcher has another node than the writer.
        let watch = clients.iter().cycle().skip(1).take(count).map(|client| client.watch(PATH, WatchOptions::new()));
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
            clients[0].write(PATH, [b'x'; 256]).await?;
            for _ in 0..count {
                delays.extend(arrivals.recv().await.map(|arrival| arrival - start));
            }
        }
        delays.sort();
        let [median, slow] = [50, 99].map(|percent| delays[delays.len() * percent / 100]);
        println!("{count} watchers: median {median:.1?}, 99th percentile {slow:.1?}");
    }
    Ok(clients[0].remove_file(PATH).await?)
}

async fn follow(mut watcher: Watcher, arrived: impl Fn()) -> Result<(), Error> {
    loop {
        watcher.next().await?;
        arrived();
    }
}
