//! Durations, sizes, times and quotas, as users type them.
//!
//! Decisions:
//! * Every usual spelling that has only one meaning is accepted: any letter case, white space, and the parts in any
//!   order. Nothing is guessed, because a wrong guess at an expiry could delete a file. So a time without a zone is
//!   refused, and so is a number that is unlikely to be meant as a Unix time.
//! * Durations and sizes have the same syntax everywhere, also on the command line and in mount options.

use super::arguments::{ExpiryChange, Quota};
use crate::interface::reply::Refusal;
use std::time::UNIX_EPOCH;

const SECOND_NS: u64 = 1_000_000_000;
/// The years 2001 to 5138. A user who gives another number probably means a duration, a year, a date, or milliseconds.
const UNIX_TIMES: std::ops::Range<u64> = 1_000_000_000..100_000_000_000;
/// The last second of the year 9999, which scripts use for "never".
const UNIX_TIME_LAST: u64 = 253_402_300_799;

/// Parse a duration such as `30` (seconds), `500ms`, `1.5h` or `1h30m`, rounded up; at most 584 years. The units are
/// those of the crate `humantime`, whose parser is not used because it panics if the sum overflows.
pub fn parse_duration_ns(text: &[u8]) -> Result<u64, Refusal> {
    let text = text.trim_ascii();
    if let Some(total_ns) = quantity(text, SECOND_NS) {
        return Ok(total_ns);
    }

    let mut total_ns = 0_u64;
    let mut rest = text;
    loop {
        let (number, after_number) = split_where(rest, |b| !is_numeric(b));
        let (unit, after_unit) =
            split_where(after_number.trim_ascii_start(), |b| b.is_ascii_digit() || is_separator(b));
        let unit_ns = time_unit_ns(unit).ok_or(Refusal::Invalid)?;
        let part_ns = quantity(number, unit_ns).ok_or(Refusal::Invalid)?;
        total_ns = total_ns.checked_add(part_ns).ok_or(Refusal::Invalid)?;

        (_, rest) = split_where(after_unit, |b| !is_separator(b));
        if rest.is_empty() {
            return Ok(total_ns);
        }
    }
}

/// Why a text with durations was refused, if the reason is the unit `M`.
pub fn ambiguous_unit(text: &[u8]) -> Option<&'static str> {
    let has_unit = text.split(|b| !b.is_ascii_alphabetic()).any(|word| word == b"M");
    has_unit.then_some("M could mean minutes or months, so write min or months")
}

/// Parse a size to bytes. Examples: `4096`, `64K`, `4M` or `4 MiB` (multiples of 1024), `4MB` (of 1000).
pub fn parse_size(text: &[u8]) -> Result<u64, Refusal> {
    let (number, unit) = split_where(text.trim_ascii(), |b| !is_numeric(b));
    let unit_bytes = size_unit_bytes(unit.trim_ascii_start()).ok_or(Refusal::Invalid)?;
    quantity(number, unit_bytes).ok_or(Refusal::Invalid)
}

fn size_unit_bytes(unit: &[u8]) -> Option<u64> {
    let (prefix, base) = match unit.to_ascii_lowercase().as_slice() {
        b"" | b"b" | b"byte" | b"bytes" => return Some(1),
        [prefix] | [prefix, b'i'] | [prefix, b'i', b'b'] => (*prefix, 1024_u64),
        [prefix, b'b'] => (*prefix, 1000),
        _ => return None,
    };
    let exponent = match prefix {
        b'k' => 1,
        b'm' => 2,
        b'g' => 3,
        b't' => 4,
        b'p' => 5,
        _ => return None,
    };
    base.checked_pow(exponent)
}

/// `M` is refused: it is a month in systemd, and a minute elsewhere. A month has 30.44 days, and a year 365.25.
fn time_unit_ns(unit: &[u8]) -> Option<u64> {
    if unit == b"M" {
        return None;
    }
    Some(match unit.to_ascii_lowercase().as_slice() {
        b"ns" | b"nsec" | b"nanos" => 1,
        // The last spelling is `µs` in UTF-8.
        b"us" | b"usec" | b"\xc2\xb5s" => 1_000,
        b"ms" | b"msec" | b"millis" | b"millisecond" | b"milliseconds" => 1_000_000,
        b"s" | b"sec" | b"secs" | b"second" | b"seconds" => SECOND_NS,
        b"m" | b"min" | b"mins" | b"minute" | b"minutes" => 60 * SECOND_NS,
        b"h" | b"hr" | b"hrs" | b"hour" | b"hours" => 3_600 * SECOND_NS,
        b"d" | b"day" | b"days" => 86_400 * SECOND_NS,
        b"w" | b"wk" | b"wks" | b"week" | b"weeks" => 604_800 * SECOND_NS,
        b"month" | b"months" => 2_630_016 * SECOND_NS,
        b"y" | b"yr" | b"yrs" | b"year" | b"years" => 31_557_600 * SECOND_NS,
        _ => return None,
    })
}

