//! *Virtual attributes* are the extended attributes `user.keelfs.*`, which are not stored, but stand for commands and
//! queries. Scripts use them for everything that has no POSIX call. `keelfs.ttl` is the *short name* of
//! `user.keelfs.ttl`, and "the prefix" means either form.
//!
//! This file translates the setting or removal of an attribute into a command. It reads no clock: the state machine
//! converts `ttl` and `expires` to cluster time.
//!
//! Decisions:
//! * `0` as `ttl`, `default-ttl` or `expires` clears the value, so that a script that means "never" does not delete its
//!   file. The cost is that `expires` cannot name the first second of 1970. `0` in a quota means that there is no
//!   limit, as for all quota tools.
//! * A compare-and-swap (`cas`) without `ttl=` keeps the deadline of the file. Programs claim a role with a file that
//!   expires, and an update of that file must not make the claim permanent.
//! * The flags `XATTR_CREATE` and `XATTR_REPLACE` are ignored for virtual attributes.

pub use super::values::{
    ambiguous_unit, parse_date, parse_duration_ns, parse_expires, parse_quota, parse_size, parse_ttl, quota_text,
    seconds_rounded_up, strip_inside,
};

use super::arguments::{ExpiryChange, Quota, XattrMode};
use super::command::Command;
use super::reply::Refusal;
use super::transaction::{Check, Step, Transaction};
use super::types::{Ino, Location, LogIndex, Name};
use super::values::{parse_decimal, split_where, strip_word, value_of};
use bytes::Bytes;
use keelfs_base::limits::{TRANSACTION_STEPS_MAX, XATTR_VALUE_BYTES_MAX};
use serde::Deserialize;

/// Each machine records its nightly backups in a stored attribute of the root, named by this text and the machine's
/// name. Full disks do not refuse these attributes, and mounts do not list them.
#[doc(hidden)]
pub const NIGHTLY_RECORD_PREFIX: &str = "trusted.keelfs.nightly.";

/// While the root has this attribute, the leader does not raise the format. `raft::base::hold` explains the name.
#[doc(hidden)]
pub const FORMAT_HOLD_ATTRIBUTE: &str = "trusted.keelfs.nightly.:format-hold";

/// The log shows at most so much of a refused value.
const SHOWN_BYTES_MAX: usize = 60;

/// None is listed by `listxattr(2)`, so that programs that copy attributes do not copy them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Virtual {
    /// Read-only: the index of the entry that last changed the content.
    Version,
    /// Read-only: the index of the entry that last changed anything.
    Change,
    /// Replaces the content, if the file has the given version.
    Cas,
    /// Makes the next rename of this file conditional: it succeeds only if the replaced file has the given version.
    ReplaceIf,
    /// The time until the inode expires.
    Ttl,
    /// The time at which the inode expires.
    Expires,
    /// On a directory: the time after which new files in it expire.
    DefaultTtl,
    /// Removes the file when the session ends.
    Ephemeral,
    /// On a directory: the limits for what is below it.
    Quota,
    /// Read-only: the client that holds an exclusive lock on the file, or else the file's creator.
    Owner,
    /// Read-only: the fencing token of the file's last exclusive lock.
    LockGen,
    /// Read-only: who holds locks on the file, and who waits for them.
    Locks,
    /// Read-only: all readable virtual attributes, in JSON.
    Info,
    /// On a directory: executes a transaction on its entries.
    Txn,
    /// Passes one [`Part`] of a content that is too large for `Cas`.
    Stage,
    /// As `Cas`, with the content that `Stage` has passed.
    CasStaged,
}

