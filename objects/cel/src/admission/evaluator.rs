//! Evaluates expressions for one request, within one cost budget.
//!
//! A variable is evaluated lazily, and only once. An expression that needs an unevaluated variable
//! stops, and restarts once the variable has a value, so a long chain of variables takes no more
//! stack than one expression. Only the run that completes is charged to the budget.

use std::cell::Cell;
use std::sync::Arc;

use serde_json::Value as Json;
use values::quote::quoted;

use super::compiler::{Expression, PolicyVariables};
use crate::authorizer::{AuthorizationCheck, Authorizer, authorizer_value, resource_check_value};
use crate::limits::{CALL_COST_MAX, NESTING_MAX, OBJECT_COST_MAX};
use crate::shape::ANY;
use crate::value::{Entries, EvalResult, Key};
use crate::{Bindings, Failure, List, Map, Program, Text, Value, run};

/// The limit on work that is not charged to the budget: interrupted runs and size checks of values.
const OVERHEAD_MAX: u64 = 2 * OBJECT_COST_MAX;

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
    values: Vec<Option<EvalResult<'a>>>,
    budget: u64,
    overhead: u64,
}

/// The outcome of one run of a program.
enum RunEnd<'a> {
    Done(EvalResult<'a>),
    /// The run stopped because the variable at this index must be evaluated first.
    Needs(usize),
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
        let values = vec![None; variables.list.len()];
        Self { bindings, variables, values, budget, overhead: OVERHEAD_MAX }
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
        self.budget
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
            match self.run(program, self.values.len())? {
                RunEnd::Done(outcome) => return Ok(outcome.map_err(failed)),
                RunEnd::Needs(place) => self.evaluate_variable(place)?,
            }
        }
    }

    /// Evaluates a variable, after first evaluating the variables that it depends on.
    fn evaluate_variable(&mut self, place: usize) -> Result<(), BudgetExceeded> {
        let (variables, mut waiting) = (self.variables, vec![place]);
        while let Some(place) = waiting.pop() {
            let (name, expression) = &variables.list[place];
            let outcome = match &expression.program {
                Err(fault) => Err(format!("compile: {fault}")),
                Ok(program) => match self.run(program, place)? {
                    RunEnd::Done(outcome) => {
                        outcome.map_err(|reason| format!("evaluate: {reason}"))
                    }
                    RunEnd::Needs(earlier) => {
                        waiting.extend([place, earlier]);
                        continue;
                    }
                },
            };
            if let Ok(value) = &outcome {
                self.check_size(value, 0)?;
            }
            self.values[place] = Some(outcome.map_err(|reason| {
                Failure::error(format!("composited variable {} fails to {reason}", quoted(name)))
            }));
        }
        Ok(())
    }

    /// Runs a program that can refer to the first `visible` variables.
    fn run(&mut self, program: &'a Program, visible: usize) -> Result<RunEnd<'a>, BudgetExceeded> {
        let (variables, needed) = (self.variables, Cell::new(None));
        let lookup = |name: Option<&str>| -> EvalResult<'a> {
            let places = match name.map(|name| variables.indexes.get(name)) {
                None => 0..visible,
                Some(Some(&place)) if place < visible => place..place + 1,
                Some(_) => 0..0,
            };
            let mut found = Entries::default();
            for place in places {
                let Some(value) = self.values[place].clone() else {
                    needed.set(Some(place));
                    // No operator can absorb this kind of failure, so the run stops at once.
                    return Err(Failure::TooExpensive);
                };
                let name = Text::Borrowed(&variables.list[place].0);
                found.entries.insert(Key::Text(name.clone()), (Value::String(name), value?));
            }
            Ok(Value::Map(Map::Made(Arc::new(found))))
        };
        let (outcome, cost) =
            run::evaluate(&program.plan, &self.bindings, Some(&lookup), CALL_COST_MAX);
        let (account, end) = match needed.get() {
            Some(place) => (&mut self.overhead, RunEnd::Needs(place)),
            None => (&mut self.budget, RunEnd::Done(outcome)),
        };
        *account = account.checked_sub(cost).ok_or(BudgetExceeded)?;
        Ok(end)
    }

    /// Rejects a value that is too deep or too large to compare. Variables that wrap or double each
    /// other can build such a value at little cost.
    fn check_size(&mut self, value: &Value<'a>, depth: usize) -> Result<(), BudgetExceeded> {
        self.overhead = self.overhead.checked_sub(1).ok_or(BudgetExceeded)?;
        let mut check = |inner: &Value<'a>| self.check_size(inner, depth + 1);
        match value {
            _ if depth > NESTING_MAX => Err(BudgetExceeded),
            Value::List(List::Made(elements)) => elements.iter().try_for_each(check),
            Value::Map(Map::Made(made)) => made.entries.values().try_for_each(|it| check(&it.1)),
            Value::Optional(Some(inner)) => check(inner),
            _ => Ok(()),
        }
    }
}