/// `number` times `unit`, rounded up. The number may have up to nine decimal places.
fn quantity(number: &[u8], unit: u64) -> Option<u64> {
    let (whole, fraction) = split_where(number, |b| b == b'.');
    let whole_part = parse_decimal(whole).ok()?.checked_mul(unit)?;
    let Some(decimals) = fraction.strip_prefix(b".") else { return Some(whole_part) };

    let places = u32::try_from(decimals.len()).ok().filter(|places| *places <= 9)?;
    let numerator = u128::from(parse_decimal(decimals).ok()?);
    let denominator = 10_u128.checked_pow(places)?;
    let fractional_part = numerator.checked_mul(unit.into())?.div_ceil(denominator);
    whole_part.checked_add(u64::try_from(fractional_part).ok()?)
}

fn is_numeric(b: u8) -> bool {
    b.is_ascii_digit() || b == b'.'
}

fn is_separator(b: u8) -> bool {
    b.is_ascii_whitespace() || b == b','
}

/// Split before the first byte that is `found`.
pub(super) fn split_where(text: &[u8], found: impl Fn(u8) -> bool) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|b| found(*b)).unwrap_or(text.len()))
}

/// Parse a duration from now, or `0` for no deadline.
pub fn parse_ttl(text: &[u8]) -> Result<ExpiryChange, Refusal> {
    Ok(match parse_duration_ns(text)? {
        0 => ExpiryChange::Clear,
        ns => ExpiryChange::After { ns },
    })
}

/// Parse the value of `user.keelfs.expires`, which is one of these:
///
/// * `0`, for no deadline;
/// * Unix seconds, optionally after an `@`, as `date -d` takes them;
/// * a date, which means 00:00 UTC;
/// * a date and a time with its zone. Fractions of a second are rounded up, so that nothing expires early.
///
/// The word `inside` may follow, by which a backup saves the deadline of a temporary file.
pub fn parse_expires(text: &[u8]) -> Result<ExpiryChange, Refusal> {
    let before_inside = strip_inside(text);
    let is_inside = before_inside.is_some();
    let time = before_inside.unwrap_or(text).trim_ascii();

    let parsed = match parse_decimal(time.strip_prefix(b"@").unwrap_or(time)) {
        Ok(0) => return Ok(ExpiryChange::Clear),
        Ok(seconds) if UNIX_TIMES.contains(&seconds) || seconds == UNIX_TIME_LAST => i64::try_from(seconds).ok(),
        Ok(_) => None,
        Err(_) => parse_date(time).or_else(|| parse_time(time)),
    };
    let unix_seconds = parsed.ok_or(Refusal::Invalid)?;
    Ok(if is_inside { ExpiryChange::InsideAt { unix_seconds } } else { ExpiryChange::At { unix_seconds } })
}

pub fn strip_inside(text: &[u8]) -> Option<&[u8]> {
    strip_word(text, b"inside")
}

/// The text before the final word `last`, which may have any letter case.
pub(super) fn strip_word<'a>(text: &'a [u8], last: &[u8]) -> Option<&'a [u8]> {
    let text = text.trim_ascii();
    let last_space = text.iter().rposition(u8::is_ascii_whitespace)?;
    let (value, word) = text.split_at_checked(last_space)?;
    word.trim_ascii().eq_ignore_ascii_case(last).then(|| value.trim_ascii())
}

/// Parse `SIZE`, `files=COUNT`, or both in any order. A limit of 0 means no limit.
pub fn parse_quota(text: &[u8]) -> Result<Quota, Refusal> {
    const FILES: &[u8] = b"files";
    let limit = |number: u64| (number > 0).then_some(number);

    let text = text.to_ascii_lowercase();
    let Some(position) = text.windows(FILES.len()).position(|word| word == FILES) else {
        return Ok(Quota { bytes: limit(parse_size(&text)?), files: None });
    };

    // The text is `BEFORE files=COUNT AFTER`. The size may be in either part, but not in both.
    let (before, setting) = text.split_at(position);
    let value = value_of(FILES, setting).ok_or(Refusal::Invalid)?;
    let (count, after) = split_where(value, |b| !b.is_ascii_alphanumeric() && b != b'.');
    let size = match (without_separators(before), without_separators(after)) {
        (size, b"") => size,
        (b"", size) if is_size_after_count(after) => size,
        _ => return Err(Refusal::Invalid),
    };

    let files = limit(parse_count(count)?);
    let bytes = if size.is_empty() { None } else { limit(parse_size(size)?) };
    Ok(Quota { bytes, files })
}

