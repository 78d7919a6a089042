//! The syntax of single arguments: paths, nodes, mounts, durations, sizes, signals.

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser};
use keelfs_client::TreePath;
use keelfs_fs::syntax;
use keelfs_net::{NodeAddress, NodeId};
use nix::sys::signal::Signal;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

pub fn tree_path() -> ValueParser {
    ValueParser::new(OsStringValueParser::new().try_map(|path| TreePath::new(path.as_bytes())))
}

/// `NODE=PATH` in `cluster start --mount`: a node of the cluster on this machine, and where to mount it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountAt {
    pub node: NodeId,
    pub path: PathBuf,
}

impl FromStr for MountAt {
    type Err = String;
    fn from_str(text: &str) -> Result<MountAt, String> {
        let (node, path) = node_and(text, "PATH", "1=./mnt")?;
        Ok(MountAt { node, path: path.into() })
    }
}

/// `NODE=ADDRESS` in `init --member`: the id and the address of a node of the new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAt {
    pub node: NodeId,
    pub node_address: NodeAddress,
}

impl FromStr for MemberAt {
    type Err = String;
    fn from_str(text: &str) -> Result<MemberAt, String> {
        let (node, address) = node_and(text, "ADDRESS", "1=10.0.0.1:7700")?;
        Ok(MemberAt { node, node_address: address.parse()? })
    }
}

/// Splits `NODE=VALUE`. The ids of nodes begin at 1. `what` and `example` describe the value in the error message.
fn node_and<'t>(text: &'t str, what: &str, example: &str) -> Result<(NodeId, &'t str), String> {
    let usage = || format!("expected NODE={what}, as in {example}");
    let (id, rest) = text.split_once('=').ok_or_else(usage)?;
    let node = id.parse().ok().filter(|node| *node > 0).ok_or_else(usage)?;
    if rest.is_empty() { Err(usage()) } else { Ok((node, rest)) }
}

/// The address, `HOST[:PORT]`, at which a node listens.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    let node_address: NodeAddress = text.parse()?;
    node_address.resolve_blocking().map_err(|why| why.to_string())
}

/// The address, `HOST:PORT`, of a service that has no default port.
pub fn address_with_port(text: &str) -> Result<SocketAddr, String> {
    // `NodeAddress` adds the nodes' default port to an address without one, and does not tell whether it has done so.
    // To find out, compare what follows the last colon before and after parsing: `host:9700` keeps `9700`, whereas
    // `host` becomes `host:7700`, and `host` differs from `7700`.
    let completed = text.parse::<NodeAddress>()?.to_string();
    let has_port = completed.rsplit(':').next() == text.trim().rsplit(':').next();
    if has_port { address(text) } else { Err(format!("{text:?} has no port: use HOST:PORT, as in localhost:9700")) }
}

/// A time to live, in nanoseconds. 0 means that the file does not expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ttl {
    pub ns: u64,
}

impl FromStr for Ttl {
    type Err = String;
    fn from_str(text: &str) -> Result<Ttl, String> {
        duration_ns(text).map(|ns| Ttl { ns })
    }
}

/// A duration; a number without a unit means seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    duration_ns(text).map(Duration::from_nanos)
}

fn duration_ns(text: &str) -> Result<u64, String> {
    let advice = syntax::ambiguous_unit(text.as_bytes()).unwrap_or("use 30 (seconds), 30s, 5m, 1h30m, 7d or 2w");
    syntax::parse_duration_ns(text.as_bytes()).map_err(|_| format!("{text:?} is not a duration: {advice}"))
}

/// A number of bytes.
pub fn size(text: &str) -> Result<u64, String> {
    syntax::parse_size(text.as_bytes())
        .map_err(|_| format!("{text:?} is not a number of bytes: use 4096, 64K, 4M or 1G"))
}

/// A signal by its number, or by its name with or without `SIG`.
pub fn signal(text: &str) -> Result<Signal, String> {
    let name = format!("SIG{}", text.to_uppercase().trim_start_matches("SIG"));
    let signal = text.parse::<i32>().map_or_else(|_| name.parse(), Signal::try_from);
    signal.map_err(|_| "unknown signal; use a name such as KILL, TERM, STOP or CONT, or a number".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_and_value_are_separated_by_an_equals_sign() {
        assert_eq!("3=./m".parse(), Ok(MountAt { node: 3, path: "./m".into() }));
        let member: MemberAt = "1=keel1".parse().unwrap();
        assert_eq!((member.node, member.node_address), (1, "keel1:7700".parse().unwrap()));
        for bad in ["", "1", "1=", "0=./m", "x=./m", "=./m"] {
            assert!(bad.parse::<MountAt>().unwrap_err().contains("NODE=PATH"), "{bad}");
        }
    }

    #[test]
    fn signals_are_parsed_by_name_and_number() {
        assert_eq!(signal("kill"), Ok(Signal::SIGKILL));
        assert_eq!(signal("SIGSTOP"), Ok(Signal::SIGSTOP));
        assert_eq!(signal("15"), Ok(Signal::SIGTERM));
        assert!(signal("NOPE").unwrap_err().contains("KILL, TERM"));
    }
}
