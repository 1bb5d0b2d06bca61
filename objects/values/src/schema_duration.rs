//! Parses the strings that a schema declares with `format: duration`, such as `1m30s` or `2 weeks`.

const SECOND: i64 = 1_000_000_000;

/// The abbreviations of each unit, the start of its full name, and its length in nanoseconds.
const UNITS: [(&[&str], &str, i64); 8] = [
    (&["ns"], "nano", 1),
    (&["us", "µs"], "micro", 1000),
    (&["ms"], "milli", 1_000_000),
    (&["s"], "sec", SECOND),
    (&["m"], "min", 60 * SECOND),
    (&["h", "hr"], "hour", 3600 * SECOND),
    (&["d"], "day", 24 * 3600 * SECOND),
    (&["w", "wk"], "week", 7 * 24 * 3600 * SECOND),
];

/// Returns the duration in nanoseconds, or `None` if the text names no duration.
///
/// Compat: if the text is not in Go's syntax, every number that is followed by a unit counts, all
/// other text is ignored, and the sum wraps around.
pub fn parse(text: &str) -> Option<i64> {
    if let Ok(nanos) = crate::duration::parse(text) {
        return Some(nanos);
    }
    let (mut rest, mut sum) = (text, None);
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (digits, after) = split_while(&rest[start..], |c| c.is_ascii_digit());
        let word;
        (word, rest) =
            split_while(after.trim_ascii_start(), |c| c.is_ascii_alphabetic() || c == 'µ');
        if word.is_empty() {
            continue;
        }
        let (count, word) = (digits.parse::<i64>().ok()?, word.to_ascii_lowercase());
        for (abbreviations, name, nanos) in UNITS {
            if abbreviations.contains(&word.as_str()) || word.starts_with(name) {
                sum = Some(count.wrapping_mul(nanos).wrapping_add(sum.unwrap_or(0)));
            }
        }
    }
    sum
}

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}
