//! Patterns in Go's syntax (RE2's), matched by an engine that is as bounded as Go's: in time that
//! grows with the text alone.
//!
//! The engine's own syntax differs in little things: what `\d` is, what `{` and `[` mean where they
//! begin nothing. So a pattern is read here, refused in Go's words, and written again. It is
//! compiled when it is first needed: a server has thousands, and most are never asked.

use std::iter::Peekable;
use std::str::CharIndices;
use std::sync::{Arc, OnceLock};

use regex::{Regex, RegexBuilder};

/// Compat: Go's.
const REPEATED_MAX: u32 = 1000;
/// *Units*: bytes of one compiled pattern.
const COMPILED_BYTES_MAX: usize = 10 << 20;

/// A pattern that was read.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    text: Arc<str>,
    compiled: Arc<OnceLock<Option<Regex>>>,
}

impl Pattern {
    /// *Errors*: in Go's words, what is wrong with the text.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        PatternReader::new(text).read()?;
        Ok(Self { text: text.into(), compiled: Arc::default() })
    }

    /// The text that it was read from.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// Whether some part of a text matches. Nothing matches a pattern that is too large to be
    /// compiled.
    pub(super) fn matches(&self, text: &str) -> bool {
        let compile = || {
            let written = PatternReader::new(&self.text).read().ok()?;
            RegexBuilder::new(&written).size_limit(COMPILED_BYTES_MAX).build().ok()
        };
        self.compiled.get_or_init(compile).as_ref().is_some_and(|regex| regex.is_match(text))
    }
}

/// What stands before the place where the reader is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Before {
    /// Nothing that can be repeated.
    Nothing,
    /// Something that can.
    Atom,
    /// Something that is repeated already, by the operator that begins there.
    Repeated(usize),
}

struct PatternReader<'a> {
    text: &'a str,
    rest: Peekable<CharIndices<'a>>,
    written: String,
    before: Before,
    open_groups: usize,
}

type PatternResult<T = ()> = Result<T, String>;

fn refused<T>(why: &str, part: &str) -> PatternResult<T> {
    Err(format!("error parsing regexp: {why}: `{part}`"))
}

impl<'a> PatternReader<'a> {
    fn new(text: &'a str) -> Self {
        let (rest, written) = (text.char_indices().peekable(), String::with_capacity(text.len()));
        Self { text, rest, written, before: Before::Nothing, open_groups: 0 }
    }

    fn read(mut self) -> PatternResult<String> {
        while let Some((at, c)) = self.rest.next() {
            match c {
                '\\' => self.escape(at, false)?,
                '[' => self.class(at)?,
                '(' => self.group(at)?,
                ')' if self.open_groups == 0 => return refused("unexpected )", self.text),
                ')' => {
                    self.open_groups -= 1;
                    self.atom(")");
                }
                '*' | '+' | '?' => self.repeat(at, &c.to_string())?,
                '{' => match self.counts(at)? {
                    Some(operator) => self.repeat(at, operator)?,
                    None => self.atom("\\{"),
                },
                '|' => {
                    self.written.push(c);
                    self.before = Before::Nothing;
                }
                _ => self.atom(c.encode_utf8(&mut [0; 4])),
            }
        }
        if self.open_groups > 0 {
            return refused("missing closing )", self.text);
        }
        Ok(self.written)
    }

    fn atom(&mut self, written: &str) {
        self.written.push_str(written);
        self.before = Before::Atom;
    }

    /// Where the next character stands, or the end.
    fn here(&mut self) -> usize {
        self.rest.peek().map_or(self.text.len(), |(at, _)| *at)
    }

    fn skip_to(&mut self, end: usize) {
        while self.here() < end {
            self.rest.next();
        }
    }

    fn repeat(&mut self, at: usize, operator: &str) -> PatternResult {
        self.written.push_str(operator);
        if self.rest.next_if(|(_, c)| *c == '?').is_some() {
            self.written.push('?');
        }
        let end = self.here();
        match self.before {
            Before::Nothing => {
                refused("missing argument to repetition operator", &self.text[at..end])
            }
            Before::Repeated(first) => {
                refused("invalid nested repetition operator", &self.text[first..end])
            }
            Before::Atom => {
                self.before = Before::Repeated(at);
                Ok(())
            }
        }
    }

