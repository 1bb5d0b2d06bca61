//! Compiles the expressions of one webhook or policy.

use std::collections::HashMap;
use std::sync::Arc;

use super::declarations::COMMON;
use crate::environment::{Environment, JSON_PATCH, OBJECT, VARIABLES, VARIABLES_TYPE};
use crate::{CompileError, Program, Shape, Type};

/// The maximum nesting depth of a variable's declared type. Without a limit, each variable could
/// double the size of the previous variable's type.
const TYPE_DEPTH_MAX: usize = 8;

/// The purpose of an expression, which sets its variables and its result type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The expression is a match condition or a validation, and returns a boolean.
    Condition,
    /// The expression builds a message. It cannot use the authorizer.
    Message,
    /// The value of an audit annotation.
    Annotation,
    /// The expression defines a policy variable, which may have any type.
    Variable,
    /// A mutation that returns an `Object`.
    ApplyConfiguration,
    /// A mutation that returns a list of `JSONPatch`.
    JsonPatch,
}

impl Purpose {
    /// Returns the allowed result types. An empty list allows any type.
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

/// The reason why an expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionFault {
    /// The expression has a syntax or type error.
    #[error("compilation failed: {0}")]
    Compilation(CompileError),
    /// Evaluating a constant in the expression failed.
    #[error("program instantiation failed: {0}")]
    Constant(CompileError),
    /// The expression has the wrong result type. Holds the expected and the actual type.
    #[error("must evaluate to {0} but got {1}")]
    ResultType(String, String),
}

/// A compiled admission expression. An invalid expression fails whenever it is evaluated.
#[derive(Debug)]
pub struct Expression {
    /// The source text of the expression.
    pub text: String,
    /// The compiled program, or the compilation error.
    pub program: Result<Program, ExpressionFault>,
}

/// The variables of a policy, in order of definition. Each variable can refer to the earlier
/// variables.
#[derive(Debug, Default)]
pub struct PolicyVariables {
    pub(super) list: Vec<(String, Expression)>,
    pub(super) indexes: HashMap<String, usize>,
}

/// Compiles expressions, and remembers the variables that were defined so far.
#[derive(Debug)]
pub struct AdmissionCompiler {
    environment: Environment,
    variables: PolicyVariables,
}

impl AdmissionCompiler {
    /// Creates a compiler for objects of any kind. The variable `params` is declared only if
    /// `has_params` is set.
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

    /// Declares the CEL variable `variables`. Defining the first policy variable also declares it.
    pub fn declare_variables(&mut self) {
        self.environment.variables.insert(VARIABLES.to_owned(), Type::object(VARIABLES_TYPE));
    }

    /// Compiles a variable, which later expressions name as `variables.NAME`.
    pub fn define(&mut self, name: &str, text: &str) -> &Expression {
        self.declare_variables();
        let expression = self.compile(text, Purpose::Variable);
        let result = expression.program.as_ref().map_or(&Type::Dyn, Program::result_type);
        self.environment.policy_variables.insert(name.to_owned(), declared_type(result, 0));
        let index = self.variables.list.len();
        self.variables.indexes.insert(name.to_owned(), index);
        self.variables.list.push((name.to_owned(), expression));
        &self.variables.list[index].1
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

    /// Returns the policy variables that were defined.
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

/// Returns the type that a variable is declared with. Compat: only scalars, lists and maps keep
/// their types; all other types become `dyn`.
fn declared_type(result: &Type, depth: usize) -> Type {
    match result {
        Type::Object(_) | Type::Optional(_) | Type::Type(_) => Type::Dyn,
        _ if depth == TYPE_DEPTH_MAX => Type::Dyn,
        _ => result.with_parts(|part| declared_type(part, depth + 1)),
    }
}
