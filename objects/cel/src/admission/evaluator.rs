//! Evaluates expressions for one request, within one cost budget.
//!
//! A variable is evaluated lazily, and only once. If an expression needs an unevaluated variable
//! when it already holds much stack or memory, it stops, and restarts once the variable has a
//! value. So a long chain of variables takes little more of either than one expression. Only the
//! run that completes is charged to the budget.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use serde_json::Value as Json;
use values::quote::quoted;

use super::compiler::{Expression, PolicyVariables};
use crate::authorizer::{AuthorizationCheck, Authorizer, authorizer_value, resource_check_value};
use crate::limits::{CALL_COST_MAX, OBJECT_COST_MAX};
use crate::shape::ANY;
use crate::value::{Entries, EvalResult, Key};
use crate::{Bindings, Failure, Map, Program, Text, Value, run};

/// The limit on the cost of interrupted runs, which are not charged to the budget.
const OVERHEAD_MAX: u64 = 2 * OBJECT_COST_MAX;
/// The number of nested steps up to which a variable is evaluated without a restart.
const NESTED_DEPTH_MAX: usize = 64;
/// The number of steps that the start of a variable's evaluation counts as.
const VARIABLE_DEPTH: usize = 2;

/// The values of the request variables that expressions can use. A missing value is null.
#[derive(Clone, Copy, Debug)]
pub struct RequestValues<'a> {
    /// The CEL variable `object`: the object in the request.
    pub object: &'a Json,
    /// The CEL variable `oldObject`: the existing object.
    pub old_object: &'a Json,
    /// The CEL variable `request`: the attributes of the admission request.
    pub request: &'a Json,
    /// The CEL variable `params`: the policy's parameter object.
    pub params: &'a Json,
    /// The CEL variable `namespaceObject`: the object's namespace.
    pub namespace: &'a Json,
}

/// The expressions together cost more than their budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "validation failed due to running out of cost budget, no further validation rules will be run"
)]
pub struct BudgetExceeded;

/// The reason why an expression has no value. The messages are those of kube-apiserver.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the fields")]
pub enum ExpressionError {
    /// The expression did not compile, with this message.
    #[error("compilation error: {0}")]
    Compilation(String),
    /// The evaluation failed.
    #[error("expression '{expression}' resulted in error: {failure}")]
    Evaluation { expression: String, failure: Failure },
}

/// Evaluates expressions that share their variables and a budget.
#[derive(Debug)]
pub struct Evaluator<'a> {
    bindings: Bindings<'a>,
    variables: &'a PolicyVariables,
    /// The values of the variables evaluated so far, by variable index.
    values: Vec<OnceCell<EvalResult<'a>>>,
    budget: Cell<u64>,
    overhead: Cell<u64>,
}

/// The outcome of one run of a program.
enum RunEnd<'a> {
    Done(EvalResult<'a>),
    /// The run stopped because the variable at this index must be evaluated first.
    Needs(usize),
}

/// The reason why a run cannot have the value of a variable.
#[derive(Clone, Copy)]
enum Interruption {
    /// The run must end before the variable at this index is evaluated.
    Needs(usize),
    BudgetExceeded,
}

impl<'a> Evaluator<'a> {
    /// Creates an evaluator without an authorizer. *Units*: `budget` is in CEL cost units, see
    /// [`crate::limits`].
    #[must_use]
    pub fn new(request: RequestValues<'a>, variables: &'a PolicyVariables, budget: u64) -> Self {
        let bindings = Bindings::new()
            .json("object", request.object, &ANY)
            .json("oldObject", request.old_object, &ANY)
            .json("request", request.request, &ANY)
            .json("params", request.params, &ANY)
            .json("namespaceObject", request.namespace, &ANY);
        let values = vec![OnceCell::new(); variables.list.len()];
        Self { bindings, variables, values, budget: budget.into(), overhead: OVERHEAD_MAX.into() }
    }

    /// Gives expressions access to an authorizer. `resource` describes the resource of the request.
    #[must_use]
    pub fn with_authorizer(
        self,
        authorizer: Arc<dyn Authorizer>,
        resource: AuthorizationCheck,
    ) -> Self {
        let check = resource_check_value(Arc::clone(&authorizer), resource);
        let bindings = self.bindings.value("authorizer", authorizer_value(authorizer));
        Self { bindings: bindings.value("authorizer.requestResource", check), ..self }
    }

