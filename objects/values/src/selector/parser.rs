//! The parser for label selector strings.
//!
//! Invariant: it looks one token ahead and never backtracks. It fails at the same token as
//! kube-apiserver, because the error messages quote that token.

use std::collections::BTreeSet;

use super::SelectorError;
use super::labels::{Operator, Requirement, check_key};
use super::lexer::{Lexeme, SelectorToken, tokenize};

/// Parses tokens into requirements.
pub(super) struct Parser {
    lexemes: Vec<Lexeme>,
    at: usize,
}

/// Whether `in` and `notin` are treated as operators or as plain identifiers at the current
/// position.
#[derive(Clone, Copy, PartialEq)]
enum KeywordMode {
    Operator,
    Value,
}

impl Parser {
    pub(super) fn new(text: &str) -> Self {
        Self { lexemes: tokenize(text), at: 0 }
    }

    /// Parses all requirements, in the order in which they are written.
    pub(super) fn selector(&mut self) -> Result<Vec<Requirement>, SelectorError> {
        let mut requirements = Vec::new();
        loop {
            match self.peek(KeywordMode::Value) {
                SelectorToken::End => return Ok(requirements),
                SelectorToken::Identifier | SelectorToken::Not => {}
                _ => {
                    let expected = "expected: !, identifier, or 'end of string'";
                    return Err(self.unexpected_token(expected));
                }
            }
            let requirement = self.requirement();
            requirements.push(requirement.map_err(|error| {
                SelectorError::new(format_args!("unable to parse requirement: {error}"))
            })?);
            match self.peek(KeywordMode::Value) {
                SelectorToken::End => return Ok(requirements),
                SelectorToken::Comma => self.at += 1,
                _ => return Err(self.unexpected_token("expected: ',' or 'end of string'")),
            }
            if !matches!(
                self.peek(KeywordMode::Value),
                SelectorToken::Identifier | SelectorToken::Not
            ) {
                return Err(self.unexpected_token("expected: identifier after ','"));
            }
        }
    }

    fn requirement(&mut self) -> Result<Requirement, SelectorError> {
        let absent = self.peek(KeywordMode::Value) == SelectorToken::Not;
        if absent {
            self.at += 1;
        }
        if self.peek(KeywordMode::Value) != SelectorToken::Identifier {
            return Err(self.unexpected_token("expected: identifier"));
        }
        let key = self.take();
        check_key("<nil>", &key)?;
        if absent {
            return Requirement::new(&key, Operator::DoesNotExist, Vec::new());
        }
        if matches!(self.peek(KeywordMode::Value), SelectorToken::End | SelectorToken::Comma) {
            return Requirement::new(&key, Operator::Exists, Vec::new());
        }
        let operator = self.operator()?;
        let values = match operator {
            Operator::In | Operator::NotIn => self.values()?,
            _ => self.exact_value()?,
        };
        Requirement::new(&key, operator, values.into_iter().collect())
    }

    fn operator(&mut self) -> Result<Operator, SelectorError> {
        let operator = match self.peek(KeywordMode::Operator) {
            SelectorToken::In => Operator::In,
            SelectorToken::NotIn => Operator::NotIn,
            SelectorToken::Equals => Operator::Equals,
            SelectorToken::DoubleEquals => Operator::DoubleEquals,
            SelectorToken::NotEquals => Operator::NotEquals,
            SelectorToken::Greater => Operator::GreaterThan,
            SelectorToken::Less => Operator::LessThan,
            _ => return Err(self.unexpected_token("expected: in, notin, =, ==, !=, gt, lt")),
        };
        self.at += 1;
        Ok(operator)
    }

    fn values(&mut self) -> Result<BTreeSet<String>, SelectorError> {
        if self.peek(KeywordMode::Value) != SelectorToken::Open {
            // Compat: unlike its other messages, this kube-apiserver message has no comma.
            return Err(SelectorError(format!("found '{}' expected: '('", self.text())));
        }
        self.at += 1;
        match self.peek(KeywordMode::Value) {
            SelectorToken::Close => {
                self.at += 1;
                Ok(BTreeSet::from([String::new()]))
            }
            SelectorToken::Identifier | SelectorToken::Comma => self.value_list(),
            _ => Err(self.unexpected_token("expected: ',', ')' or identifier")),
        }
    }

    /// Parses the values up to the closing parenthesis. A comma with no value before or after it
    /// adds the empty value.
    fn value_list(&mut self) -> Result<BTreeSet<String>, SelectorError> {
        let mut values = BTreeSet::new();
        loop {
            match self.peek(KeywordMode::Value) {
                SelectorToken::Identifier => {
                    values.insert(self.take());
                    match self.peek(KeywordMode::Value) {
                        SelectorToken::Comma => {}
                        SelectorToken::Close => break,
                        _ => return Err(self.unexpected_token("expected: ',' or ')'")),
                    }
                }
                SelectorToken::Comma => {
                    self.at += 1;
                    let next = self.peek(KeywordMode::Value);
                    if values.is_empty()
                        || matches!(next, SelectorToken::Close | SelectorToken::Comma)
                    {
                        values.insert(String::new());
                    }
                    if next == SelectorToken::Close {
                        break;
                    }
                }
                _ => return Err(self.unexpected_token("expected: ',', or identifier")),
            }
        }
        self.at += 1;
        Ok(values)
    }

    fn exact_value(&mut self) -> Result<BTreeSet<String>, SelectorError> {
        match self.peek(KeywordMode::Value) {
            SelectorToken::End | SelectorToken::Comma => Ok(BTreeSet::from([String::new()])),
            SelectorToken::Identifier => Ok(BTreeSet::from([self.take()])),
            _ => Err(self.unexpected_token("expected: identifier")),
        }
    }

    fn peek(&self, mode: KeywordMode) -> SelectorToken {
        match self.lexemes.get(self.at).map_or(SelectorToken::End, |word| word.token) {
            SelectorToken::In | SelectorToken::NotIn if mode == KeywordMode::Value => {
                SelectorToken::Identifier
            }
            token => token,
        }
    }

    fn text(&self) -> &str {
        self.lexemes.get(self.at).map_or("", |word| &word.text)
    }

    fn take(&mut self) -> String {
        let text = self.text().to_owned();
        self.at += 1;
        text
    }

    fn unexpected_token(&self, expected: &str) -> SelectorError {
        SelectorError(format!("found '{}', {expected}", self.text()))
    }
}
