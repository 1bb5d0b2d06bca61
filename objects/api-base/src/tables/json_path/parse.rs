//! Parses JSONPath templates with the grammar of client-go.
//!
//! Invariant: recursion is bounded by [`DEPTH_MAX`].

use schema::Value;

use super::{Filter, JsonPathStep, Slice};

/// The maximum number of filters and brackets around an expression.
const DEPTH_MAX: usize = 8;

/// Parses the expression of a column, which kube-apiserver puts in braces to form a template.
///
/// Compat: an expression can close these braces and open others, as `.a}/{.b` does. The whole
/// template must be valid, but only its first result is used.
pub(super) fn parse_expression(text: &str, depth: usize) -> Option<Vec<JsonPathStep>> {
    if depth > DEPTH_MAX {
        return None;
    }
    let template = format!("{text}}}");
    let mut parser = JsonPathParser { rest: &template, depth };
    let mut steps = parser.parse_action()?;
    let mut continues = steps.contains(&JsonPathStep::Range);
    while let Some((between, rest)) = parser.rest.split_once('{') {
        parser.rest = rest;
        let next = parser.parse_action()?;
        let is_used = continues && between.is_empty();
        continues = is_used && next.contains(&JsonPathStep::Range);
        if is_used {
            steps.extend(next);
        }
    }
    Some(steps)
}

struct JsonPathParser<'t> {
    rest: &'t str,
    depth: usize,
}

impl<'t> JsonPathParser<'t> {
    /// Parses the steps up to and including the closing brace.
    fn parse_action(&mut self) -> Option<Vec<JsonPathStep>> {
        let mut steps = Vec::new();
        while !self.skip("}") {
            if self.skip(" ") || self.skip("@") || self.skip("$") {
                continue;
            }
            if self.skip("[?(") {
                steps.push(self.parse_filter()?);
            } else if self.skip("[") {
                steps.extend(self.parse_brackets()?);
            } else if self.skip("..") {
                if steps.last() == Some(&JsonPathStep::Below) {
                    return None;
                }
                steps.push(JsonPathStep::Below);
                if self.rest.starts_with(is_word_character) {
                    steps.push(self.parse_field());
                }
            } else if self.skip(".") {
                steps.push(self.parse_field());
            } else {
                steps.push(self.parse_literal()?);
            }
        }
        Some(steps)
    }

    fn parse_field(&mut self) -> JsonPathStep {
        let mut is_escaped = false;
        let name = self.take_until(|c| {
            let ends = !is_escaped && ends_word(c);
            is_escaped = c == '\\' && !is_escaped;
            ends
        });
        if name == "*" { JsonPathStep::All } else { JsonPathStep::Field(name.replace('\\', "")) }
    }

    fn parse_literal(&mut self) -> Option<JsonPathStep> {
        let value = match self.rest.chars().next()? {
            quote @ ('"' | '\'') => {
                self.rest = &self.rest[1..];
                let mut before = quote;
                let text = self.take_until(|c| {
                    let is_escaped = std::mem::replace(&mut before, c) == '\\';
                    c == '\n' || c == quote && !is_escaped
                });
                self.rest = self.rest.strip_prefix(quote)?;
                Value::from(unescape(text, quote)?)
            }
            '+' | '-' | '0'..='9' => {
                let mut is_first = true;
                let text = self.take_until(|c| {
                    !(std::mem::take(&mut is_first) || c == '.' || c.is_ascii_digit())
                });
                let whole = text.parse::<i64>().map(Value::from);
                whole.or_else(|_| text.parse::<f64>().map(Value::from)).ok()?
            }
            first if is_word_character(first) => match self.take_until(ends_word) {
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                "range" => return Some(JsonPathStep::Range),
                _ => return Some(JsonPathStep::UnknownWord),
            },
            _ => return None,
        };
        Some(JsonPathStep::Literal(value))
    }

