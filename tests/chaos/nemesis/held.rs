//! A lock and an ephemeral file of a mount that is paused or cut off for longer than its session lives.
//!
//! The lock is held by a process, so that a call that hangs does not stop the harness. The process reads commands:
//! `write` writes the generation of its lock through the descriptor that holds it, `read` prints the content.

use super::Context;
use crate::client::THIS_PROGRAM;
use crate::cluster::PATIENCE;
use crate::host;
use crate::workload::{self, spelled};
use rustix::fs::{FlockOperation, flock};
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

/// A session lives for 30 s after the last request, which was some seconds before the mount was cut off.
const HELD_AT_LEAST: Duration = Duration::from_secs(15);

/// A lock that one mount holds.
pub struct HeldLock {
    name: String,
    old: Holder,
    since: Instant,
}

/// A lock that another mount has got instead.
pub struct LostLock {
    held: HeldLock,
    new: Holder,
}

impl HeldLock {
    /// Take a lock through the mount of this node.
    pub fn by(context: &mut Context, node: u64) -> Result<HeldLock, String> {
        let name = format!("held-{:x}", context.rng.u64(..));
        let old = Holder::start(&context.cluster.node(node).mount.join(&name))?;
        Ok(HeldLock { name, old, since: Instant::now() })
    }

    /// Wait until another mount gets the lock, which must not happen before the session has ended. The ephemeral file
    /// must be deleted then.
    pub fn moves_to(self, context: &mut Context, node: u64) -> Result<LostLock, String> {
        let mount = context.cluster.node(node).mount.clone();
        let ephemeral = mount.join(ephemeral(&self.name)).display().to_string();
        let is_there = || host::try_run(&["timeout", "-k", "5", "40", "test", "-e", &ephemeral]).is_ok();
        if !is_there() {
            return Err(format!("{ephemeral} was deleted as soon as its mount was cut off"));
        }
        let mut new = Holder::start(&mount.join(&self.name))?;
        let took = self.since.elapsed();
        if took < HELD_AT_LEAST {
            return Err(format!("a lock was lost after only {took:?}"));
        }
        if new.generation <= self.old.generation {
            let (old, new) = (self.old.generation, new.generation);
            return Err(format!("the lock was granted with generation {new} after {old}"));
        }
        if is_there() {
            return Err(format!("{ephemeral} still exists after its session ended"));
        }
        new.expect_response("write", "done")?;
        context.note(format!("another mount got the lock after {:.1} s", took.as_secs_f64()));
        Ok(LostLock { held: self, new })
    }
}

impl LostLock {
    /// The first mount works again: writes under the lost lock must be refused, and the new holder's content must stay.
    pub fn expect_lost(mut self) -> Result<(), String> {
        let response = self.held.old.send("write")?;
        if !response.starts_with("refused") {
            return Err(format!("a client wrote under a lock that it had lost: {response}"));
        }
        let own = spelled(self.new.generation);
        self.new.expect_response("read", &own)
    }
}

fn ephemeral(name: &str) -> String {
    format!("{name}-ephemeral")
}

struct Holder {
    process: Child,
    lines: Receiver<String>,
    generation: u64,
}

impl Holder {
    /// Start a process and wait until it has the lock.
    fn start(path: &Path) -> Result<Holder, String> {
        let mut command = Command::new(THIS_PROGRAM);
        command.arg("holder").arg(path).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().map_err(|e| format!("cannot start a holder: {e}"))?;
        let (sender, lines) = channel();
        if let Some(output) = process.stdout.take() {
            std::thread::spawn(move || {
                BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
            });
        }
        let mut holder = Holder { process, lines, generation: 0 };
        let response = holder.receive()?;
        let held = response.strip_prefix("held ").and_then(|digits| digits.parse().ok());
        holder.generation = held.ok_or_else(|| format!("cannot lock {}: {response}", path.display()))?;
        Ok(holder)
    }

    fn receive(&mut self) -> Result<String, String> {
        self.lines
            .recv_timeout(PATIENCE)
            .map_err(|_| format!("the process that holds a lock did not respond for {PATIENCE:?}"))
    }

    fn send(&mut self, order: &str) -> Result<String, String> {
        let input = self.process.stdin.as_mut().ok_or("no standard input")?;
        writeln!(input, "{order}").map_err(|e| format!("cannot send {order} to a lock holder: {e}"))?;
        self.receive()
    }

    fn expect_response(&mut self, order: &str, answer: &str) -> Result<(), String> {
        let response = self.send(order)?;
        if response == answer { Ok(()) } else { Err(format!("a lock holder responded to {order} with {response}")) }
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = crate::cluster::wait(&mut self.process, Duration::from_secs(10));
    }
}

/// The main function of the process that holds a lock.
pub fn main(path: &str) -> ExitCode {
    let (open, generation) = match take(path) {
        Ok(held) => held,
        Err(why) => {
            println!("refused: {why}");
            return ExitCode::FAILURE;
        }
    };
    println!("held {generation}");
    for order in io::stdin().lines().map_while(Result::ok) {
        let mut content = [0; 16];
        let answer = match order.as_str() {
            "write" => open.write_all_at(spelled(generation).as_bytes(), 0).map(|()| "done".into()),
            _ => open.read_exact_at(&mut content, 0).map(|()| String::from_utf8_lossy(&content).into_owned()),
        };
        println!("{}", answer.unwrap_or_else(|why| format!("refused: {why}")));
    }
    ExitCode::SUCCESS
}

/// Take the lock. The first holder also creates the ephemeral file.
fn take(path: &str) -> io::Result<(File, u64)> {
    let is_first = !Path::new(path).exists();
    let open = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
    flock(&open, FlockOperation::LockExclusive)?;
    if is_first {
        let beside = ephemeral(path);
        File::create_new(&beside)?;
        crate::common::xattr::set(Path::new(&beside), "ephemeral", "session")?;
    }
    let generation = workload::generation(&open)?;
    Ok((open, generation))
}
