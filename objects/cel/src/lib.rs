//! The Common Expression Language as Kubernetes speaks it: rules of custom resources, admission
//! policies, match conditions and selectors of devices are written in it.
//!
//! ```
//! use engram_cel::{Bindings, Environment, Program, Shape, limits};
//!
//! let replicas = serde_json::json!({"replicas": {"type": "integer"}});
//! let schema = serde_json::json!({"type": "object", "properties": replicas});
//! let shape = Shape::from_schema(&schema, "self", false).expect("expressions see objects");
//! let environment = Environment::new().variable("self", &shape).sized_by(&shape);
//! let rule = Program::compile("self.replicas <= 5", &environment).expect("it is a rule");
//!
//! let object = serde_json::json!({"replicas": 7});
//! let bindings = Bindings::new().json("self", &object, &shape);
//! let evaluation = rule.evaluate(&bindings, limits::CALL_COST_MAX);
//! assert_eq!(evaluation.outcome.expect("it has a value").as_bool(), Some(false));
//! ```
//!
//! An expression is parsed (`syntax`) and type-checked (`check`). Its cost is estimated
//! (`estimate`), and its plan (`plan`) is evaluated (`run`) with the functions of `library`.
//!
//! Invariants: no text and no value make it panic; recursion is bounded; an evaluation ends within
//! its budget. Pure: no clock, no files, no sockets. Must not know: HTTP, storage, kinds.

pub mod admission;
mod bindings;
mod check;
mod cost_units;
pub mod definition;
pub mod device;
mod environment;
mod estimate;
mod library;
pub mod limits;
mod plan;
mod program;
mod run;
mod shape;
mod syntax;
#[cfg(test)]
mod tests;
mod types;
mod value;

pub use bindings::Bindings;
pub use environment::Environment;
pub use estimate::Range;
pub use library::authorizer;
pub use program::{Evaluation, Program};
pub use shape::{Shape, field_name};
pub use syntax::source::{CompileError, Problem};
pub use types::Type;
pub use value::{Failure, List, Map, Moment, Text, Value};