impl Virtual {
    /// `name` is given without the prefix.
    pub fn named(name: &[u8]) -> Option<Virtual> {
        Some(match name {
            b"version" => Virtual::Version,
            b"change" => Virtual::Change,
            b"cas" => Virtual::Cas,
            b"stage" => Virtual::Stage,
            b"cas-staged" => Virtual::CasStaged,
            b"replace-if" => Virtual::ReplaceIf,
            b"ttl" => Virtual::Ttl,
            b"expires" => Virtual::Expires,
            b"default-ttl" => Virtual::DefaultTtl,
            b"ephemeral" => Virtual::Ephemeral,
            b"quota" => Virtual::Quota,
            b"owner" => Virtual::Owner,
            b"lock-gen" => Virtual::LockGen,
            b"locks" => Virtual::Locks,
            b"info" => Virtual::Info,
            b"txn" => Virtual::Txn,
            _ => return None,
        })
    }
}

/// Why this value of an attribute is invalid, for a log. `name` is the full name of the attribute.
pub fn why_invalid(name: &[u8], value: &[u8]) -> String {
    let attribute = virtual_name(name).and_then(Virtual::named);
    let (line, _) = split_where(value, |b| b == b'\n');
    let has_duration =
        matches!(attribute, Some(Virtual::Ttl | Virtual::DefaultTtl | Virtual::Cas | Virtual::CasStaged));
    let advice = ambiguous_unit(line).filter(|_| has_duration).unwrap_or(advice(name));

    // Any other value may be the content of a file, even in its first line, and also under a mistyped name.
    let is_setting = matches!(attribute, Some(Virtual::Ttl | Virtual::Expires | Virtual::DefaultTtl | Virtual::Quota));
    let name = name.escape_ascii();
    if is_setting {
        let shown = line.get(..SHOWN_BYTES_MAX).unwrap_or(line).escape_ascii();
        format!("cannot set {name} to \"{shown}\": {advice}")
    } else {
        format!("cannot set {name}: {advice}")
    }
}

/// Advice for a user whose value was refused. `name` is the full name of the attribute.
pub fn advice(name: &[u8]) -> &'static str {
    match virtual_name(name).and_then(Virtual::named) {
        Some(Virtual::Cas) => "use a version, optionally ttl=DURATION, a newline, and the content",
        Some(Virtual::Stage) => "use an id, the number of bytes staged so far, a newline, and the next bytes",
        Some(Virtual::CasStaged) => "use an id, the number of bytes staged, a version, and optionally ttl=DURATION",
        Some(Virtual::ReplaceIf) => "use a version, such as 912",
        Some(Virtual::Ttl) => "use a duration, such as 30 (seconds), 5min, 1h30m or 7d",
        Some(Virtual::DefaultTtl) => {
            "use a duration and a word, as in 1h unchanged, or 0 to remove it; files expire after their last change \
             (unchanged), after their creation (inside), or even after they were moved out (own)"
        }
        Some(Virtual::Expires) => {
            "use a future date (2027-12-25), a time with its zone (2027-12-25T18:00:00+01:00), or seconds since 1970 \
             (date +%s); for a duration, use user.keelfs.ttl"
        }
        Some(Virtual::Ephemeral) => "use the word session",
        Some(Virtual::Quota) => "use a size, a number of files, or both, such as 10G files=100000",
        Some(Virtual::Txn) => {
            r#"use a list of entries of this directory in JSON, such as [{"if":"a","version":912},{"mv":"b","to":"a"},{"rm":"c"}]"#
        }
        Some(_) => "it can only be read",
        None => {
            "the attributes that can be set are cas, stage, cas-staged, replace-if, ttl, expires, default-ttl, \
             ephemeral, quota and txn"
        }
    }
}

/// The name without the prefix. `None` if the attribute is not virtual.
pub fn virtual_name(name: &[u8]) -> Option<&[u8]> {
    name.strip_prefix(b"user.keelfs.").or_else(|| name.strip_prefix(b"keelfs."))
}

