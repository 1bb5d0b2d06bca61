//! The variables that an expression is evaluated with.

use crate::shape::Shape;
use crate::value::{Value, read};

/// The values of the variables for one evaluation.
#[derive(Clone, Debug, Default)]
pub struct Bindings<'a> {
    values: Vec<(&'a str, Value<'a>)>,
}

impl<'a> Bindings<'a> {
    /// Creates an empty set of bindings.
    #[must_use]
    pub fn new() -> Bindings<'a> {
        Bindings::default()
    }

    /// Binds a variable to a value.
    #[must_use]
    pub fn value(mut self, name: &'a str, value: Value<'a>) -> Bindings<'a> {
        self.values.push((name, value));
        self
    }

    /// Binds a variable to a JSON value, which is read in place according to its shape.
    #[must_use]
    pub fn json(
        self,
        name: &'a str,
        json: &'a serde_json::Value,
        shape: &'a Shape,
    ) -> Bindings<'a> {
        self.value(name, read(json, shape))
    }

    pub(crate) fn get(&self, name: &str) -> Option<Value<'a>> {
        self.values.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone())
    }
}
