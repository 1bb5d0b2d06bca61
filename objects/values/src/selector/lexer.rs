//! The lexer for label selectors.
//!
//! Invariant: it never fails; invalid input becomes [`SelectorToken::Error`], and the last token is
//! [`SelectorToken::End`]. A NUL byte ends the text, as it does for kube-apiserver.

/// The kind of a token in a label selector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SelectorToken {
    Error,
    End,
    Close,
    Comma,
    Not,
    DoubleEquals,
    Equals,
    Greater,
    Identifier,
    In,
    Less,
    NotEquals,
    NotIn,
    Open,
}

/// A token of a label selector, with its source text.
#[derive(Clone, Debug)]
pub(super) struct Lexeme {
    pub(super) token: SelectorToken,
    pub(super) text: String,
}

/// Splits a selector into tokens.
pub(super) fn tokenize(selector: &str) -> Vec<Lexeme> {
    let mut rest = selector.split('\0').next().unwrap_or_default();
    let mut lexemes = Vec::new();
    loop {
        rest = rest.trim_start_matches(is_blank);
        let Some(first) = rest.chars().next() else {
            lexemes.push(Lexeme { token: SelectorToken::End, text: String::new() });
            return lexemes;
        };
        let length = if is_symbol(first) { symbol_length(rest) } else { name_length(rest) };
        let (text, tail) = rest.split_at(length);
        lexemes.push(lexeme_from_text(text));
        rest = tail;
    }
}

fn lexeme_from_text(text: &str) -> Lexeme {
    match token(text) {
        Some(token) => Lexeme { token, text: text.to_owned() },
        None if text.starts_with(is_symbol) => Lexeme {
            token: SelectorToken::Error,
            text: format!("error expected: keyword found '{text}'"),
        },
        None => Lexeme { token: SelectorToken::Identifier, text: text.to_owned() },
    }
}

fn token(text: &str) -> Option<SelectorToken> {
    Some(match text {
        ")" => SelectorToken::Close,
        "," => SelectorToken::Comma,
        "!" => SelectorToken::Not,
        "==" => SelectorToken::DoubleEquals,
        "=" => SelectorToken::Equals,
        ">" => SelectorToken::Greater,
        "in" => SelectorToken::In,
        "<" => SelectorToken::Less,
        "!=" => SelectorToken::NotEquals,
        "notin" => SelectorToken::NotIn,
        "(" => SelectorToken::Open,
        _ => return None,
    })
}

/// Returns the length of the longest operator at the start of `rest`. Every single symbol is a
/// token, so the length is one or two bytes.
fn symbol_length(rest: &str) -> usize {
    match rest.get(..2) {
        Some("==" | "!=") => 2,
        _ => 1,
    }
}

fn name_length(rest: &str) -> usize {
    rest.find(|c| is_symbol(c) || is_blank(c)).unwrap_or(rest.len())
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

fn is_symbol(c: char) -> bool {
    matches!(c, '=' | '!' | '(' | ')' | ',' | '>' | '<')
}