    /// Returns the remaining cost budget.
    #[must_use]
    pub fn budget(&self) -> u64 {
        self.budget.get()
    }

    /// Returns the value of an expression, or its error message.
    ///
    /// *Errors*: the budget is exhausted; nothing more should be evaluated.
    pub fn evaluate(
        &mut self,
        expression: &'a Expression,
    ) -> Result<Result<Value<'a>, ExpressionError>, BudgetExceeded> {
        let program = match &expression.program {
            Ok(program) => program,
            Err(fault) => return Ok(Err(ExpressionError::Compilation(fault.to_string()))),
        };
        let failed = |failure| ExpressionError::Evaluation {
            expression: expression.text.to_string(),
            failure,
        };
        loop {
            match self.run(program, self.values.len(), 0)? {
                RunEnd::Done(outcome) => return Ok(outcome.map_err(failed)),
                RunEnd::Needs(place) => self.evaluate_variable(place, 0)?,
            }
        }
    }

    /// Evaluates a variable, after first evaluating the variables that it depends on.
    fn evaluate_variable(&self, place: usize, depth: usize) -> Result<(), BudgetExceeded> {
        let mut waiting = vec![place];
        while let Some(place) = waiting.pop() {
            let (name, expression) = &self.variables.list[place];
            let outcome = match &expression.program {
                Err(fault) => Err(format!("compile: {fault}")),
                Ok(program) => match self.run(program, place, depth)? {
                    RunEnd::Done(outcome) => {
                        outcome.map_err(|reason| format!("evaluate: {reason}"))
                    }
                    RunEnd::Needs(earlier) => {
                        waiting.extend([place, earlier]);
                        continue;
                    }
                },
            };
            let outcome = outcome.map_err(|reason| {
                Failure::error(format!("composited variable {} fails to {reason}", quoted(name)))
            });
            self.values[place].get_or_init(|| outcome);
        }
        Ok(())
    }

    /// Runs a program that can refer to the first `visible` variables, on top of `depth` steps.
    fn run(
        &self,
        program: &'a Program,
        visible: usize,
        depth: usize,
    ) -> Result<RunEnd<'a>, BudgetExceeded> {
        let interruption = Cell::new(None);
        let get = |name: Option<&str>, own_depth: Option<usize>| -> EvalResult<'a> {
            let depth = own_depth.map(|own_depth| depth + own_depth + VARIABLE_DEPTH);
            let places = match name.map(|name| self.variables.indexes.get(name)) {
                None => 0..visible,
                Some(Some(&place)) if place < visible => place..place + 1,
                Some(_) => 0..0,
            };
            let mut found = Entries::default();
            for place in places {
                let value = self.variable(place, depth).map_err(|reason| {
                    interruption.set(Some(reason));
                    // No operator can absorb this kind of failure, so the run stops at once.
                    Failure::TooExpensive
                })?;
                let name = Text::Borrowed(&self.variables.list[place].0);
                found.entries.insert(Key::Text(name.clone()), (Value::String(name), value?));
            }
            Ok(Value::Map(Map::Made(Arc::new(found))))
        };
        let lookup = Some(run::VariableLookup { count: visible, get: &get });
        let (outcome, cost) = run::evaluate(&program.plan, &self.bindings, lookup, CALL_COST_MAX);
        let (account, end) = match interruption.get() {
            Some(Interruption::BudgetExceeded) => return Err(BudgetExceeded),
            Some(Interruption::Needs(place)) => (&self.overhead, RunEnd::Needs(place)),
            None => (&self.budget, RunEnd::Done(outcome)),
        };
        account.set(account.get().checked_sub(cost).ok_or(BudgetExceeded)?);
        Ok(end)
    }

    /// Returns the value of a variable, and evaluates it if the run can wait at its depth.
    fn variable(&self, place: usize, depth: Option<usize>) -> Result<EvalResult<'a>, Interruption> {
        if self.values[place].get().is_none()
            && let Some(depth @ ..=NESTED_DEPTH_MAX) = depth
        {
            self.evaluate_variable(place, depth).map_err(|_| Interruption::BudgetExceeded)?;
        }
        self.values[place].get().cloned().ok_or(Interruption::Needs(place))
    }
}
