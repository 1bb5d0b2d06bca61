//! Parses the text of an expression into a syntax tree.

mod expected;
mod literal;
mod macros;
mod operators;
mod parser;
#[cfg(test)]
pub(crate) mod print;
pub(crate) mod source;
mod token;
pub(crate) mod tree;

pub(crate) use operators::is_reserved;
pub(crate) use parser::{ParsedExpression, parse};
