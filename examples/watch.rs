//! Prints what is below a directory, and then follows the changes that any machine makes there. End it with Ctrl-C.
//!
//! ```sh
//! KEELFS_NODES=127.0.0.1:7701 cargo run --example watch -- /inbox
//! ```

use anyhow::{Context, Result};
use keelfs_client::{Client, Event, EventKind, WatchOptions};

#[tokio::main]
pub async fn main() -> Result<()> {
    let directory = std::env::args().nth(1).context("usage: watch DIRECTORY")?;
    let client = Client::from_env().await?;
    // Listing the directory first would miss the changes between the listing and the start of the watcher.
    let mut watcher = client.watch(directory, WatchOptions::new().initial()).await?;
    loop {
        for event in watcher.next().await? {
            print_event(&event);
        }
    }
}

fn print_event(event: &Event) {
    let path = event.path.display();
    match &event.kind {
        EventKind::Create => println!("{path} exists"),
        // A large file causes many `Write` events. `Close` says that its writer has finished.
        EventKind::Close => println!("{path} was written, and has version {}", event.version),
        EventKind::Rename { from } => println!("{} was moved to {path}", from.display()),
        EventKind::Remove => println!("{path} was removed"),
        EventKind::Rescan => println!("anything at or below {path} may have changed"),
        _ => {}
    }
}
