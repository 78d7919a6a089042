//! Applies the text of mount options to the settings, and explains an invalid option.

use super::lists::{APPLIED, FOR_REMOUNTS, REFUSED, WITHOUT_EFFECT, has, is_ignored, is_known, key, known};
use super::settings::{MountOptions, SnapshotAccess};
use keelfs_base::limits::{BODY_BYTES_MAX, DELEGATION_LIFETIMES_NS};
use keelfs_fs::{DELEGATION_LIFETIME_NS, syntax};
use keelfs_proxy::Freshness;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
const WRITE_BYTES_MIN: u32 = 4096;
const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The unit of `retry=` without a unit, as in nfs(5).
const RETRY_UNIT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadOption {
    #[error("unknown mount option '{option}'{}", suggestion(option))]
    Unknown { option: String },
    #[error("invalid mount option '{option}': expected {expected}")]
    Value { option: String, expected: &'static str },
    #[error("the mount option '{option}' would protect nothing: {why}")]
    Refused { option: String, why: &'static str },
}

fn suggestion(option: &str) -> String {
    let distances = known().map(|known| (strsim::osa_distance(key(option), known), known));
    // Tolerate one typing error, and one more for every five characters of the name.
    let distance_max = 1 + key(option).len() / 5;
    match distances.min_by_key(|(distance, _)| *distance) {
        Some((distance, known)) if distance <= distance_max => format!("; did you mean '{known}'?"),
        _ => "; use ro, noexec, allow_other, allow_dev, allow_suid, soft, timeout=, consistency=, memory=, pages, notify, max_write=, retry=, bg, tls=, \
              write-behind, snapshots=, or an option of mount(8)"
            .to_owned(),
    }
}

/// Split a text at its commas, except those in quotes, as in `context="system_u:object_r:tmp_t:s0:c1,c2"`.
pub fn split(text: &str) -> Vec<String> {
    let mut is_in_quotes = false;
    let at_comma = |c: char| {
        if c == '"' {
            is_in_quotes = !is_in_quotes;
        }
        c == ',' && !is_in_quotes
    };
    text.split(at_comma).filter(|option| !option.is_empty()).map(str::to_owned).collect()
}

fn asks_for_sync(options: &[impl AsRef<str>]) -> bool {
    let options = || options.iter().map(AsRef::as_ref);
    let last_choice = options().rfind(|option| matches!(*option, "sync" | "async"));
    last_choice == Some("sync") || options().any(|option| option == "dirsync")
}

/// Later ranks override earlier ones.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Allow,
    Other,
}

impl MountOptions {
    /// A later option overrides an earlier one. But `nosuid`, `nodev` and `noallow_other` override their `allow_*`
    /// wherever they stand, because mount(8) may change the order.
    pub fn take(&mut self, options: &[impl AsRef<str>]) -> Result<(), BadOption> {
        // Look for `sync` and `dirsync` before they are dropped as ignored.
        let is_synchronous = asks_for_sync(options);

        let mut options: Vec<&str> = options.iter().map(AsRef::as_ref).filter(|option| !is_ignored(option)).collect();
        // The sort is stable, so options of one rank keep their order.
        options.sort_by_key(|option| if option.starts_with("allow_") { Rank::Allow } else { Rank::Other });
        for option in options {
            self.set(option)?;
        }

        let forbids_write_behind = is_synchronous || self.freshness != Freshness::Linearizable;
        if self.write_behind.is_some() && forbids_write_behind {
            return Err(BadOption::Value {
                option: "write-behind".into(),
                expected: "consistency=strict, and neither sync nor dirsync",
            });
        }
        Ok(())
    }

    /// As [`MountOptions::take`], but unknown options have no effect instead of being refused (`mount -s`).
    pub fn take_known(&mut self, options: &[impl AsRef<str>]) -> Result<(), BadOption> {
        let options = options.iter().map(AsRef::as_ref);
        let (known, unknown): (Vec<&str>, Vec<&str>) = options.partition(|option| is_known(option));
        self.without_effect.extend(unknown.into_iter().map(|option| (option.to_owned(), "unknown option")));
        self.take(&known)
    }

    /// Whether this option concerns something that a running mount cannot change.
    pub fn is_fixed(option: &str) -> bool {
        APPLIED.contains(&key(option)) && !has(FOR_REMOUNTS, option)
    }

    fn set(&mut self, option: &str) -> Result<(), BadOption> {
        if let Some((why, _)) = REFUSED.iter().find(|(_, options)| has(options, option)) {
            return Err(BadOption::Refused { option: option.to_owned(), why });
        }
        if let Some((why, _)) = WITHOUT_EFFECT.iter().find(|(_, options)| has(options, option)) {
            self.without_effect.push((option.to_owned(), why));
            return Ok(());
        }
        let applied = self.set_flag(option).or_else(|_| {
            // A missing value counts as empty, so that the error says which value is expected.
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            self.set_value(name, value)
        });
        applied.map_err(|error| match error {
            SetError::Expected(expected) => BadOption::Value { option: option.to_owned(), expected },
            SetError::UnknownOption => BadOption::Unknown { option: option.to_owned() },
        })
    }

    fn set_flag(&mut self, option: &str) -> Result<(), SetError> {
        match option {
            "ro" | "rw" => self.read_only = option == "ro",
            "allow_other" => self.allow_other = true,
            // In libfuse, `allow_root` admits the mounting user and root. Here it admits only the mounting user, which
            // is the same if root mounts.
            "noallow_other" | "allow_root" => self.allow_other = false,
            "allow_dev" | "nodev" => self.devices = option == "allow_dev",
            "allow_suid" | "nosuid" => self.setuid = option == "allow_suid",
            "exec" | "noexec" => self.execute = option == "exec",
            "symfollow" | "nosymfollow" => self.follow_links = option == "symfollow",
            "hard" | "soft" => self.hard = option == "hard",
            "sharecache" | "nosharecache" => self.may_overlap = option == "nosharecache",
            "restart" | "norestart" => self.restart = option == "restart",
            "pages" => self.pages = true,
            "write-behind" => self.write_behind = Some(Duration::from_nanos(DELEGATION_LIFETIME_NS)),
            "notify" => self.notify = true,
            "ro_attributes" => self.read_only_attributes = true,
            "bg" | "fg" => self.retry.background = Some(option == "bg"),
            "_netdev" => self.retry.at_boot = true,
            "nofail" => self.retry.may_be_missing = true,
            _ => return Err(SetError::UnknownOption),
        }
        Ok(())
    }

    fn set_value(&mut self, name: &str, value: &str) -> Result<(), SetError> {
        use SetError::Expected;
        match (name, value) {
            ("timeout", _) => {
                self.timeout = timeout(value).ok_or(Expected("a time from 1s to 1h, as in timeout=30s"))?
            }
            ("consistency", "strict") => self.freshness = Freshness::Linearizable,
            ("consistency", "local") => self.freshness = Freshness::Nearest,
            ("consistency", "quorum") => self.freshness = Freshness::Confirmed,
            ("consistency", _) => return Err(Expected("consistency=strict, consistency=quorum or consistency=local")),
            ("snapshots", "owner") => self.snapshots = SnapshotAccess::Owner,
            ("snapshots", "root") => self.snapshots = SnapshotAccess::Root,
            ("snapshots", "all") => self.snapshots = SnapshotAccess::All,
            ("snapshots", "off") => self.snapshots = SnapshotAccess::Off,
            ("snapshots", _) => {
                return Err(Expected("snapshots=root, snapshots=owner, snapshots=all or snapshots=off"));
            }
            ("write-behind", _) => {
                let time = duration(value).filter(|time| DELEGATION_LIFETIMES_NS.contains(&(time.as_nanos() as u64)));
                self.write_behind = Some(time.ok_or(Expected("a time from 10s to 1h, as in write-behind=15s"))?);
            }
            ("memory", _) => {
                let expected = Expected("a size from 1M, as in memory=256M");
                self.memory_bytes = memory_bytes(value).ok_or(expected)?;
            }
            ("max_write", _) => {
                let expected = Expected("a size from 4K to 1M, as in max_write=128K");
                self.write_bytes_max = write_bytes(value).ok_or(expected)?;
            }
            ("retry", _) => {
                let expected = Expected("minutes, or a time with a unit, as in retry=10 or retry=90s");
                self.retry.time = Some(retry(value).ok_or(expected)?);
            }
            ("metrics", _) => {
                let expected = Expected("an address or a known host name, and a port, as in metrics=127.0.0.1:9700");
                // Prefer an address of IPv4.
                let found = value.to_socket_addrs().ok().and_then(|found| found.min_by_key(SocketAddr::is_ipv6));
                self.metrics = Some(found.ok_or(expected)?);
            }
            ("metrics_password", _) if !value.starts_with('/') => return Err(Expected("the absolute path of a file")),
            ("metrics_password", _) => self.metrics_password = Some(value.into()),
            ("fsname", "") => return Err(Expected("a name")),
            ("fsname", _) => self.source = value.to_owned(),
            ("context" | "fscontext" | "defcontext" | "rootcontext", "") => return Err(Expected("an SELinux label")),
            ("context" | "fscontext" | "defcontext" | "rootcontext", _) => self.labels.push(format!("{name}={value}")),
            _ => return Err(SetError::UnknownOption),
        }
        Ok(())
    }
}

enum SetError {
    UnknownOption,
    /// The text describes a valid value.
    Expected(&'static str),
}

fn duration(value: &str) -> Option<Duration> {
    Some(Duration::from_nanos(syntax::parse_duration_ns(value.as_bytes()).ok()?))
}

fn timeout(value: &str) -> Option<Duration> {
    duration(value).filter(|time| (TIMEOUT_MIN..=TIMEOUT_MAX).contains(time))
}

fn retry(value: &str) -> Option<Duration> {
    match value.parse::<u32>() {
        Ok(minutes) => Some(RETRY_UNIT * minutes),
        Err(_) => duration(value),
    }
}

fn write_bytes(value: &str) -> Option<u32> {
    let bytes = syntax::parse_size(value.as_bytes()).ok()?.try_into().ok()?;
    (WRITE_BYTES_MIN..=BODY_BYTES_MAX as u32).contains(&bytes).then_some(bytes)
}

fn memory_bytes(value: &str) -> Option<u64> {
    syntax::parse_size(value.as_bytes()).ok().filter(|bytes| *bytes >= MEMORY_BYTES_MIN)
}
