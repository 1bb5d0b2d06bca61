//! Sets of expected tokens, which syntax errors list in the order of cel-go's grammar.

use std::fmt;

use super::token::{SyntaxToken, TokenKind};

/// The token names in grammar order. Error messages list them in this order.
const ORDER: [&str; 37] = [
    "<EOF>",
    "'['",
    "']'",
    "'{'",
    "'}'",
    "'('",
    "')'",
    "'.'",
    "','",
    "'-'",
    "'!'",
    "'?'",
    "':'",
    "'true'",
    "'false'",
    "'null'",
    "NUM_FLOAT",
    "NUM_INT",
    "NUM_UINT",
    "STRING",
    "BYTES",
    "IDENTIFIER",
    "ESC_IDENTIFIER",
    "'||'",
    "'&&'",
    "'=='",
    "'!='",
    "'<'",
    "'<='",
    "'>'",
    "'>='",
    "'in'",
    "'+'",
    "'*'",
    "'/'",
    "'%'",
    "",
];

/// A set of tokens, with one bit for each entry of [`ORDER`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExpectedTokens(u64);

/// The tokens that can start an expression.
pub(crate) const PRIMARY: ExpectedTokens = ExpectedTokens::of(&[
    "'['",
    "'{'",
    "'('",
    "'.'",
    "'-'",
    "'!'",
    "'true'",
    "'false'",
    "'null'",
    "NUM_FLOAT",
    "NUM_INT",
    "NUM_UINT",
    "STRING",
    "BYTES",
    "IDENTIFIER",
]);

/// The tokens that can follow an expression.
pub(crate) const FOLLOWING: ExpectedTokens = ExpectedTokens::of(&[
    "<EOF>", "'['", "']'", "'}'", "')'", "'.'", "','", "'-'", "'?'", "':'", "'||'", "'&&'", "'=='",
    "'!='", "'<'", "'<='", "'>'", "'>='", "'in'", "'+'", "'*'", "'/'", "'%'",
]);

impl ExpectedTokens {
    pub(crate) fn one(name: &'static str) -> ExpectedTokens {
        ExpectedTokens::of(&[name])
    }

    pub(crate) fn and(self, names: &[&'static str]) -> ExpectedTokens {
        ExpectedTokens(self.0 | ExpectedTokens::of(names).0)
    }

    pub(crate) const fn of(names: &[&'static str]) -> ExpectedTokens {
        let mut bits = 0;
        let mut at = 0;
        while at < names.len() {
            let mut place = 0;
            while place < ORDER.len() {
                if equal(ORDER[place].as_bytes(), names[at].as_bytes()) {
                    bits |= 1 << place;
                }
                place += 1;
            }
            at += 1;
        }
        ExpectedTokens(bits)
    }

    fn names(self) -> impl Iterator<Item = &'static str> {
        ORDER.iter().enumerate().filter(move |(bit, _)| self.0 & (1 << bit) != 0).map(|(_, w)| *w)
    }

    /// Returns whether the token is in this set.
    pub(crate) fn accepts(self, token: SyntaxToken<'_>) -> bool {
        self.names().any(|name| match token.kind {
            TokenKind::Sign => {
                name.strip_prefix('\'').and_then(|w| w.strip_suffix('\'')) == Some(token.text)
            }
            TokenKind::Identifier => name == "IDENTIFIER",
            TokenKind::Escaped => name == "ESC_IDENTIFIER",
            TokenKind::Int => name == "NUM_INT",
            TokenKind::Uint => name == "NUM_UINT",
            TokenKind::Float => name == "NUM_FLOAT",
            TokenKind::String => name == "STRING",
            TokenKind::Bytes => name == "BYTES",
            TokenKind::End => name == "<EOF>",
        })
    }
}

impl fmt::Display for ExpectedTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.names().collect();
        match names.as_slice() {
            [one] => f.write_str(one),
            many => write!(f, "{{{}}}", many.join(", ")),
        }
    }
}

const fn equal(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    let mut at = 0;
    while at < left.len() {
        if left[at] != right[at] {
            return false;
        }
        at += 1;
    }
    true
}
