//! The functions that match regular expressions.

use values::regex::{Regex, RegexError};

use super::{Arguments, Functions};
use crate::plan::PlanNode;
use crate::program::Failure;
use crate::run::EvalResult;
use crate::value::Value;

pub(super) const FUNCTIONS: Functions = &[
    ("matches", |a| {
        let text = a.text(0)?;
        with_pattern(a, |pattern| Value::Bool(pattern.is_match(text)))
    }),
    ("find", |a| {
        let text = a.text(0)?;
        with_pattern(a, |pattern| {
            Value::text(pattern.find(text, 1).first().copied().unwrap_or_default())
        })
    }),
    ("findAll", |a| {
        let text = a.text(0)?;
        let count = if a.len() == 3 { a.int(2)? } else { -1 };
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        with_pattern(a, |pattern| {
            Value::list(pattern.find(text, count).into_iter().map(Value::text).collect())
        })
    }),
];

/// The pattern of a call where it is a constant: compiled once, not for every evaluation.
pub(crate) fn constant_pattern(
    function: &str,
    args: &[PlanNode],
) -> Option<Result<Regex, RegexError>> {
    match args.get(1) {
        Some(PlanNode::Constant(Value::String(pattern)))
            if matches!(function, "matches" | "find" | "findAll") =>
        {
            Some(Regex::new(pattern))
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
    let pattern = Regex::new(arguments.text(1)?);
    pattern.map(|pattern| run(&pattern)).map_err(|error| Failure::error(error.to_string()))
}
