//! Translates a pattern from Go's syntax into that of the crate `regex-syntax`.
//!
//! The two differ in details, such as the meaning of `\d`, and of a `{` or `[` that does not start
//! a repetition or a class. An invalid pattern is rejected with Go's message.

use std::iter::Peekable;
use std::str::CharIndices;

use regex_syntax::hir::{Class, ClassUnicodeRange, HirKind};

use super::RegexError;

/// The maximum repeat count, multiplied across nested repetitions, as in Go.
const REPEATED_MAX: u32 = 1000;
/// The maximum nesting depth of groups. The compiler recurses for each level.
const DEPTH_MAX: usize = 64;
/// The maximum total number of ranges in the Unicode classes of a pattern. `\pL` has about 700.
const UNICODE_RANGES_MAX: usize = 250_000;
/// The maximum number of characters in the ranges and Unicode classes of a case-insensitive
/// pattern. The parser case-folds each character.
const FOLDED_MAX: usize = 20_000_000;

/// A character class that matches nothing.
const EMPTY_CLASS: &str = "[a&&b]";
/// The letters that stand for a set of characters after a backslash.
const SETS: [char; 8] = ['d', 'D', 's', 'S', 'w', 'W', 'p', 'P'];
const NAMED_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

pub(super) fn translate(pattern: &str) -> PatternResult<String> {
    PatternReader::new(pattern).read()
}

/// The kind of the previous pattern element, which determines whether a repetition operator may
/// follow.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PreviousElement {
    /// There is no element that can be repeated.
    Nothing,
    /// An element that can be repeated. `copies` is the repeat count of the repetitions inside it.
    Atom { copies: u32 },
    /// An element that is already repeated by the operator at this offset.
    Repeated(usize),
}

struct PatternReader<'a> {
    text: &'a str,
    rest: Peekable<CharIndices<'a>>,
    written: String,
    before: PreviousElement,
    /// The largest repeat count inside each open group.
    open_groups: Vec<u32>,
    unicode_ranges: usize,
    /// The number of characters counted towards `FOLDED_MAX`, or `None` before the first `i` flag.
    folded: Option<usize>,
    /// The offset of the last `:]`. No named class begins after it.
    last_name_end: usize,
}

type PatternResult<T = ()> = Result<T, RegexError>;

fn invalid<T>(reason: &str, part: &str) -> PatternResult<T> {
    Err(RegexError::new(reason, part))
}

