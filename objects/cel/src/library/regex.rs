//! Regular expressions, in time that grows with the text and the pattern, never faster.
//!
//! Compat: RE2 and the crate `regex` are one family. Where their syntax differs, patterns are
//! rewritten: see [`compiled`].

use regex::{Regex, RegexBuilder};

use super::{Arguments, Functions};
use crate::plan::PlanNode;
use crate::program::Failure;
use crate::run::EvalResult;
use crate::value::Value;

/// Bytes that one compiled pattern may take.
const SIZE_MAX: usize = 4 << 20;

pub(super) const FUNCTIONS: Functions = &[
    ("matches", |a| {
        let text = a.text(0)?;
        with_pattern(a, |pattern| Value::Bool(pattern.is_match(text)))
    }),
    ("find", |a| {
        let text = a.text(0)?;
        with_pattern(a, |pattern| {
            Value::text(pattern.find(text).map_or("", |found| found.as_str()))
        })
    }),
    ("findAll", |a| {
        let text = a.text(0)?;
        let count = if a.len() == 3 { a.int(2)? } else { -1 };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        with_pattern(a, |pattern| {
            let found = pattern.find_iter(text).take(count);
            Value::list(found.map(|found| Value::text(found.as_str())).collect())
        })
    }),
];

/// The pattern of a call where it is a constant: compiled once, not for every evaluation.
pub(crate) fn constant_pattern(function: &str, args: &[PlanNode]) -> Option<Result<Regex, String>> {
    match args.get(1) {
        Some(PlanNode::Constant(Value::String(pattern)))
            if matches!(function, "matches" | "find" | "findAll") =>
        {
            Some(compiled(pattern))
        }
        _ => None,
    }
}

fn with_pattern<'a>(
    arguments: &Arguments<'_, 'a>,
    run: impl Fn(&Regex) -> Value<'a>,
) -> EvalResult<'a> {
    if let Some(pattern) = arguments.pattern {
        return Ok(run(pattern));
    }
    let pattern = compiled(arguments.text(1)?);
    pattern.map(|pattern| run(&pattern)).map_err(Failure::error)
}

/// Compiles a pattern of RE2.
///
/// `\z`, `\pN` and the classes in brackets are the same in both. `\d`, `\s`, `\w` and `\b` mean
/// ASCII in RE2 only, and `\Q…\E` exists there only.
///
/// *Errors*: Go's words for the usual mistakes.
pub(crate) fn compiled(pattern: &str) -> Result<Regex, String> {
    let fail = |why: String| Err(format!("error parsing regexp: {why}"));
    if let Some(why) = repetition_fault(pattern) {
        return fail(why);
    }
    let built = RegexBuilder::new(&translated(pattern)).size_limit(SIZE_MAX).build();
    built.or_else(|error| fail(reason(&error, pattern)))
}

/// What RE2 refuses and the crate does not: an operator on an operator, and counts above 1000.
fn repetition_fault(pattern: &str) -> Option<String> {
    let bytes = pattern.as_bytes();
    let (mut at, mut operator, mut in_class) = (0, None, false);
    while let Some(byte) = bytes.get(at) {
        let start = at;
        at += 1;
        let repeats = match byte {
            b'\\' => {
                at += 1;
                false
            }
            b'[' => {
                in_class = true;
                false
            }
            b']' => {
                in_class = false;
                false
            }
            b'*' | b'+' => !in_class,
            b'?' => !in_class && start > 0 && bytes[start - 1] != b'(',
            b'{' if !in_class => {
                let inner = pattern.get(at..)?.split_once('}').map_or("", |(inner, _)| inner);
                let counts: Result<Vec<u32>, _> =
                    inner.split(',').filter(|count| !count.is_empty()).map(str::parse).collect();
                let counts = counts.ok().filter(|counts| !counts.is_empty());
                at += counts.as_ref().map_or(0, |_| inner.len() + 1);
                if counts.as_ref().is_some_and(|c| c.iter().any(|n| *n > 1000) || !c.is_sorted()) {
                    return Some(format!("invalid repeat count: `{}`", &pattern[start..at]));
                }
                counts.is_some()
            }
            _ => false,
        };
        if repeats && let Some(before) = operator {
            return Some(format!("invalid nested repetition operator: `{}`", &pattern[before..at]));
        }
        operator = repeats.then_some(start);
        // `*?` is one operator.
        at += usize::from(repeats && bytes.get(at) == Some(&b'?'));
    }
    None
}

fn reason(error: &regex::Error, pattern: &str) -> String {
    let text = error.to_string();
    let from = |part: &str| pattern.find(part).map_or(pattern, |at| &pattern[at..]);
    match text.lines().last().unwrap_or_default().trim_start_matches("error: ") {
        "unclosed group" => format!("missing closing ): `{pattern}`"),
        "unopened group" => format!("unexpected ): `{pattern}`"),
        "unclosed character class" => format!("missing closing ]: `{}`", from("[")),
        line if line.starts_with("look-around") => {
            let place = from("(?");
            format!("invalid or unsupported Perl syntax: `{}`", place.get(..3).unwrap_or(place))
        }
        line if line.starts_with("repetition operator missing") => {
            format!("missing argument to repetition operator: `{pattern}`")
        }
        line => format!("{line}: `{pattern}`"),
    }
}

fn translated(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len() + 8);
    let mut characters = pattern.chars().peekable();
    let mut in_class = false;
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('Q') if !in_class => {
                    let rest: String = characters.by_ref().collect();
                    let (literal, after) = rest.split_once("\\E").unwrap_or((&rest, ""));
                    out.push_str(&regex::escape(literal));
                    out.push_str(&translated(after));
                    return out;
                }
                Some('d') => out.push_str("[0-9]"),
                Some('D') => out.push_str("[^0-9]"),
                Some('s') => out.push_str("[\\t\\n\\f\\r ]"),
                Some('S') => out.push_str("[^\\t\\n\\f\\r ]"),
                Some('w') => out.push_str("[0-9A-Za-z_]"),
                Some('W') => out.push_str("[^0-9A-Za-z_]"),
                Some('b') if !in_class => out.push_str("(?-u:\\b)"),
                Some(other) => out.extend(['\\', other]),
                None => out.push('\\'),
            },
            '[' if in_class => {
                // A bracket in a class is itself, except for the start of `[:alpha:]`.
                let is_named = characters.peek() == Some(&':');
                out.push_str(if is_named { "[" } else { "\\[" });
                if is_named {
                    for inner in characters.by_ref() {
                        out.push(inner);
                        if inner == ']' {
                            break;
                        }
                    }
                }
            }
            '[' => {
                in_class = true;
                out.push('[');
                if characters.next_if_eq(&'^').is_some() {
                    out.push('^');
                }
                // A closing bracket at the start of a class is itself.
                if characters.next_if_eq(&']').is_some() {
                    out.push_str("\\]");
                }
            }
            ']' if in_class => {
                in_class = false;
                out.push(']');
            }
            // The crate has set operations in classes, RE2 has not.
            '&' | '~' if in_class => out.extend(['\\', character]),
            other => out.push(other),
        }
    }
    out
}
