//! The variables that an expression is evaluated with.

use crate::shape::Shape;
use crate::value::{Value, read};

/// The values of the variables for one evaluation.
#[derive(Clone, Debug, Default)]
pub struct Bindings<'a> {
    values: Vec<(&'a str, Value<'a>)>,
}

impl<'a> Bindings<'a> {
    /// No variables.
    #[must_use]
    pub fn new() -> Bindings<'a> {
        Bindings::default()
    }

    /// Gives a variable a value.
    #[must_use]
    pub fn value(mut self, name: &'a str, value: Value<'a>) -> Bindings<'a> {
        self.values.push((name, value));
        self
    }

    /// Gives a variable a JSON value, which is read by its shape where it lies.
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
