//! The functions that match regular expressions.

use values::regex::Regex;

use super::{Arguments, Functions};
use crate::value::{EvalResult, Failure, Value};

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
