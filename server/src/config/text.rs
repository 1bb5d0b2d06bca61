//! Parses flags and values as Go does, and suggests the closest known name for a typo.
//! Must not know: which flags exist.

use std::slice::Iter;

/// A flag on a command line, in the syntax that etcd and the Kubernetes components share.
#[derive(Debug, Clone, Copy)]
pub struct FlagToken<'a> {
    /// The name, without its one or two dashes.
    pub name: &'a str,
    /// The value, if it is part of the same word.
    pub attached: Option<&'a str>,
}

impl<'a> FlagToken<'a> {
    /// Splits `--name=value` or `--name`. Returns `None` for a word without a leading dash.
    pub fn split(word: &'a str) -> Option<Self> {
        let body = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
        let mut parts = body.splitn(2, '=');
        Some(Self { name: parts.next()?, attached: parts.next() })
    }

    /// Returns the flag's value. Without an attached value, a switch is true, and any other flag
    /// takes the next word, even if that word starts with a dash.
    pub fn take_value(self, is_switch: bool, rest: &mut Iter<'_, String>) -> Option<String> {
        let own = self.attached.or(is_switch.then_some("true"));
        own.map(str::to_owned).or_else(|| rest.next().cloned())
    }
}

/// The reason why a flag's number is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumberProblem {
    /// The value is not an integer.
    Form,
    /// The value is an integer outside the flag's range.
    Range,
}

/// Parses an integer as Go's flag package does, including `0x80000000`, `0b1`, `0o17`, `017` and
/// `1_000`.
pub(crate) fn go_integer(text: &str) -> Result<i128, NumberProblem> {
    let (sign, digits) = match text.strip_prefix(['+', '-']) {
        Some(digits) if text.starts_with('-') => (-1, digits),
        Some(digits) => (1, digits),
        None => (1, text),
    };
    let lower = digits.to_ascii_lowercase();
    let prefixes = [("0x", 16), ("0o", 8), ("0b", 2)];
    let prefixed =
        prefixes.iter().find_map(|(prefix, radix)| Some((lower.strip_prefix(prefix)?, *radix)));
    let (body, radix) = match prefixed {
        // An underscore may separate the base prefix from the digits.
        Some((body, radix)) => (body.strip_prefix('_').unwrap_or(body), radix),
        None if lower.len() > 1 && lower.starts_with('0') => (&lower[1..], 8),
        None => (lower.as_str(), 10),
    };
    let body = if radix == 8 { body.strip_prefix('_').unwrap_or(body) } else { body };
    let is_parted = body.split('_').all(|part| !part.is_empty());
    let plain = body.replace('_', "");
    if !is_parted || plain.is_empty() || !plain.chars().all(|digit| digit.is_digit(radix)) {
        return Err(NumberProblem::Form);
    }
    // The digits are valid, so the only possible error is overflow.
    let number = i128::from_str_radix(&plain, radix).map_err(|_| NumberProblem::Range)?;
    Ok(sign * number)
}

/// Reads a boolean as Go does: `1 t T true TRUE True` and their opposites.
pub fn go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Returns the known name with the smallest edit distance to `given`, if it is close enough to be a
/// likely typo.
pub fn nearest<'a>(given: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // Keep the allowed distance below the word's length, so that a short word does not match
    // everything.
    let allowed = (given.len() / 3).max(2).min(given.len().saturating_sub(1));
    known
        .map(|name| (edit_distance(given, name), name))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, name)| name)
}

fn edit_distance(left: &str, right: &str) -> usize {
    let right: Vec<char> = right.chars().collect();
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for (line, a) in left.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = line + 1;
        for (column, b) in right.iter().enumerate() {
            let substituted = diagonal + usize::from(a != *b);
            diagonal = row[column + 1];
            row[column + 1] = substituted.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[right.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_as_go_reads_them() {
        let cases = [
            ("0", Ok(0)),
            ("100", Ok(100)),
            ("-5", Ok(-5)),
            ("+5", Ok(5)),
            ("0x80000000", Ok(0x8000_0000)),
            ("0XfF", Ok(255)),
            ("0x_ff", Ok(255)),
            ("0b101", Ok(5)),
            ("0o17", Ok(15)),
            ("017", Ok(15)),
            ("1_000", Ok(1000)),
            ("99999999999999999999", Ok(99_999_999_999_999_999_999)),
            ("9999999999999999999999999999999999999999999", Err(NumberProblem::Range)),
            ("", Err(NumberProblem::Form)),
            ("-", Err(NumberProblem::Form)),
            ("_1", Err(NumberProblem::Form)),
            ("1__0", Err(NumberProblem::Form)),
            ("1_", Err(NumberProblem::Form)),
            ("0x", Err(NumberProblem::Form)),
            ("09", Err(NumberProblem::Form)),
            ("--1", Err(NumberProblem::Form)),
            ("1e3", Err(NumberProblem::Form)),
            ("8GiB", Err(NumberProblem::Form)),
        ];
        for (text, number) in cases {
            assert_eq!(go_integer(text), number, "{text}");
        }
    }

    #[test]
    fn typo_suggestion_finds_close_names_and_ignores_distant_ones() {
        let known = ["listen-client-urls", "listen-peer-urls", "name"];
        assert_eq!(nearest("listen-client-url", known.into_iter()), Some("listen-client-urls"));
        assert_eq!(nearest("nmae", known.into_iter()), Some("name"));
        assert_eq!(nearest("completely-different", known.into_iter()), None);
    }
}
