//! Compiles the expressions of one webhook or policy.

use std::collections::HashMap;
use std::sync::Arc;

use super::declarations::COMMON;
use crate::environment::{Environment, JSON_PATCH, OBJECT, VARIABLES, VARIABLES_TYPE};
use crate::{CompileError, Program, Shape, Type};

/// How deep the type of a variable is declared. Each variable could double the type of the last.
const TYPE_DEPTH_MAX: usize = 8;

/// The purpose of an expression, which sets its variables and its result type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A match condition or a validation.
    Condition,
    /// A message; it cannot ask the authorizer.
    Message,
    /// The value of an audit annotation.
    Annotation,
    /// A variable, of any type.
    Variable,
    /// A mutation that returns an `Object`.
    ApplyConfiguration,
    /// A mutation that returns a list of `JSONPatch`.
    JsonPatch,
}

impl Purpose {
    /// The types that are allowed; empty for all.
    fn result_types(self) -> Vec<Type> {
        match self {
            Self::Condition => vec![Type::Bool],
            Self::Message => vec![Type::String],
            Self::Annotation => vec![Type::String, Type::Null],
            Self::Variable => Vec::new(),
            Self::ApplyConfiguration => vec![Type::object(OBJECT)],
            Self::JsonPatch => vec![Type::list(Type::object(JSON_PATCH))],
        }
    }
}

/// Why an expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionFault {
    /// Its syntax or its types are wrong.
    #[error("compilation failed: {0}")]
    Compilation(CompileError),
    /// One of its constants has no value.
    #[error("program instantiation failed: {0}")]
    Constant(CompileError),
    /// The type that is wanted, and the one that it returns.
    #[error("must evaluate to {0} but got {1}")]
    ResultType(String, String),
}

/// An expression. An invalid one fails whenever it is evaluated.
#[derive(Debug)]
pub struct Expression {
    /// As it is written.
    pub text: String,
    /// Its program, or why it has none.
    pub program: Result<Program, ExpressionFault>,
}

/// The variables of a policy, in their order. Each sees those before it.
#[derive(Debug, Default)]
pub struct PolicyVariables {
    pub(super) list: Vec<(String, Expression)>,
    pub(super) places: HashMap<String, usize>,
}

/// Compiles expressions, and remembers the variables that were defined so far.
#[derive(Debug)]
pub struct AdmissionCompiler {
    environment: Environment,
    variables: PolicyVariables,
}

impl AdmissionCompiler {
    /// For objects of any kind; `params` is declared only with `has_params`.
    #[must_use]
    pub fn new(has_params: bool) -> Self {
        let compiler = Self { environment: COMMON.clone(), variables: PolicyVariables::default() };
        if has_params { compiler.with_shape("params", &Shape::any()) } else { compiler }
    }

    /// Declares the shape of `object`, `oldObject` or `params`, so that their fields are checked.
    #[must_use]
    pub fn with_shape(self, name: &str, shape: &Arc<Shape>) -> Self {
        Self { environment: self.environment.variable(name, shape), ..self }
    }

    /// Declares `variables`. Defining the first variable does so too.
    pub fn declare_variables(&mut self) {
        self.environment.variables.insert(VARIABLES.to_owned(), Type::object(VARIABLES_TYPE));
    }

    /// Compiles a variable, which later expressions name as `variables.NAME`.
    pub fn define(&mut self, name: &str, text: &str) -> &Expression {
        self.declare_variables();
        let expression = self.compile(text, Purpose::Variable);
        let result = expression.program.as_ref().map_or(&Type::Dyn, Program::result_type);
        self.environment.policy_variables.insert(name.to_owned(), declared_type(result, 0));
        let place = self.variables.list.len();
        self.variables.places.insert(name.to_owned(), place);
        self.variables.list.push((name.to_owned(), expression));
        &self.variables.list[place].1
    }

    /// Compiles an expression.
    pub fn compile(&mut self, text: &str, purpose: Purpose) -> Expression {
        let environment = &mut self.environment;
        environment.patches = matches!(purpose, Purpose::ApplyConfiguration | Purpose::JsonPatch);
        for (name, of_type) in [
            ("authorizer", "kubernetes.authorization.Authorizer"),
            ("authorizer.requestResource", "kubernetes.authorization.ResourceCheck"),
        ] {
            match purpose {
                Purpose::Message => environment.variables.remove(name),
                _ => environment.variables.insert(name.to_owned(), Type::object(of_type)),
            };
        }
        let program = match Program::compile(text, environment) {
            Ok(program) => check_result(program, &purpose.result_types()),
            Err(error) if error.problems.is_empty() => Err(ExpressionFault::Constant(error)),
            Err(error) => Err(ExpressionFault::Compilation(error)),
        };
        Expression { text: text.to_owned(), program }
    }

    /// The variables that were defined.
    #[must_use]
    pub fn into_variables(self) -> PolicyVariables {
        self.variables
    }
}

fn check_result(program: Program, allowed: &[Type]) -> Result<Program, ExpressionFault> {
    if allowed.is_empty() || allowed.contains(program.result_type()) {
        return Ok(program);
    }
    let names = allowed.iter().map(full_name).collect::<Vec<_>>().join(" ");
    let wanted = if allowed.len() == 1 { names } else { format!("one of [{names}]") };
    Err(ExpressionFault::ResultType(wanted, full_name(program.result_type())))
}

fn full_name(of_type: &Type) -> String {
    let parts: Vec<String> = of_type.parts().into_iter().map(full_name).collect();
    let name = of_type.runtime_name();
    if parts.is_empty() { name.to_owned() } else { format!("{name}({})", parts.join(", ")) }
}

/// Compat: only scalars, lists and maps keep their types in a variable.
fn declared_type(result: &Type, depth: usize) -> Type {
    match result {
        Type::Object(_) | Type::Optional(_) | Type::Type(_) => Type::Dyn,
        _ if depth == TYPE_DEPTH_MAX => Type::Dyn,
        _ => result.with_parts(|part| declared_type(part, depth + 1)),
    }
}