/// The command for setting an attribute, and its body. Fails with `Invalid` for unknown virtual names and malformed
/// values, and with `NotPermitted` for read-only attributes.
pub fn set_attribute(ino: Ino, name: &[u8], value: &[u8], mode: XattrMode) -> Result<(Command, Bytes), Refusal> {
    if value.len() > XATTR_VALUE_BYTES_MAX {
        return Err(Refusal::XattrTooLarge);
    }
    let Some(bare_name) = virtual_name(name) else {
        let name = Bytes::copy_from_slice(name);
        let value = Bytes::copy_from_slice(value);
        return Ok((Command::SetXattr { ino, name, value, mode }, Bytes::new()));
    };
    let command = match Virtual::named(bare_name).ok_or(Refusal::Invalid)? {
        Virtual::Cas => return compare_and_swap(ino, value),
        Virtual::ReplaceIf => Command::SetReplaceIf { ino, version: Some(parse_version(value)?) },
        Virtual::Ttl => Command::SetExpiry { ino, expiry: parse_ttl(value)? },
        Virtual::Expires => Command::SetExpiry { ino, expiry: parse_expires(value)? },
        Virtual::DefaultTtl => default_ttl(ino, value)?,
        Virtual::Ephemeral if value.trim_ascii().eq_ignore_ascii_case(b"session") => {
            Command::SetEphemeral { ino, ephemeral: true }
        }
        Virtual::Ephemeral => return Err(Refusal::Invalid),
        Virtual::Quota => Command::SetQuota { ino, quota: parse_quota(value)? },
        Virtual::Txn => Command::Transaction(Box::new(transaction(ino, value)?)),
        // A mount handles these itself, because it must collect the parts of the content in its memory.
        Virtual::Stage | Virtual::CasStaged => return Err(Refusal::NotPermitted),
        Virtual::Version | Virtual::Change | Virtual::Owner | Virtual::LockGen | Virtual::Locks | Virtual::Info => {
            return Err(Refusal::NotPermitted);
        }
    };
    Ok((command, Bytes::new()))
}

pub fn remove_attribute(ino: Ino, name: &[u8]) -> Result<Command, Refusal> {
    let Some(bare_name) = virtual_name(name) else {
        return Ok(Command::RemoveXattr { ino, name: Bytes::copy_from_slice(name) });
    };
    match Virtual::named(bare_name).ok_or(Refusal::Invalid)? {
        Virtual::ReplaceIf => Ok(Command::SetReplaceIf { ino, version: None }),
        Virtual::Ttl | Virtual::Expires => Ok(Command::SetExpiry { ino, expiry: ExpiryChange::Clear }),
        Virtual::DefaultTtl => Ok(Command::SetDefaultTtl { ino, ttl_ns: None }),
        Virtual::Ephemeral => Ok(Command::SetEphemeral { ino, ephemeral: false }),
        Virtual::Quota => Ok(Command::SetQuota { ino, quota: Quota::default() }),
        Virtual::Version
        | Virtual::Change
        | Virtual::Cas
        | Virtual::Stage
        | Virtual::CasStaged
        | Virtual::Txn
        | Virtual::Owner
        | Virtual::LockGen
        | Virtual::Locks
        | Virtual::Info => Err(Refusal::NotPermitted),
    }
}

/// Parse a duration, and one of the words `inside`, `unchanged` and `own`. A duration of 0 needs no word, and clears
/// the setting. For `inside` and `unchanged`, the state machine does that.
fn default_ttl(ino: Ino, value: &[u8]) -> Result<Command, Refusal> {
    if let Some(duration) = strip_inside(value) {
        return Ok(Command::SetInsideTtl { ino, ttl_ns: parse_duration_ns(duration)? });
    }
    if let Some(duration) = strip_word(value, b"unchanged") {
        return Ok(Command::SetUnchangedTtl { ino, ttl_ns: parse_duration_ns(duration)? });
    }
    let before_own = strip_word(value, b"own");
    let ttl_ns = parse_duration_ns(before_own.unwrap_or(value))?;
    // Backups of all releases store the form `own` as nanoseconds without a word, and tar(1) sets that text as it is.
    let is_from_backup = value.strip_suffix(b"ns").is_some_and(|digits| parse_decimal(digits).is_ok());
    if ttl_ns > 0 && before_own.is_none() && !is_from_backup {
        return Err(Refusal::Invalid);
    }
    Ok(Command::SetDefaultTtl { ino, ttl_ns: (ttl_ns > 0).then_some(ttl_ns) })
}

