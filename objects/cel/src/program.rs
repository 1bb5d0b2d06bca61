//! Expressions, compiled once and evaluated often.

use crate::check::types::Type;
use crate::check::{CheckedTree, check};
use crate::environment::Environment;
use crate::estimate::{Range, estimate};
use crate::plan::{PlanNode, plan};
use crate::shape::Shape;
use crate::syntax::parse;
use crate::syntax::source::CompileError;
use crate::syntax::tree::{Expr, ExprKind};
use crate::value::{Value, read};

/// An expression that was compiled: it can be evaluated by many threads at once.
#[derive(Debug)]
pub struct Program {
    pub(crate) plan: PlanNode,
    result: Type,
    cost: Range,
    /// The variables that it names.
    variables: Vec<String>,
}

/// Why an evaluation has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The expression has no value for these variables; the words are those of cel-go.
    #[error("{0}")]
    Error(String),
    /// It cost more than it may.
    #[error("operation cancelled: actual cost limit exceeded")]
    TooExpensive,
}

impl Failure {
    pub(crate) fn error(message: impl Into<String>) -> Failure {
        Failure::Error(message.into())
    }

    pub(crate) fn no_overload() -> Failure {
        Failure::error("no such overload")
    }
}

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

/// What came out of an evaluation.
#[derive(Clone, Debug)]
pub struct Evaluation<'a> {
    /// The value, or why the evaluation failed.
    pub outcome: Result<Value<'a>, Failure>,
    /// The cost of the evaluation, even if it failed.
    pub cost: u64,
}

impl Program {
    /// Parses, checks and plans an expression.
    ///
    /// *Errors*: everything that is wrong with it, as cel-go shows it.
    pub fn compile(text: &str, environment: &Environment) -> Result<Program, CompileError> {
        let parsed = parse(text, environment.binds)?;
        let checked =
            check(&parsed, environment).map_err(|problems| parsed.source.error(problems))?;
        let plan = plan(&checked).map_err(|error| CompileError::of_constant(error.message))?;
        let result = checked.type_of(&checked.root).clone();
        let cost = estimate(&checked, environment);
        Ok(Program { plan, result, cost, variables: variables(&checked) })
    }

    /// The type of its value.
    #[must_use]
    pub fn result_type(&self) -> &Type {
        &self.result
    }

    /// What it may cost at least and at most, by the sizes that the environment knows.
    #[must_use]
    pub fn cost_estimate(&self) -> Range {
        self.cost
    }

    /// Whether it names the variable.
    #[must_use]
    pub fn uses(&self, variable: &str) -> bool {
        self.variables.iter().any(|known| known == variable)
    }

    /// Evaluates it, and stops when that has cost more than `cost_max`.
    ///
    /// *Units*: cost as Kubernetes counts it; see [`crate::limits`].
    #[must_use]
    pub fn evaluate<'a>(&'a self, bindings: &Bindings<'a>, cost_max: u64) -> Evaluation<'a> {
        let (outcome, cost) = crate::run::evaluate(&self.plan, bindings, None, cost_max);
        Evaluation { outcome, cost }
    }
}

fn variables(checked: &CheckedTree) -> Vec<String> {
    let mut names = Vec::new();
    let mut nodes: Vec<&Expr> = vec![&checked.root];
    while let Some(node) = nodes.pop() {
        if let ExprKind::Ident(name) = &node.kind
            && !names.contains(name)
        {
            names.push(name.clone());
        }
        nodes.extend(node.children());
    }
    names
}
