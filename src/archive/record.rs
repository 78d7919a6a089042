//! The records of extended headers, and how numbers, times and names are written in them.
//!
//! A record is `LENGTH KEY=VALUE\n`, where the length counts the whole record, including its own digits: `12
//! uid=1000\n`. The length tells where the record ends, so a value may contain any byte.

use keelfs_fs::Timestamp;

const NANOS_PER_SECOND: u32 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PaxRecord<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
}

pub fn encode<'a>(records: impl IntoIterator<Item = PaxRecord<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for PaxRecord { key, value } in records {
        // The 3 counts the space, the equals sign, and the newline.
        let rest = key.len() + value.len() + 3;
        // Adding its own digits can make the length a digit longer.
        let mut length = rest + 1;
        while length != rest + length.to_string().len() {
            length = rest + length.to_string().len();
        }
        bytes.extend(length.to_string().bytes());
        bytes.push(b' ');
        bytes.extend(key);
        bytes.push(b'=');
        bytes.extend(value);
        bytes.push(b'\n');
    }
    bytes
}

pub fn decode(mut bytes: &[u8]) -> Option<Vec<PaxRecord<'_>>> {
    let mut records = Vec::new();
    // Zeros may follow the last record, because some programs include their padding in the size of the header's data.
    while bytes.iter().any(|byte| *byte != 0) {
        let space = bytes.iter().position(|byte| *byte == b' ')?;
        let length = number(&bytes[..space])? as usize;
        let record = bytes.get(space + 1..length)?.strip_suffix(b"\n")?;
        let equals = record.iter().position(|byte| *byte == b'=')?;
        records.push(PaxRecord { key: &record[..equals], value: &record[equals + 1..] });
        bytes = &bytes[length..];
    }
    Some(records)
}

pub fn number(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// The text of a time: seconds since 1970, with nine digits after the point unless these are all 0.
pub fn time(Timestamp { seconds, nanos }: Timestamp) -> String {
    match (seconds < 0, nanos) {
        (_, 0) => seconds.to_string(),
        (false, _) => format!("{seconds}.{nanos:09}"),
        // In the text, the minus sign applies to the fraction too. So -5 s plus 6 ns is written as -4.999999994.
        (true, _) => format!("-{}.{:09}", (seconds + 1).unsigned_abs(), NANOS_PER_SECOND - nanos),
    }
}

/// The reverse of [`time`]. Digits beyond the nanoseconds are ignored.
pub fn parse_time(text: &[u8]) -> Option<Timestamp> {
    let (is_negative, text) = match text.strip_prefix(b"-") {
        Some(text) => (true, text),
        None => (false, text),
    };
    let mut parts = text.splitn(2, |byte| *byte == b'.');
    let seconds = i128::from(number(parts.next()?)?);
    let mut digits = parts.next().unwrap_or_default().to_vec();
    digits.resize(9, b'0');
    let nanos = number(&digits)? as u32;

    let (seconds, nanos) = match (is_negative, nanos) {
        (false, _) => (seconds, nanos),
        (true, 0) => (-seconds, nanos),
        (true, _) => (-seconds - 1, NANOS_PER_SECOND - nanos),
    };
    Some(Timestamp { seconds: seconds.try_into().ok()?, nanos })
}

/// The name of an extended attribute may have any byte, but a key ends at the first `=`.
pub fn escaped(name: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(name.len());
    for byte in name {
        match byte {
            b'%' => escaped.extend(b"%25"),
            b'=' => escaped.extend(b"%3D"),
            byte => escaped.push(*byte),
        }
    }
    escaped
}

/// The reverse of [`escaped`]. It decodes every `%XX`, because bsdtar escapes many more bytes than `%` and `=`.
pub fn unescaped(key: &[u8]) -> Vec<u8> {
    percent_encoding::percent_decode(key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_include_the_length_of_their_length() {
        for length in [0, 1, 90, 91, 92, 93, 94, 95, 990, 991, 992, 993, 9990] {
            let value = vec![b'\n'; length];
            let records = [PaxRecord { key: b"k", value: &value }, PaxRecord { key: b"", value: b"=" }];
            assert_eq!(decode(&encode(records)).unwrap(), records);
        }
        for damaged in [&b"5 a=b"[..], b"9 a=b\n", b"a=b\n", b"6 abc\n", b" a=b\n"] {
            assert_eq!(decode(damaged), None, "{}", damaged.escape_ascii());
        }
    }

    #[test]
    fn times_before_1970_have_nanoseconds_too() {
        let table = [
            (0, 0, "0"),
            (7, 5, "7.000000005"),
            (-5, 0, "-5"),
            (-5, 6, "-4.999999994"),
            (-1, 1, "-0.999999999"),
            (i64::MIN, 0, "-9223372036854775808"),
        ];
        for (seconds, nanos, text) in table {
            let at = Timestamp { seconds, nanos };
            assert_eq!(time(at), text);
            assert_eq!(parse_time(text.as_bytes()), Some(at));
        }
    }
}