/// Whether the text after `files=COUNT` is meant as a size, and not as more digits of the count.
fn is_size_after_count(after: &[u8]) -> bool {
    let is_separated = after.first().is_some_and(|b| is_separator(*b));
    if !is_separated {
        return false;
    }
    let size = without_separators(after);
    let is_only_digits = size.iter().all(u8::is_ascii_digit);
    if !is_only_digits {
        return true;
    }
    // Digits after a comma, as in `files=100,000`, are never a size. After a space, they are a size in `files=5 1024`,
    // but not in `files=1 500` and `files=1 0000`.
    let looks_like_digit_group = size.len() <= 3 || size.starts_with(b"0");
    after.starts_with(b" ") && !looks_like_digit_group
}

/// Parse a number of files, in lower case. As in setquota(8), the suffix `k` is a thousand; `ki` is 1024.
fn parse_count(text: &[u8]) -> Result<u64, Refusal> {
    let has_suffix = matches!(text.last(), Some(b'k' | b'm' | b'g' | b't' | b'p' | b'i'));
    // With `b` appended, the suffixes are the units of sizes: `5kb` is 5000, and `5kib` is 5120.
    if has_suffix { parse_size(&[text, b"b"].concat()) } else { parse_decimal(text) }
}

/// The text after `KEY=`.
pub(super) fn value_of<'a>(key: &[u8], setting: &'a [u8]) -> Option<&'a [u8]> {
    let (start, rest) = setting.trim_ascii_start().split_at_checked(key.len())?;
    let value = rest.trim_ascii_start().strip_prefix(b"=")?;
    start.eq_ignore_ascii_case(key).then(|| value.trim_ascii_start())
}

/// The text without white space around it, and without one comma at its start or else at its end.
fn without_separators(text: &[u8]) -> &[u8] {
    let text = text.trim_ascii();
    text.strip_prefix(b",").or_else(|| text.strip_suffix(b",")).unwrap_or(text).trim_ascii()
}

/// A quota as [`set_attribute`](super::syntax::set_attribute) accepts it.
pub fn quota_text(quota: Quota) -> String {
    let bytes = quota.bytes.map(|limit| limit.to_string());
    let files = quota.files.map(|limit| format!("files={limit}"));
    bytes.into_iter().chain(files).collect::<Vec<_>>().join(" ")
}

pub fn seconds_rounded_up(ns: u64) -> u64 {
    ns.div_ceil(SECOND_NS)
}

/// Unlike `str::parse`, this accepts no sign.
pub(super) fn parse_decimal(digits: &[u8]) -> Result<u64, Refusal> {
    if !digits.iter().all(u8::is_ascii_digit) {
        return Err(Refusal::Invalid);
    }
    std::str::from_utf8(digits).ok().and_then(|text| text.parse().ok()).ok_or(Refusal::Invalid)
}

/// Parse `2027-12-25` to the Unix seconds of its beginning in UTC.
pub fn parse_date(text: &[u8]) -> Option<i64> {
    parse_utc(&[text.trim_ascii(), b"T00:00:00"].concat())
}

/// Parse a date and a time with its zone, as `date -Is`, `date --rfc-3339=ns` and `date '+%F %T %Z'` print them, to
/// Unix seconds. A parser for all of ISO 8601 would be dangerous: it takes `T18-15` for an hour with a zone.
fn parse_time(text: &[u8]) -> Option<i64> {
    let (date, rest) = text.split_at_checked("2027-12-25".len())?;
    let [b'T' | b't' | b' ', after_separator @ ..] = rest else { return None };
    let (time, zone) = split_where(after_separator.trim_ascii_start(), |b| !is_numeric(b) && b != b':' && b != b',');

    // `date -Ins` prints a decimal comma, and users omit the seconds. `parse_utc` accepts neither.
    let time_with_point: Vec<u8> = time.iter().map(|b| if *b == b',' { b'.' } else { *b }).collect();
    let omitted_seconds: &[u8] = if time.len() == "18:00".len() { b":00" } else { b"" };

    let as_if_utc = parse_utc(&[date, b"T", &time_with_point, omitted_seconds].concat())?;
    as_if_utc.checked_sub(parse_zone(zone.trim_ascii())?)
}

/// Parse `2027-12-25T18:00:00` as UTC to Unix seconds, rounded up. The year must be between 1970 and 9999.
fn parse_utc(text: &[u8]) -> Option<i64> {
    let time = humantime::parse_rfc3339_weak(std::str::from_utf8(text).ok()?).ok()?;
    let since_epoch = time.duration_since(UNIX_EPOCH).ok()?;
    let has_fraction = since_epoch.subsec_nanos() > 0;
    i64::try_from(since_epoch.as_secs()).ok()?.checked_add(i64::from(has_fraction))
}