/// Parse `VERSION [ttl=DURATION]`, a newline, and the new content.
fn compare_and_swap(ino: Ino, value: &[u8]) -> Result<(Command, Bytes), Refusal> {
    let (line, content) = first_line(value)?;
    let (expected, expiry) = parse_condition(line)?;
    let length = u32::try_from(content.len()).map_err(|_| Refusal::XattrTooLarge)?;
    Ok((Command::Replace { ino, expected, expiry, length }, Bytes::copy_from_slice(content)))
}

/// The value of `stage`: `ID OFFSET`, a newline, and the next bytes of a large content.
#[derive(Debug, PartialEq, Eq)]
pub struct Part<'a> {
    /// A word that the program chooses. The parts of one content have the same id.
    pub id: &'a [u8],
    /// The number of bytes in the earlier parts.
    pub offset: u64,
    pub bytes: &'a [u8],
}

impl Part<'_> {
    pub fn parse(value: &[u8]) -> Result<Part<'_>, Refusal> {
        let (line, bytes) = first_line(value)?;
        let (id, offset) = first_word(line);
        Ok(Part { id, offset: parse_decimal(offset)?, bytes })
    }
}

/// The value of `cas-staged`: `ID LENGTH VERSION [ttl=DURATION]`.
#[derive(Debug, PartialEq, Eq)]
pub struct StagedCas<'a> {
    pub id: &'a [u8],
    pub length: u64,
    pub expected: LogIndex,
    pub expiry: ExpiryChange,
}

impl StagedCas<'_> {
    pub fn parse(value: &[u8]) -> Result<StagedCas<'_>, Refusal> {
        let (id, rest) = first_word(value);
        let (length, condition) = first_word(rest);
        let (expected, expiry) = parse_condition(condition)?;
        Ok(StagedCas { id, length: parse_decimal(length)?, expected, expiry })
    }
}

/// Parse `VERSION [ttl=DURATION]`.
fn parse_condition(text: &[u8]) -> Result<(LogIndex, ExpiryChange), Refusal> {
    let (version, option) = first_word(text);
    let expiry = match option {
        b"" => ExpiryChange::Keep,
        _ => parse_ttl(value_of(b"ttl", option).ok_or(Refusal::Invalid)?)?,
    };
    Ok((parse_version(version)?, expiry))
}

/// The first line, which must end in a newline, and the rest.
fn first_line(value: &[u8]) -> Result<(&[u8], &[u8]), Refusal> {
    let (line, rest) = split_where(value, |b| b == b'\n');
    let after_newline = rest.get(1..).ok_or(Refusal::Invalid)?;
    Ok((line, after_newline))
}

/// The first word and the rest, both without white space around them.
fn first_word(text: &[u8]) -> (&[u8], &[u8]) {
    let (word, rest) = split_where(text.trim_ascii(), |b| b.is_ascii_whitespace());
    (word, rest.trim_ascii_start())
}