    /// `{2}`, `{2,}` or `{2,5}`; anything else is a brace.
    fn counts(&mut self, at: usize) -> PatternResult<Option<&'a str>> {
        let Some(length) = self.text[at..].find('}') else { return Ok(None) };
        let operator = &self.text[at..=at + length];
        let inner = &operator[1..length];
        let (least, most) = inner.split_once(',').unwrap_or((inner, inner));
        let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        if !digits(least) || !(most.is_empty() || digits(most)) {
            return Ok(None);
        }
        self.skip_to(at + length + 1);
        let count = |text: &str| text.parse().unwrap_or(u32::MAX);
        let (least, most) = (count(least), if most.is_empty() { None } else { Some(count(most)) });
        if least.max(most.unwrap_or(0)) > REPEATED_MAX || most.is_some_and(|most| most < least) {
            return refused("invalid repeat count", operator);
        }
        Ok(Some(operator))
    }

    /// `(`, `(?:`, `(?i)`, `(?P<name>` and their like.
    fn group(&mut self, at: usize) -> PatternResult {
        self.written.push('(');
        self.before = Before::Nothing;
        let Some(rest) = self.text[at..].strip_prefix("(?") else {
            self.open_groups += 1;
            return Ok(());
        };
        let named = rest.strip_prefix("P<").or_else(|| rest.strip_prefix('<'));
        let is_word = |name: &str| {
            !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        };
        if let Some(named) = named {
            let Some(end) = named.find('>') else {
                return refused("invalid named capture", &self.text[at..]);
            };
            let end_at = self.text.len() - named.len() + end + 1;
            if !is_word(&named[..end]) {
                return refused("invalid named capture", &self.text[at..end_at]);
            }
            self.skip_to(end_at);
            self.open_groups += 1;
            return Ok(());
        }
        let flags = rest.find(|c| !"imsU-".contains(c)).unwrap_or(rest.len());
        match rest[flags..].chars().next() {
            Some(end @ (':' | ')')) => {
                self.written.extend(["?", &rest[..flags]]);
                self.written.push(end);
                self.open_groups += usize::from(end == ':');
                self.skip_to(at + 2 + flags + 1);
                Ok(())
            }
            None => refused("invalid or unsupported Perl syntax", &self.text[at..]),
            Some(other) => {
                let end = at + 2 + flags + other.len_utf8();
                refused("invalid or unsupported Perl syntax", &self.text[at..end])
            }
        }
    }

    /// What follows a backslash, which is read.
    fn escape(&mut self, at: usize, in_class: bool) -> PatternResult {
        let Some((_, c)) = self.rest.next() else {
            return refused("trailing backslash at end of expression", "");
        };
        let written = match c {
            'd' => "[0-9]",
            'D' => "[^0-9]",
            's' => "[\\t\\n\\f\\r ]",
            'S' => "[^\\t\\n\\f\\r ]",
            'w' => "[0-9A-Za-z_]",
            'W' => "[^0-9A-Za-z_]",
            'b' if !in_class => "(?-u:\\b)",
            'B' if !in_class => "\\B",
            'A' if !in_class => "\\A",
            'z' if !in_class => "\\z",
            'C' if !in_class => "(?s:.)",
            'Q' if !in_class => return self.literal(),
            'p' | 'P' => return self.unicode_class(at, c),
            _ => {
                let literal = self.escaped(at, c)?;
                self.push_literal(literal);
                return Ok(());
            }
        };
        self.atom(written);
        Ok(())
    }

    /// `\Q…\E`: everything between stands for itself.
    fn literal(&mut self) -> PatternResult {
        let from = self.here();
        let length = self.text[from..].find("\\E");
        let end = length.map_or(self.text.len(), |length| from + length);
        for c in self.text[from..end].chars() {
            self.push_literal(c);
        }
        self.skip_to(end + if length.is_some() { 2 } else { 0 });
        Ok(())
    }

    fn push_literal(&mut self, c: char) {
        self.written.push_str(&regex::escape(c.encode_utf8(&mut [0; 4])));
        self.before = Before::Atom;
    }

    /// `\pL`, `\p{Greek}`, `\p{^Greek}`.
    fn unicode_class(&mut self, at: usize, letter: char) -> PatternResult {
        let from = self.here();
        let length = match self.text[from..].strip_prefix('{') {
            Some(rest) => rest.find('}').map(|end| end + 2),
            None => self.text[from..].chars().next().map(char::len_utf8),
        };
        let Some(length) = length else {
            return refused("invalid character class range", &self.text[at..]);
        };
        self.skip_to(from + length);
        let name = self.text[from..from + length].trim_matches(['{', '}']);
        let (is_negated, name) = name.strip_prefix('^').map_or((false, name), |rest| (true, rest));
        let letter = if is_negated == (letter == 'P') { 'p' } else { 'P' };
        let written = format!("\\{letter}{{{name}}}");
        if Regex::new(&written).is_err() {
            return refused("invalid character class range", &self.text[at..from + length]);
        }
        self.atom(&written);
        Ok(())
    }

    /// The one character that an escape stands for.
    fn escaped(&mut self, at: usize, c: char) -> PatternResult<char> {
        let from = self.here();
        let is_octal = |text: &str| text.starts_with(|c: char| ('0'..='7').contains(&c));
        let number = |digits: &str, radix| u32::from_str_radix(digits, radix).ok();
        let found = match c {
            'a' => Some('\u{7}'),
            'f' => Some('\u{c}'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\u{b}'),
            '0' | '1'..='7' if c == '0' || is_octal(&self.text[from..]) => {
                let digits = self.text[from..].bytes().take(2);
                let digits = digits.take_while(|b| (b'0'..=b'7').contains(b)).count();
                self.skip_to(from + digits);
                number(&self.text[from - 1..from + digits], 8).and_then(char::from_u32)
            }
            'x' => {
                let rest = &self.text[from..];
                let (digits, length) = match rest.strip_prefix('{') {
                    Some(inner) => inner.find('}').map(|end| (&inner[..end], end + 2)),
                    None => rest.get(..2).map(|digits| (digits, 2)),
                }
                .unwrap_or(("", 0));
                self.skip_to(from + length);
                number(digits, 16).and_then(char::from_u32)
            }
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => Some(c),
            _ => None,
        };
        let end = self.here();
        found.map_or_else(|| refused("invalid escape sequence", &self.text[at..end]), Ok)
    }

    /// `[…]`, whose first bracket is read.
    fn class(&mut self, at: usize) -> PatternResult {
        self.written.push('[');
        if self.rest.next_if(|(_, c)| *c == '^').is_some() {
            self.written.push('^');
        }
        let mut is_first = true;
        loop {
            let from = self.here();
            match self.rest.next() {
                None => return refused("missing closing ]", &self.text[at..]),
                Some((_, ']')) if !is_first => break,
                Some((_, '[')) if self.text[from..].starts_with("[:") => self.named_class(from)?,
                Some((_, '\\')) if self.text[from + 1..].starts_with(SETS) => {
                    self.escape(from, true)?;
                }
                Some((_, c)) => self.range(from, c)?,
            }
            is_first = false;
        }
        self.atom("]");
        Ok(())
    }

    /// `[:alpha:]`
    fn named_class(&mut self, from: usize) -> PatternResult {
        let Some(length) = self.text[from..].find(":]") else {
            self.push_literal('[');
            return Ok(());
        };
        let end = from + length + 2;
        let name = &self.text[from..end];
        if Regex::new(&format!("[{name}]")).is_err() {
            return refused("invalid character class range", name);
        }
        self.written.push_str(name);
        self.skip_to(end);
        Ok(())
    }

    /// A character of a class, or the first of a range.
    fn range(&mut self, from: usize, c: char) -> PatternResult {
        let first = if c == '\\' { self.escaped_in_class(from)? } else { c };
        let rest = &self.text[self.here()..];
        self.push_literal(first);
        if !rest.starts_with('-') || rest.starts_with("-]") || rest.len() < 2 {
            return Ok(());
        }
        self.rest.next();
        let last_at = self.here();
        let last = match self.rest.next() {
            Some((_, '\\')) => self.escaped_in_class(last_at)?,
            Some((_, c)) => c,
            None => return refused("missing closing ]", &self.text[from..]),
        };
        if last < first {
            let end = self.here();
            return refused("invalid character class range", &self.text[from..end]);
        }
        self.written.push('-');
        self.push_literal(last);
        Ok(())
    }

    fn escaped_in_class(&mut self, at: usize) -> PatternResult<char> {
        match self.rest.next() {
            Some((_, c)) => self.escaped(at, c),
            None => refused("trailing backslash at end of expression", ""),
        }
    }
}

