//! The CEL expressions in the API server's configuration files. Each has a single variable.
//!
//! Invariant: an evaluation has Kubernetes' cost limit. Must not know: what a result is used for.

use std::sync::Arc;

use cel_rules::{Bindings, Environment, Program, Shape, Type, limits};
use schema::Value;

use crate::configuration::{InvalidSetting, require};

/// The name and the shape of the variable of an expression.
pub(crate) type ExpressionVariable = (&'static str, Arc<Shape>);

/// A compiled expression.
#[derive(Debug)]
pub(crate) struct ConfiguredExpression {
    pub(crate) text: String,
    pub(crate) program: Program,
    variable: ExpressionVariable,
}

/// An expression could not be evaluated, or its result has the wrong type.
#[derive(Debug, thiserror::Error)]
#[error("expression '{0}' resulted in error: {1}")]
pub(crate) struct ExpressionFailure(String, String);

/// The words that kube-apiserver unescapes between two pairs of underscores: the names of four
/// characters, and the reserved words of CEL.
const ESCAPED: &str = "dot dash slash underscores as break const continue else false for function \
    if import in let loop namespace null package return true var void while";

impl ConfiguredExpression {
    /// Compiles the expression in `field`.
    pub(crate) fn compile(
        field: &str,
        text: &str,
        variable: ExpressionVariable,
    ) -> Result<Self, InvalidSetting> {
        // kube-apiserver reads `a__dash__b` as the key `a-b`. Here that key would seem to be
        // absent, which could turn a rule off.
        let reason = "escaped names are not supported: write a['b-c'] instead of a.b__dash__c";
        let has_escape = ESCAPED.split(' ').any(|word| text.contains(&format!("__{word}__")));
        require(!has_escape, field, reason)?;
        let program = Program::compile(text, &Environment::new().variable(variable.0, &variable.1))
            .map_err(|error| InvalidSetting::new(field, format!("compilation failed: {error}")))?;
        Ok(Self { text: text.to_owned(), program, variable })
    }

    /// Compiles an expression that must return a boolean.
    pub(crate) fn compile_condition(
        field: &str,
        text: &str,
        variable: ExpressionVariable,
    ) -> Result<Self, InvalidSetting> {
        let compiled = Self::compile(field, text, variable)?;
        let is_condition = matches!(compiled.program.result_type(), Type::Bool | Type::Dyn);
        require(is_condition, field, "must evaluate to bool")?;
        Ok(compiled)
    }

    /// Evaluates the expression. `convert` returns `None` unless the result has the `wanted` type.
    pub(crate) fn evaluate<T>(
        &self,
        input: &Value,
        wanted: &str,
        convert: impl FnOnce(&cel_rules::Value<'_>) -> Option<T>,
    ) -> Result<T, ExpressionFailure> {
        let fail = |reason: String| ExpressionFailure(self.text.clone(), reason);
        let bindings = Bindings::new().json(self.variable.0, input, &self.variable.1);
        let outcome = self.program.evaluate(&bindings, limits::CALL_COST_MAX).outcome;
        let value = outcome.map_err(|failure| fail(failure.to_string()))?;
        convert(&value).ok_or_else(|| fail(format!("it must return {wanted}")))
    }

    /// Evaluates a condition.
    pub(crate) fn is_true(&self, input: &Value) -> Result<bool, ExpressionFailure> {
        self.evaluate(input, "a boolean", |value| value.as_bool())
    }
}

/// Returns the shape of a user's name, UID, groups and extra values, followed by `more` fields.
pub(crate) fn user_shape(
    type_name: &str,
    name_field: &'static str,
    more: impl IntoIterator<Item = (&'static str, Arc<Shape>)>,
) -> Arc<Shape> {
    let texts = || Shape::list(Shape::string(), 0);
    let fields = [
        (name_field, Shape::string()),
        ("uid", Shape::string()),
        ("groups", texts()),
        ("extra", Shape::map(texts(), 0)),
    ];
    Shape::object(type_name, fields.into_iter().chain(more))
}