/// One item in the value of `txn`, such as `{"if":"a","version":912}` or `{"mv":"b","to":"a"}`.
#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Clause {
    Version { r#if: String, version: u64 },
    Token { r#if: String, token: u64 },
    Rename { mv: String, to: String },
    Remove { rm: String },
}

/// Parse a JSON list of clauses, whose names are entries of the directory `parent`.
fn transaction(parent: Ino, value: &[u8]) -> Result<Transaction, Refusal> {
    let at = |name: String| Name::new(name.as_bytes()).map(|name| Location { parent, name }).or(Err(Refusal::Invalid));
    let clauses: Vec<Clause> = serde_json::from_slice(value).or(Err(Refusal::Invalid))?;

    let mut checks = Vec::new();
    let mut steps = Vec::new();
    for clause in clauses {
        match clause {
            Clause::Version { r#if, version } => {
                checks.push(Check::Version { at: at(r#if)?, version: LogIndex(version) })
            }
            Clause::Token { r#if, token } => checks.push(Check::Token { at: at(r#if)?, token }),
            Clause::Rename { mv, to } => steps.push(Step::Rename { from: at(mv)?, to: at(to)? }),
            Clause::Remove { rm } => steps.push(Step::Remove { at: at(rm)? }),
        }
    }

    if checks.len() > TRANSACTION_STEPS_MAX || steps.len() > TRANSACTION_STEPS_MAX {
        return Err(Refusal::Invalid);
    }
    // The proxy adds `spares` if they are needed.
    Ok(Transaction { checks, steps, spares: Vec::new() })
}

fn parse_version(text: &[u8]) -> Result<LogIndex, Refusal> {
    parse_decimal(text.trim_ascii()).map(LogIndex)
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may panic")]
mod tests {
    use super::*;

    const INO: Ino = Ino(9);
    const SECOND_NS: u64 = 1_000_000_000;
    const BAD: Refusal = Refusal::Invalid;

    fn set(name: &str, value: &str) -> Result<(Command, Bytes), Refusal> {
        set_attribute(INO, name.as_bytes(), value.as_bytes(), XattrMode::Create)
    }

    /// Checks that the full name and the short name give the same command, and returns it.
    fn command(name: &str, value: &str) -> Result<Command, Refusal> {
        let both = ["user.keelfs.", "keelfs."].map(|prefix| set(&format!("{prefix}{name}"), value));
        assert_eq!(both[0], both[1]);
        both[0].clone().map(|(command, body)| {
            assert!(body.is_empty());
            command
        })
    }

    #[test]
    fn an_expiry_is_a_duration_or_a_time_and_zero_clears_it() {
        let at = |unix_seconds| ExpiryChange::At { unix_seconds };
        let table = [
            ("ttl", "90", ExpiryChange::After { ns: 90 * SECOND_NS }),
            ("ttl", "0", ExpiryChange::Clear),
            ("ttl", "0d", ExpiryChange::Clear),
            ("expires", "0", ExpiryChange::Clear),
            ("expires", "@1795353252\n", at(1_795_353_252)),
            ("expires", "2026-11-22", at(1_795_305_600)),
            ("expires", "9999-12-31", at(253_402_214_400)),
            ("expires", "2026-11-22 13:14 utc", at(1_795_353_240)),
            ("expires", "2026-11-22t13:14:12z", at(1_795_353_252)),
            ("expires", "2026-11-22 14:14:12 +0100", at(1_795_353_252)),
            ("expires", "2026-11-22T14:14:11,5+01", at(1_795_353_252)),
            ("expires", "1795353252", at(1_795_353_252)),
            ("expires", "1795353252 inside", ExpiryChange::InsideAt { unix_seconds: 1_795_353_252 }),
            ("expires", "253402300799", at(253_402_300_799)),
            ("expires", "2026-11-22T13:14:12Z", at(1_795_353_252)),
            ("expires", "2026-11-22T13:14:12.000000001Z", at(1_795_353_253)),
            ("expires", "2026-11-22 13:14:12+00:00", at(1_795_353_252)),
            ("expires", "2026-11-22T14:44:12+01:30", at(1_795_353_252)),
            ("expires", "2026-11-22T05:14:12-08:00", at(1_795_353_252)),
        ];
        for (name, value, expiry) in table {
            assert_eq!(command(name, value), Ok(Command::SetExpiry { ino: INO, expiry }), "{name} {value}");
        }
        let bad = [
            "",
            "-1",
            "9223372036854775808",
            "tomorrow",
            "2027",
            "3600",
            "20271225",
            "202712251800",
            "1795353252000",
            "2026-11-22 13:14:12 CST",
            "2026-13-22T13:14:12Z",
            "2026-11-22T13:14:12",
            "2026-11-22T13:14:12+24:00",
            "2026-11-22T13:14:12ZZ",
            "2026-11-22T13:14:12+01:00[Asia/Tokyo]",
            "2026-11-22 13",
            "2026-11-22T13-14",
            "2026-11-22T",
            "1969-12-31",
            "30s",
            " 1",
            "é00:00",
        ];
        for value in bad {
            assert_eq!(command("expires", value), Err(BAD), "{value:?}");
        }
    }

    #[test]
    fn a_cas_value_is_a_version_an_optional_ttl_a_newline_and_the_content() {
        let after = ExpiryChange::After { ns: 30 * SECOND_NS };
        let table = [
            ("5\nhello\n", 5, ExpiryChange::Keep, "hello\n"),
            ("5\n", 5, ExpiryChange::Keep, ""),
            ("18446744073709551615 ttl=30s\na b\nc", u64::MAX, after, "a b\nc"),
            (" 5  TTL = 30 s\r\n ", 5, after, " "),
            ("0 ttl=0\n\n", 0, ExpiryChange::Clear, "\n"),
        ];
        for (value, version, expiry, content) in table {
            let expected = LogIndex(version);
            let replace = Command::Replace { ino: INO, expected, expiry, length: content.len() as u32 };
            assert_eq!(set("user.keelfs.cas", value), Ok((replace, Bytes::from(content))), "{value:?}");
        }
        let bad =
            ["", "\n", "5", "5 hello", "-5\n", "+5\n", "5 ttl=\n", "5 ttl=1 ttl=2\n", "18446744073709551616\n", "v5\n"];
        for value in bad {
            assert_eq!(set("user.keelfs.cas", value), Err(BAD), "{value:?}");
        }
    }

    #[test]
    fn a_staged_content_has_an_id_and_a_length() {
        assert_eq!(Part::parse(b"a 7\n b\n\0"), Ok(Part { id: b"a", offset: 7, bytes: b" b\n\0" }));
        for value in ["", "a 7", "a\n", "7\n", "a 7 8\n", "a -7\n"] {
            assert_eq!(Part::parse(value.as_bytes()), Err(BAD), "{value:?}");
        }
        let cas = |expiry| Ok(StagedCas { id: b"a", length: 7, expected: LogIndex(5), expiry });
        assert_eq!(StagedCas::parse(b"a 7 5\n"), cas(ExpiryChange::Keep));
        assert_eq!(StagedCas::parse(b" a  7 5 ttl=0"), cas(ExpiryChange::Clear));
        for value in ["", "a 7", "a 7 5 8", "a b 5", "a 7 5\ncontent"] {
            assert_eq!(StagedCas::parse(value.as_bytes()), Err(BAD), "{value:?}");
        }
    }

    #[test]
    fn the_other_attributes_accept_only_valid_values() {
        let version = Some(LogIndex(12));
        assert_eq!(command("replace-if", "12"), Ok(Command::SetReplaceIf { ino: INO, version }));
        assert_eq!(command("replace-if", "12\n"), command("replace-if", "12"));
        assert_eq!(command("replace-if", ""), Err(BAD));
        let ttl_ns = Some(300 * SECOND_NS);
        for value in ["5m own", "300000000000ns"] {
            assert_eq!(command("default-ttl", value), Ok(Command::SetDefaultTtl { ino: INO, ttl_ns }));
        }
        assert_eq!(command("default-ttl", "0"), Ok(Command::SetDefaultTtl { ino: INO, ttl_ns: None }));
        for value in ["5m inside", " 300  INSIDE\n", "5 min inside"] {
            assert_eq!(command("default-ttl", value), Ok(Command::SetInsideTtl { ino: INO, ttl_ns: 300 * SECOND_NS }));
        }
        for value in ["5m", "300", "5mins", "own", "inside", " inside", "5minside", "5m inside inside", "5m outside"] {
            assert_eq!(command("default-ttl", value), Err(BAD), "{value:?}");
        }
        assert_eq!(command("ttl", "5m inside"), Err(BAD));
        assert_eq!(command("ephemeral", "Session\n"), Ok(Command::SetEphemeral { ino: INO, ephemeral: true }));
        for value in ["", "1", "sessions"] {
            assert_eq!(command("ephemeral", value), Err(BAD), "{value:?}");
        }
        for name in ["version", "change", "owner", "lock-gen", "locks", "info"] {
            assert_eq!(command(name, "1"), Err(Refusal::NotPermitted), "{name}");
        }
        for name in ["", "x", "Version", "ttl ", "ttl.x"] {
            assert_eq!(command(name, "1"), Err(BAD), "{name:?}");
        }
    }

    #[test]
    fn the_parts_of_a_quota_have_any_order() {
        let quota = |bytes, files| Ok(Command::SetQuota { ino: INO, quota: Quota { bytes, files } });
        for value in ["1K files=5", "files=5 1K", "1 kib, Files = 5\n", "FILES=5,1k", "1024 files=5", "files=5 1024"] {
            assert_eq!(command("quota", value), quota(Some(1024), Some(5)), "{value:?}");
        }
        for (value, files) in [("files=10k", 10_000), ("files=1.5M", 1_500_000), ("files=2Ki", 2048)] {
            assert_eq!(command("quota", value), quota(None, Some(files)));
        }
        assert_eq!((command("quota", "files=5\n"), command("quota", "0")), (quota(None, Some(5)), quota(None, None)));
        for value in [
            "",
            "files",
            "files=",
            "files=10kb",
            "files=1.5",
            "files=100,000",
            "files=1 500",
            "1K files=5 2K",
            "files=1 files=2",
        ] {
            assert_eq!(command("quota", value), Err(BAD), "{value:?}");
        }
    }

    #[test]
    fn removing_an_attribute_clears_its_value() {
        let clear = Command::SetExpiry { ino: INO, expiry: ExpiryChange::Clear };
        let table = [
            ("replace-if", Ok(Command::SetReplaceIf { ino: INO, version: None })),
            ("ttl", Ok(clear.clone())),
            ("expires", Ok(clear)),
            ("default-ttl", Ok(Command::SetDefaultTtl { ino: INO, ttl_ns: None })),
            ("ephemeral", Ok(Command::SetEphemeral { ino: INO, ephemeral: false })),
            ("version", Err(Refusal::NotPermitted)),
            ("change", Err(Refusal::NotPermitted)),
            ("cas", Err(Refusal::NotPermitted)),
            ("owner", Err(Refusal::NotPermitted)),
            ("lock-gen", Err(Refusal::NotPermitted)),
            ("locks", Err(Refusal::NotPermitted)),
            ("info", Err(Refusal::NotPermitted)),
            ("nonsense", Err(BAD)),
        ];
        for (name, expected) in table {
            assert_eq!(remove_attribute(INO, format!("user.keelfs.{name}").as_bytes()), expected, "{name}");
            assert_eq!(remove_attribute(INO, format!("keelfs.{name}").as_bytes()), expected, "{name}");
        }
    }

    #[test]
    fn a_name_outside_the_prefix_is_stored() {
        for name in ["user.comment", "user.keelfs", "user.keelfsx.ttl", "security.capability", "keelfs"] {
            let (name, value) = (Bytes::from(name), Bytes::from("0\n"));
            let (command, body) = set_attribute(INO, &name, &value, XattrMode::Replace).unwrap();
            let mode = XattrMode::Replace;
            assert_eq!(command, Command::SetXattr { ino: INO, name: name.clone(), value, mode });
            assert!(body.is_empty());
            assert_eq!(remove_attribute(INO, &name), Ok(Command::RemoveXattr { ino: INO, name }));
        }
        let long = vec![b'1'; XATTR_VALUE_BYTES_MAX + 1];
        for name in ["user.comment", "user.keelfs.cas", "user.keelfs.ttl"] {
            let refused = set_attribute(INO, name.as_bytes(), &long, XattrMode::Any);
            assert_eq!(refused, Err(Refusal::XattrTooLarge), "{name}");
        }
    }
}
