//! Text for people: names that users chose, sizes, and errors of the system.

use std::fmt;

/// Text that is safe to print. Control characters become `\n` or `\u{1b}`, because they could move a cursor or imitate
/// other output. Bytes that are not UTF-8 become `\xff`.
pub fn printable(text: &[u8]) -> String {
    escaped(text, char::is_control)
}

/// Text that is valid Unicode. Bytes that are not UTF-8 become `\xff`.
pub fn unicode(text: &[u8]) -> String {
    escaped(text, |_| false)
}

fn escaped(text: &[u8], is_special: fn(char) -> bool) -> String {
    let mut escaped = String::new();
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_special(character) {
                escaped.extend(character.escape_default());
            } else {
                escaped.push(character);
            }
        }
        escaped.push_str(&chunk.invalid().escape_ascii().to_string());
    }
    escaped
}

/// A number of bytes as `ls -h` prints it and as quotas are set: in powers of 1024, rounded up.
pub fn size(bytes: u64) -> String {
    let units = [(1_u64 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    let Some((unit, suffix)) = units.into_iter().find(|(unit, _)| bytes >= *unit) else {
        return format!("{bytes}B");
    };

    let needs_decimal_place = bytes / unit < 10 && !bytes.is_multiple_of(unit);
    if needs_decimal_place {
        let tenths = (u128::from(bytes) * 10).div_ceil(unit.into());
        format!("{}.{}{suffix}", tenths / 10, tenths % 10)
    } else {
        format!("{}{suffix}", bytes.div_ceil(unit))
    }
}

/// The text of an error, for use within a sentence: `Permission denied (os error 13)` becomes `permission denied`.
pub fn plain(why: &dyn fmt::Display) -> String {
    let text = why.to_string();
    let without_number = text.split(" (os error").next().unwrap_or(&text);
    let mut characters = without_number.chars();
    let Some(first) = characters.next() else { return String::new() };
    first.to_lowercase().chain(characters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_other_encodings_are_escaped() {
        let name = b"a\n\x1b[31m \xc2\x9b\xc3\xa9\\ \xff";
        assert_eq!(printable(name), "a\\n\\u{1b}[31m \\u{9b}é\\ \\xff");
        assert_eq!(unicode(name), "a\n\x1b[31m \u{9b}é\\ \\xff");
    }

    #[test]
    fn sizes_are_short_and_never_too_small() {
        let sizes = [0, 1023, 1024, 1025, 10 << 10, (10 << 10) + 1, 3 << 29, 16 << 40, (2 << 30) - 1];
        assert_eq!(sizes.map(size), ["0B", "1023B", "1K", "1.1K", "10K", "11K", "1.5G", "16T", "2.0G"]);
    }
}
