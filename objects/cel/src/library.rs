//! The function library: CEL's standard functions and the functions that Kubernetes adds.
//!
//! Invariant: a function checks the values that it receives and does not rely on the type checker.
//! `dyn` arguments arrive unchecked, and a wrong type returns `no such overload`.

mod address;
pub mod authorizer;
pub(crate) mod convert;
mod extended;
pub(crate) mod format;
mod lists;
mod operators;
mod optional;
mod quantity;
mod regex;
mod semver;
pub(crate) mod string_format;
mod strings;
pub(crate) mod time;
mod url;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use crate::value::{EvalResult, Failure, List, Text, Value};

/// The arguments of a function call. A method's receiver comes first.
pub(crate) struct Arguments<'v, 'a> {
    pub(crate) values: &'v [Value<'a>],
    /// The precompiled regular expression, if the pattern argument is a constant.
    pub(crate) pattern: Option<&'v values::regex::Regex>,
    /// The overload ID if the checker found exactly one overload, otherwise empty.
    pub(crate) overload: &'static str,
}

impl<'v, 'a> From<&'v [Value<'a>]> for Arguments<'v, 'a> {
    fn from(values: &'v [Value<'a>]) -> Self {
        Arguments { values, pattern: None, overload: "" }
    }
}

/// The implementation of a library function.
pub(crate) type Function = for<'v, 'a> fn(&Arguments<'v, 'a>) -> EvalResult<'a>;

/// A table of functions by name. Each library module has one.
pub(crate) type Functions = &'static [(&'static str, Function)];

static FUNCTIONS: LazyLock<HashMap<&'static str, Function>> = LazyLock::new(|| {
    let libraries: [Functions; 15] = [
        operators::FUNCTIONS,
        convert::FUNCTIONS,
        time::FUNCTIONS,
        strings::FUNCTIONS,
        string_format::FUNCTIONS,
        lists::FUNCTIONS,
        regex::FUNCTIONS,
        url::FUNCTIONS,
        address::FUNCTIONS,
        quantity::FUNCTIONS,
        semver::FUNCTIONS,
        format::FUNCTIONS,
        authorizer::FUNCTIONS,
        optional::FUNCTIONS,
        extended::FUNCTIONS,
    ];
    libraries.into_iter().flatten().copied().collect()
});

/// Looks up a function by name, and returns it with the `'static` copy of its name.
pub(crate) fn function(name: &str) -> Option<(&'static str, Function)> {
    FUNCTIONS.get_key_value(name).map(|(name, function)| (*name, *function))
}

impl<'v, 'a> Arguments<'v, 'a> {
    /// Returns the number of arguments.
    fn len(&self) -> usize {
        self.values.len()
    }

    fn get(&self, at: usize) -> Result<&'v Value<'a>, Failure> {
        self.values.get(at).ok_or(Failure::NoOverload)
    }

    fn text(&self, at: usize) -> Result<&'v Text<'a>, Failure> {
        match self.get(at)? {
            Value::String(text) => Ok(text),
            _ => Err(Failure::NoOverload),
        }
    }

    fn int(&self, at: usize) -> Result<i64, Failure> {
        match self.get(at)? {
            Value::Int(value) => Ok(*value),
            _ => Err(Failure::NoOverload),
        }
    }

    fn list(&self, at: usize) -> Result<&'v List<'a>, Failure> {
        match self.get(at)? {
            Value::List(list) => Ok(list),
            _ => Err(Failure::NoOverload),
        }
    }
}

/// Wraps an `Option` as a CEL optional value.
fn optional(value: Option<Value<'_>>) -> Value<'_> {
    Value::Optional(value.map(Arc::new))
}