/// Parse `Z`, `UTC`, `GMT`, `+01`, `+0130` or `+01:30` to seconds east of UTC. Other names of zones are refused,
/// because a name such as `CST` has several meanings.
fn parse_zone(zone: &[u8]) -> Option<i64> {
    let (sign, hours, minutes) = match *zone.to_ascii_uppercase() {
        [b'Z'] | [b'U', b'T', b'C'] | [b'G', b'M', b'T'] => return Some(0),
        [sign @ (b'+' | b'-'), h1, h2] => (sign, [h1, h2], *b"00"),
        [sign @ (b'+' | b'-'), h1, h2, m1, m2] | [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2] => {
            (sign, [h1, h2], [m1, m2])
        }
        _ => return None,
    };
    let hours = parse_decimal(&hours).ok()?;
    let minutes = parse_decimal(&minutes).ok()?;
    if hours > 23 || minutes > 59 {
        return None;
    }
    let seconds = i64::try_from(hours.saturating_mul(60).saturating_add(minutes).saturating_mul(60)).ok()?;
    Some(if sign == b'-' { seconds.saturating_neg() } else { seconds })
}

#[cfg(test)]
mod tests {
    use super::*;

    const BAD: Refusal = Refusal::Invalid;

    #[test]
    fn durations_are_numbers_with_units_and_a_bare_one_is_seconds() {
        let good = [
            ("0", 0),
            ("30", 30),
            ("007", 7),
            ("30s", 30),
            ("5m", 300),
            ("5min", 300),
            ("2h", 7_200),
            ("7d", 604_800),
            ("1w", 604_800),
            ("1h30m", 5_400),
            ("1h 30min", 5_400),
            ("2 days", 172_800),
            ("1hour  12min 5s", 4_325),
            ("1month", 2_630_016),
            ("1.5h", 5_400),
            ("2000ms", 2),
            (" 30\n", 30),
            ("30 S ", 30),
            ("5 Min", 300),
            ("30min 1H", 5_400),
            ("1 hour, 30 minutes", 5_400),
        ];
        for (text, seconds) in good {
            assert_eq!(parse_duration_ns(text.as_bytes()), Ok(seconds * SECOND_NS), "{text}");
        }
        assert_eq!(parse_duration_ns(b"18446744073"), Ok(18_446_744_073 * SECOND_NS));
        assert_eq!(parse_duration_ns(b"300ms"), Ok(300_000_000));
        assert_eq!(parse_duration_ns(b"0.000000001s"), Ok(1));
        let bad = [
            "",
            "s",
            "-1",
            "+1",
            "1e9y",
            "1.2.3h",
            ".5h",
            "1.",
            "1h30",
            "30 40s",
            "5M",
            "1h30M",
            "1,5h",
            "18446744073s 1000000000ns",
            "0x10",
            "٣",
            "18446744074",
            "300000000000000d",
            "99999999999999999999999999",
            "30\0",
        ];
        for text in bad {
            assert_eq!(parse_duration_ns(text.as_bytes()), Err(BAD), "{text:?}");
        }
    }

    #[test]
    fn sizes_are_bytes_or_have_one_unit() {
        let good = [
            ("0", 0),
            ("4096", 4096),
            ("64K", 64 << 10),
            ("4M", 4 << 20),
            ("4MiB", 4 << 20),
            ("4m", 4 << 20),
            ("4MB", 4_000_000),
            ("1.5G", 3 << 29),
            (" 4 M\n", 4 << 20),
            ("4mi", 4 << 20),
            ("4 gb", 4_000_000_000),
            ("7 Bytes", 7),
            ("18446744073709551615", u64::MAX),
        ];
        for (text, bytes) in good {
            assert_eq!(parse_size(text.as_bytes()), Ok(bytes), "{text}");
        }
        for text in ["", "M", "-1", "4 4", "4M/s", "4bb", "1,5G", "4X", "4M4K", "18446744073709551616", "99999999T"] {
            assert_eq!(parse_size(text.as_bytes()), Err(BAD), "{text:?}");
        }
    }

    #[test]
    fn durations_are_rounded_up_to_whole_seconds() {
        let table = [(0, 0), (1, 1), (SECOND_NS, 1), (SECOND_NS + 1, 2), (u64::MAX, 18_446_744_074)];
        for (ns, seconds) in table {
            assert_eq!(seconds_rounded_up(ns), seconds);
        }
    }
}