/// Letters that stand for many characters behind a backslash.
const SETS: [char; 8] = ['d', 'D', 's', 'S', 'w', 'W', 'p', 'P'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        let table = [
            ("^[a-z]{2,4}$", "abc", true),
            ("^[a-z]{2,4}$", "a", false),
            (r"^\d+$", "٣", false),
            (r"^\w+\-[_\.]$", "a-.", true),
            ("^a{,2}$", "a{,2}", true),
            ("[[a&&b]", "&", true),
            ("^[]a-]+$", "]-a", true),
            (r"^(?i:ABC)\Q.*\E$", "abc.*", true),
            (r"^[\d\-z]+$", "1-z", true),
            (r"^\x41\101\p{Greek}$", "AAα", true),
            ("^(?P<a>x|y)$", "y", true),
            ("^[a-c-e]+$", "b-e", true),
        ];
        for (pattern, text, wanted) in table {
            let read = Pattern::read(pattern).expect(pattern);
            assert_eq!(read.matches(text), wanted, "{pattern} on {text}");
        }
    }

    #[test]
    fn what_is_no_pattern_is_refused_in_gos_words() {
        let table = [
            ("a(b", "missing closing ): `a(b`"),
            ("a)b", "unexpected ): `a)b`"),
            ("[a", "missing closing ]: `[a`"),
            ("*a", "missing argument to repetition operator: `*`"),
            ("a**", "invalid nested repetition operator: `**`"),
            ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
            (r"\q", r"invalid escape sequence: `\q`"),
            (r"\1", r"invalid escape sequence: `\1`"),
            ("[z-a]", "invalid character class range: `z-a`"),
            ("a{1001}", "invalid repeat count: `{1001}`"),
            ("a\\", "trailing backslash at end of expression: ``"),
        ];
        for (pattern, wanted) in table {
            let refusal = Pattern::read(pattern).expect_err(pattern);
            assert_eq!(refusal, format!("error parsing regexp: {wanted}"));
        }
    }
}
