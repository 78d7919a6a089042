//! Arithmetic on ranges of bytes.

use std::ops::Range;

pub(super) fn cut(parts: &mut Vec<Range<u64>>, range: &Range<u64>) {
    let rest = |part: &Range<u64>| [part.start..part.end.min(range.start), part.start.max(range.end)..part.end];
    if !range.is_empty() {
        *parts = parts.iter().flat_map(rest).filter(|part| !part.is_empty()).collect();
    }
}

pub(super) fn intersection(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}
