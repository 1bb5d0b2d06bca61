//! Expressions, compiled once and evaluated often.

use std::collections::BTreeSet;

use crate::bindings::Bindings;
use crate::check::{CheckedTree, check};
use crate::environment::Environment;
use crate::estimate::{Range, estimate};
use crate::plan::{PlanNode, plan};
use crate::syntax::parse;
use crate::syntax::source::CompileError;
use crate::syntax::tree::{Expr, ExprKind, Literal};
use crate::types::Type;
use crate::value::{Failure, Value};

/// A compiled expression. Many threads can evaluate it at once.
#[derive(Debug)]
pub struct Program {
    pub(crate) plan: PlanNode,
    result: Type,
    cost: Range,
    /// The names of the variables that the expression uses, and `variable.field` for their fields.
    variables: BTreeSet<String>,
}

/// The result and the cost of an evaluation.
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
    /// *Errors*: all problems in the expression, formatted as cel-go formats them.
    pub fn compile(text: &str, environment: &Environment) -> Result<Program, CompileError> {
        let parsed = parse(text, environment.binds)?;
        let checked =
            check(&parsed, environment).map_err(|problems| parsed.source.error(problems))?;
        let plan = plan(&checked).map_err(|error| CompileError::from_constant(error.message))?;
        let result = checked.type_of(&checked.root).clone();
        let cost = estimate(&checked, environment);
        Ok(Program { plan, result, cost, variables: variables(&checked) })
    }

    /// Returns the type of the expression's result.
    #[must_use]
    pub fn result_type(&self) -> &Type {
        &self.result
    }

    /// Returns the estimated minimum and maximum cost, based on the sizes declared in the
    /// environment.
    #[must_use]
    pub fn cost_estimate(&self) -> Range {
        self.cost
    }

    /// Returns whether the expression refers to a variable, or selects `variable.field`.
    #[must_use]
    pub fn uses(&self, variable: &str) -> bool {
        self.variables.contains(variable)
    }

    /// Evaluates the expression, and stops once its cost exceeds `cost_max`.
    ///
    /// *Units*: cost as Kubernetes counts it; see [`crate::limits`].
    #[must_use]
    pub fn evaluate<'a>(&'a self, bindings: &Bindings<'a>, cost_max: u64) -> Evaluation<'a> {
        let (outcome, cost) = crate::run::evaluate(&self.plan, bindings, None, cost_max);
        Evaluation { outcome, cost }
    }
}

fn variables(checked: &CheckedTree) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut nodes: Vec<&Expr> = vec![&checked.root];
    while let Some(node) = nodes.pop() {
        names.extend(used_name(node));
        nodes.extend(node.children());
    }
    names
}

fn used_name(node: &Expr) -> Option<String> {
    let (operand, field) = match &node.kind {
        ExprKind::Ident(name) => return Some(name.clone()),
        ExprKind::Select(select) => (&select.operand, &select.field),
        ExprKind::Call(call) if call.function == "_?._" => match &call.args[..] {
            [operand, Expr { kind: ExprKind::Literal(Literal::String(field)), .. }] => {
                (operand, field)
            }
            _ => return None,
        },
        _ => return None,
    };
    let ExprKind::Ident(variable) = &operand.kind else { return None };
    Some(format!("{variable}.{field}"))
}