impl<'a> PatternReader<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            text,
            rest: text.char_indices().peekable(),
            written: String::with_capacity(text.len()),
            before: PreviousElement::Nothing,
            open_groups: Vec::new(),
            unicode_ranges: 0,
            folded: None,
            last_name_end: text.rfind(":]").unwrap_or(0),
        }
    }

    fn read(mut self) -> PatternResult<String> {
        while let Some((at, c)) = self.rest.next() {
            match c {
                '\\' => self.escape(at, false)?,
                '[' => self.class(at)?,
                '(' => self.group(at)?,
                ')' => self.close_group()?,
                '*' | '+' | '?' => self.repeat(at, &c.to_string(), Some(1))?,
                '{' => match self.counts(at)? {
                    Some((operator, copies)) => self.repeat(at, operator, copies)?,
                    None => self.atom("\\{"),
                },
                '|' => {
                    // Without the empty capture, the parser would factor out a common prefix such
                    // as `.*`, which changes the match that is preferred.
                    self.written.push_str("|()");
                    self.before = PreviousElement::Nothing;
                }
                _ => self.atom(c.encode_utf8(&mut [0; 4])),
            }
        }
        if !self.open_groups.is_empty() {
            return invalid("missing closing )", self.text);
        }
        Ok(self.written)
    }

    fn atom(&mut self, written: &str) {
        self.written.push_str(written);
        self.before = PreviousElement::Atom { copies: 1 };
    }

    /// Returns the offset of the next character, or the pattern's length.
    fn offset(&mut self) -> usize {
        self.rest.peek().map_or(self.text.len(), |(at, _)| *at)
    }

    fn skip_to(&mut self, end: usize) {
        while self.offset() < end {
            self.rest.next();
        }
    }

    /// Writes a repetition operator. `copies` is its repeat count, or `None` if it repeats zero
    /// times.
    fn repeat(&mut self, at: usize, operator: &str, copies: Option<u32>) -> PatternResult {
        self.written.push_str(operator);
        if self.rest.next_if(|(_, c)| *c == '?').is_some() {
            self.written.push('?');
        }
        let end = self.offset();
        match self.before {
            PreviousElement::Nothing => {
                invalid("missing argument to repetition operator", &self.text[at..end])
            }
            PreviousElement::Repeated(first) => {
                invalid("invalid nested repetition operator", &self.text[first..end])
            }
            PreviousElement::Atom { copies: inner } => {
                let copies = copies.map_or(1, |copies| copies * inner);
                if copies > REPEATED_MAX {
                    return invalid("invalid repeat count", &self.text[at..end]);
                }
                self.count_in_group(copies);
                self.before = PreviousElement::Repeated(at);
                Ok(())
            }
        }
    }

    fn count_in_group(&mut self, copies: u32) {
        if let Some(most) = self.open_groups.last_mut() {
            *most = copies.max(*most);
        }
    }

    /// Reads `{2}`, `{2,}` or `{2,5}`, and returns it with its number of copies. Any other brace is
    /// a literal.
    fn counts(&mut self, at: usize) -> PatternResult<Option<(&'a str, Option<u32>)>> {
        let rest = &self.text[at + 1..];
        let length = rest.find(|c: char| !c.is_ascii_digit() && c != ',').unwrap_or(rest.len());
        let (inner, after) = rest.split_at(length);
        let (least, most) = inner.split_once(',').unwrap_or((inner, inner));
        let is_number = |text: &str| {
            text == "0" || (text.starts_with(|c| ('1'..='9').contains(&c)) && !text.contains(','))
        };
        if !after.starts_with('}') || !is_number(least) || !(most.is_empty() || is_number(most)) {
            return Ok(None);
        }
        let operator = &self.text[at..at + length + 2];
        self.skip_to(at + operator.len());
        let count = |text: &str| text.parse().unwrap_or(u32::MAX);
        let (least, most) = (count(least), if most.is_empty() { None } else { Some(count(most)) });
        if least.max(most.unwrap_or(0)) > REPEATED_MAX || most.is_some_and(|most| most < least) {
            return invalid("invalid repeat count", operator);
        }
        Ok(Some((operator, (most != Some(0)).then(|| most.unwrap_or(least).max(1)))))
    }

    /// Translates the start of a group, such as `(`, `(?:`, `(?i)` or `(?P<name>`. No translated
    /// group captures.
    fn group(&mut self, at: usize) -> PatternResult {
        self.before = PreviousElement::Nothing;
        let Some(rest) = self.text[at..].strip_prefix("(?") else { return self.open_group("") };
        let is_word = |name: &str| {
            !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        };
        if let Some(named) = rest.strip_prefix("P<").or_else(|| rest.strip_prefix('<')) {
            let Some(end) = named.find('>') else {
                return invalid("invalid named capture", &self.text[at..]);
            };
            let end_at = self.text.len() - named.len() + end + 1;
            if !is_word(&named[..end]) {
                return invalid("invalid named capture", &self.text[at..end_at]);
            }
            self.skip_to(end_at);
            return self.open_group("");
        }
        let length = rest.find(|c| !"imsU-".contains(c)).unwrap_or(rest.len());
        let next = rest[length..].chars().next();
        let end = at + 2 + length + next.map_or(0, char::len_utf8);
        self.skip_to(end);
        if rest[..length].contains('i') {
            self.folded.get_or_insert(0);
        }
        match (distinct_flags(&rest[..length]), next) {
            (Some(flags), Some(':')) => self.open_group(&flags),
            (Some(flags), Some(')')) => {
                if !flags.is_empty() {
                    self.written.extend(["(?", &flags, ")"]);
                }
                Ok(())
            }
            _ => invalid("invalid or unsupported Perl syntax", &self.text[at..end]),
        }
    }

    fn open_group(&mut self, flags: &str) -> PatternResult {
        if self.open_groups.len() == DEPTH_MAX {
            return invalid("expression nests too deeply", self.text);
        }
        self.open_groups.push(1);
        self.written.extend(["(?", flags, ":"]);
        Ok(())
    }

    fn close_group(&mut self) -> PatternResult {
        let Some(copies) = self.open_groups.pop() else {
            return invalid("unexpected )", self.text);
        };
        self.written.push(')');
        self.before = PreviousElement::Atom { copies };
        // Go ignores the repetitions inside a group that is repeated zero times.
        let rest = &self.text[self.offset()..];
        if !rest.starts_with("{0}") && !rest.starts_with("{0,0}") {
            self.count_in_group(copies);
        }
        Ok(())
    }

    /// Translates an escape sequence. The caller has consumed its backslash.
    fn escape(&mut self, at: usize, in_class: bool) -> PatternResult {
        let Some((_, c)) = self.rest.next() else {
            return invalid("trailing backslash at end of expression", "");
        };
        let written = match c {
            'd' => "[0-9]",
            'D' => "[^0-9]",
            's' => "[\\t\\n\\f\\r ]",
            'S' => "[^\\t\\n\\f\\r ]",
            'w' => "[0-9A-Za-z_]",
            'W' => "[^0-9A-Za-z_]",
            'b' if !in_class => "(?-u:\\b)",
            'B' if !in_class => "(?-u:\\B)",
            'A' if !in_class => "\\A",
            'z' if !in_class => "\\z",
            'C' if !in_class => "(?s:.)",
            'Q' if !in_class => return self.literal(),
            'p' | 'P' => return self.unicode_class(at, c),
            _ => {
                match char::from_u32(self.escaped(at, c)?) {
                    Some(literal) => self.push_literal(literal),
                    None => self.atom(EMPTY_CLASS),
                }
                return Ok(());
            }
        };
        self.atom(written);
        Ok(())
    }

    /// Translates the literal text between `\Q` and `\E`.
    fn literal(&mut self) -> PatternResult {
        let from = self.offset();
        let length = self.text[from..].find("\\E");
        let end = length.map_or(self.text.len(), |length| from + length);
        for c in self.text[from..end].chars() {
            self.push_literal(c);
        }
        self.skip_to(end + if length.is_some() { 2 } else { 0 });
        Ok(())
    }

    fn push_literal(&mut self, c: char) {
        self.written.push_str(&regex_syntax::escape(c.encode_utf8(&mut [0; 4])));
        self.before = PreviousElement::Atom { copies: 1 };
    }

    /// Translates a Unicode class, such as `\pL`, `\p{Greek}` or `\p{^Greek}`.
    fn unicode_class(&mut self, at: usize, letter: char) -> PatternResult {
        let from = self.offset();
        let length = match self.text[from..].strip_prefix('{') {
            Some(rest) => rest.find('}').map(|end| end + 2),
            None => self.text[from..].chars().next().map(char::len_utf8),
        };
        let Some(length) = length else {
            return invalid("invalid character class range", &self.text[at..]);
        };
        self.skip_to(from + length);
        let name = self.text[from..from + length].trim_matches(['{', '}']);
        let (is_negated, name) = name.strip_prefix('^').map_or((false, name), |rest| (true, rest));
        let letter = if is_negated == (letter == 'P') { 'p' } else { 'P' };
        let written = format!("\\{letter}{{{name}}}");
        let Ok(class) = regex_syntax::parse(&written) else {
            return invalid("invalid character class range", &self.text[at..from + length]);
        };
        if let HirKind::Class(Class::Unicode(class)) = class.kind() {
            self.unicode_ranges += class.ranges().len();
            // The parser folds a class before it negates it.
            let size: usize = class.iter().map(ClassUnicodeRange::len).sum();
            self.count_folded(if letter == 'p' {
                size
            } else {
                0x11_0000_usize.saturating_sub(size)
            })?;
        }
        if self.unicode_ranges > UNICODE_RANGES_MAX {
            return Err(RegexError::too_large(self.text));
        }
        self.atom(&written);
        Ok(())
    }

    fn count_folded(&mut self, characters: usize) -> PatternResult {
        self.folded = self.folded.map(|folded| folded + characters);
        if self.folded > Some(FOLDED_MAX) {
            return Err(RegexError::too_large(self.text));
        }
        Ok(())
    }

    /// Returns the code point that an escape stands for. It may be a surrogate.
    fn escaped(&mut self, at: usize, c: char) -> PatternResult<u32> {
        let from = self.offset();
        let is_octal = |text: &str| text.starts_with(|c: char| ('0'..='7').contains(&c));
        let number = |digits: &str, radix| u32::from_str_radix(digits, radix).ok();
        let found = match c {
            'a' => Some(0x07),
            'f' => Some(0x0c),
            'n' => Some(0x0a),
            'r' => Some(0x0d),
            't' => Some(0x09),
            'v' => Some(0x0b),
            '0' | '1'..='7' if c == '0' || is_octal(&self.text[from..]) => {
                let digits = self.text[from..].bytes().take(2);
                let digits = digits.take_while(|b| (b'0'..=b'7').contains(b)).count();
                self.skip_to(from + digits);
                number(&self.text[from - 1..from + digits], 8)
            }
            'x' => {
                let rest = &self.text[from..];
                let (digits, length) = match rest.strip_prefix('{') {
                    Some(inner) => inner.find('}').map(|end| (&inner[..end], end + 2)),
                    None => rest.get(..2).map(|digits| (digits, 2)),
                }
                .unwrap_or(("", 0));
                self.skip_to(from + length);
                number(digits, 16).filter(|code| *code <= char::MAX.into())
            }
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => Some(c.into()),
            _ => None,
        };
        let end = self.offset();
        found.map_or_else(|| invalid("invalid escape sequence", &self.text[at..end]), Ok)
    }

    /// Translates a class in brackets. The caller has consumed the opening bracket.
    fn class(&mut self, at: usize) -> PatternResult {
        self.written.push('[');
        if self.rest.next_if(|(_, c)| *c == '^').is_some() {
            self.written.push('^');
        }
        let mut is_first = true;
        loop {
            let from = self.offset();
            match self.rest.next() {
                None => return invalid("missing closing ]", &self.text[at..]),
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

    /// Translates a named class, such as `[:alpha:]`.
    fn named_class(&mut self, from: usize) -> PatternResult {
        let rest = (from + 2 <= self.last_name_end).then(|| &self.text[from + 2..]);
        let Some((inner, _)) = rest.and_then(|rest| rest.split_once(":]")) else {
            return self.push_range('['.into(), '['.into());
        };
        let end = from + inner.len() + 4;
        let name = &self.text[from..end];
        if !NAMED_CLASSES.contains(&inner.strip_prefix('^').unwrap_or(inner)) {
            return invalid("invalid character class range", name);
        }
        self.written.push_str(name);
        self.skip_to(end);
        Ok(())
    }

    /// Translates a character of a class, or the range that begins with it.
    fn range(&mut self, from: usize, c: char) -> PatternResult {
        let first = if c == '\\' { self.escaped_in_class(from)? } else { c.into() };
        let rest = &self.text[self.offset()..];
        if !rest.starts_with('-') || rest.starts_with("-]") || rest.len() < 2 {
            return self.push_range(first, first);
        }
        self.rest.next();
        let last_at = self.offset();
        let last = match self.rest.next() {
            Some((_, '\\')) => self.escaped_in_class(last_at)?,
            Some((_, c)) => c.into(),
            None => return invalid("missing closing ]", &self.text[from..]),
        };
        if last < first {
            let end = self.offset();
            return invalid("invalid character class range", &self.text[from..end]);
        }
        self.push_range(first, last)
    }

    /// Writes a range of a class, without the surrogates, which no text contains.
    fn push_range(&mut self, first: u32, last: u32) -> PatternResult {
        let start = char::from_u32(first).unwrap_or('\u{e000}');
        let end = char::from_u32(last).unwrap_or('\u{d7ff}');
        let range = format!("\\x{{{:x}}}-\\x{{{:x}}}", u32::from(start), u32::from(end));
        match self.folded {
            _ if start > end => self.written.push_str(EMPTY_CLASS),
            // Wrap the range in its own class, so that the parser case-folds it separately from an
            // adjacent `\W`.
            Some(_) => self.written.extend(["[", &range, "]"]),
            None => self.written.push_str(&range),
        }
        self.count_folded((last - first) as usize)
    }

    fn escaped_in_class(&mut self, at: usize) -> PatternResult<u32> {
        match self.rest.next() {
            Some((_, c)) => self.escaped(at, c),
            None => invalid("trailing backslash at end of expression", ""),
        }
    }
}

/// Returns flags such as `is-m` with each letter at most once, or `None` if they are invalid.
fn distinct_flags(flags: &str) -> Option<String> {
    let (set, cleared) = flags.split_once('-').unwrap_or((flags, ""));
    if flags.ends_with('-') || cleared.contains('-') {
        return None;
    }
    let set = "imsU".chars().filter(|flag| set.contains(*flag) && !cleared.contains(*flag));
    let minus = (!cleared.is_empty()).then_some('-');
    Some(set.chain(minus).chain("imsU".chars().filter(|flag| cleared.contains(*flag))).collect())
}