    fn parse_brackets(&mut self) -> Option<Vec<JsonPathStep>> {
        let inner = self.take_until(|c| c == ']' || c == '\n');
        self.rest = self.rest.strip_prefix(']')?;
        if inner.contains(',') {
            let parts = inner.split(',').map(|part| format!("[{}]", part.trim_matches(' ')));
            let parts = parts.map(|part| parse_expression(&part, self.depth + 1));
            return Some(vec![JsonPathStep::Union(parts.collect::<Option<_>>()?)]);
        }
        let name = inner.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
        match name.filter(|name| !name.contains('\'')) {
            // Compat: dots separate fields even inside the quotes, unless they are escaped.
            Some(name) => parse_expression(&format!(".{name}"), self.depth + 1),
            None => Some(vec![JsonPathStep::Slice(parse_slice(inner)?)]),
        }
    }

    fn parse_filter(&mut self) -> Option<JsonPathStep> {
        // Compat: only the first quoted string can contain a closing parenthesis.
        let (mut quote, mut is_quoted, mut before) = (None, false, '(');
        let condition = self.take_until(|c| {
            if quote.is_none() && matches!(c, '"' | '\'') {
                (quote, is_quoted) = (Some(c), true);
            } else if quote == Some(c) && before != '\\' {
                is_quoted = false;
            }
            before = c;
            c == '\n' || c == ')' && !is_quoted
        });
        self.rest = self.rest.strip_prefix(")]")?;
        let (left, operator, right) = split_comparison(condition).unwrap_or((condition, "", ""));
        Some(JsonPathStep::Filter(Filter {
            left: parse_expression(left, self.depth + 1)?,
            operator: operator.to_owned(),
            right: parse_expression(right, self.depth + 1)?,
        }))
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take_until(&mut self, ends: impl FnMut(char) -> bool) -> &'t str {
        let (taken, rest) = self.rest.split_at(self.rest.find(ends).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }
}

fn is_word_character(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

fn ends_word(c: char) -> bool {
    " \t\r\n.,[]$@{}".contains(c)
}

/// Splits a condition at its operator. Returns `None` if it has no two sides.
fn split_comparison(condition: &str) -> Option<(&str, &str, &str)> {
    let is_operator = |c| "!<>=".contains(c);
    let (left, rest) = condition.split_at(condition.find(is_operator)?);
    let (operator, right) = rest.split_at(rest.find(|c| !is_operator(c)).unwrap_or(rest.len() - 1));
    (!left.is_empty() && !operator.is_empty()).then_some((left, operator, right))
}

/// Parses `*`, `index` or `start:end:step`, in which any number may be missing.
fn parse_slice(text: &str) -> Option<Slice> {
    let parse_number = |part: &str| match part {
        "" => Some(None),
        _ if part.starts_with('+') => None,
        _ => part.parse::<i64>().ok().map(Some),
    };
    let text = if text == "*" { ":" } else { text };
    let numbers: Vec<_> = text.splitn(4, ':').map(parse_number).collect::<Option<_>>()?;
    let start = numbers.first()?.unwrap_or(0);
    match numbers[1..] {
        [] => Some(Slice { start, end: start.checked_add(1).filter(|end| *end != 0), step: 1 }),
        [end] => Some(Slice { start, end, step: 1 }),
        [end, step] => Some(Slice { start, end, step: step.unwrap_or(1) }),
        _ => None,
    }
}

/// Resolves the escapes of a Go string literal.
fn unescape(text: &str, quote: char) -> Option<String> {
    let (mut characters, mut plain) = (text.chars(), String::new());
    while let Some(character) = characters.next() {
        if character != '\\' {
            plain.push(character);
            continue;
        }
        let after_backslash = characters.as_str();
        let (digits, count, radix) = match characters.next()? {
            'x' => (characters.as_str(), 2, 16),
            'u' => (characters.as_str(), 4, 16),
            'U' => (characters.as_str(), 8, 16),
            '0'..='3' => (after_backslash, 3, 8),
            letter => {
                let control = "abtnvfr".chars().zip('\x07'..).find(|(known, _)| *known == letter);
                let kept = (letter == '\\' || letter == quote).then_some(letter);
                plain.push(control.map(|(_, control)| control).or(kept)?);
                continue;
            }
        };
        let (digits, rest) = digits.split_at_checked(count)?;
        plain.push(char::from_u32(u32::from_str_radix(digits, radix).ok()?)?);
        characters = rest.chars();
    }
    Some(plain)
}
