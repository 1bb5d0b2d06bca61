//! CEL expressions for admission: the match conditions of webhooks, and admission policies.
//!
//! An [`AdmissionCompiler`] compiles the expressions of one webhook or policy. An [`Evaluator`]
//! evaluates them for one request within one budget. [`patch_json`] turns the value of a mutation
//! into JSON.
//!
//! Compat: variables, types and messages are kube-apiserver's. Must not know: which requests an
//! expression is evaluated for, and how its result is used.

mod compiler;
mod declarations;
mod evaluator;
mod patch;
#[cfg(test)]
mod tests;

pub use compiler::{AdmissionCompiler, Expression, ExpressionFault, PolicyVariables, Purpose};
pub use evaluator::{BudgetExceeded, Evaluator, ExpressionError, RequestValues};
pub use patch::{PatchValueError, patch_json};
