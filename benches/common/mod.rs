//! A cluster in a temporary directory, and a stopwatch.

use anyhow::{Result, ensure};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub struct Cluster(pub tempfile::TempDir);

impl Cluster {
    pub fn shell(&self, script: &str) -> Result<()> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).env("keelfs", env!("CARGO_BIN_EXE_keelfs")).env_remove("KEELFS_NODES");
        ensure!(shell.current_dir(&self.0).stdout(Stdio::null()).status()?.success(), "{script} has failed");
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = self.shell("$keelfs cluster destroy --yes");
    }
}

pub async fn time<T, E: Into<anyhow::Error>>(call: impl Future<Output = Result<T, E>>) -> Result<Duration> {
    let start = Instant::now();
    call.await.map(|_| start.elapsed()).map_err(Into::into)
}
