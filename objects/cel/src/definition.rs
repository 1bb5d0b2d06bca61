//! Validation rules of custom resources: `x-kubernetes-validations` at every level of a schema.
//! They are checked when the CRD is written and evaluated when an object is written.
//!
//! *Source*: `pkg/apiserver/schema/cel` and `pkg/apis/apiextensions/validation` of
//! k8s.io/apiextensions-apiserver. Must not know: CRDs, versions, or how a rejection is sent.

mod check;
mod evaluate;
mod fault;
mod field_path;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use crate::environment::Environment;
use crate::program::Program;
use crate::shape::Shape;
use crate::types::Type;

pub use check::check_rules;
pub use evaluate::NodeRules;
pub use fault::{FaultReason, FaultValue, RuleFault};

/// The compiled rules of a schema, including the rules of all nested schemas.
#[derive(Debug)]
pub struct SchemaRules {
    root: RuleNode,
}

/// A schema node that has rules, or has descendants with rules.
#[derive(Debug)]
struct RuleNode {
    /// The `type` that the schema declares for this node.
    kind: String,
    shape: Option<Arc<Shape>>,
    rules: Vec<CompiledRule>,
    /// The error of the first rule on this node that does not compile.
    error: Option<RuleCompileError>,
    items: Option<Box<RuleNode>>,
    /// The key fields that identify a list's elements across updates; empty unless the list type is
    /// `map`.
    item_keys: Vec<String>,
    values: Option<Box<RuleNode>>,
    properties: BTreeMap<String, RuleNode>,
}

/// The reason why a stored rule cannot be evaluated.
#[derive(Debug, thiserror::Error)]
#[error("rule compile error: {0}")]
struct RuleCompileError(String);

/// One compiled validation rule.
#[derive(Debug)]
struct CompiledRule {
    program: Program,
    /// The rule's name in errors: its message if it has one, otherwise its source text.
    name: String,
    /// The error message for an object that violates the rule.
    message: String,
    /// The compiled `messageExpression`, and its source text.
    message_program: Option<(Program, String)>,
    reason: FaultReason,
    /// The path, relative to this node, at which a violation is reported; empty for the node
    /// itself.
    field_path: String,
    /// Whether a rule that uses `oldSelf` is also evaluated when there is no old value.
    optional_old: bool,
    uses_old: bool,
}

impl SchemaRules {
    /// Compiles the rules of an `openAPIV3Schema`, if it has any. Another server may have stored a
    /// rule that [`check_rules`] rejects. In that case, every change to the field that has the rule
    /// is rejected.
    #[must_use]
    pub fn compile(schema: &Json) -> Option<SchemaRules> {
        RuleNode::compile(schema, true).map(|root| SchemaRules { root })
    }

    /// Compiles the rules of a schema that [`check_rules`] has not accepted yet. Returns `None` if
    /// the schema is too large for that.
    #[must_use]
    pub fn compile_if_bounded(schema: &Json) -> Option<SchemaRules> {
        check::has_bounded_paths(schema).then(|| Self::compile(schema)).flatten()
    }
}

impl RuleNode {
    fn compile(schema: &Json, is_resource: bool) -> Option<RuleNode> {
        let inner = |name: &str| {
            let schema = schema.get(name).filter(|schema| schema.is_object())?;
            RuleNode::compile(schema, false).map(Box::new)
        };
        let properties = schema.get("properties").and_then(Json::as_object).into_iter().flatten();
        let properties = properties
            .filter_map(|(name, schema)| Some((name.clone(), RuleNode::compile(schema, false)?)));
        let (items, values) = (inner("items"), inner("additionalProperties"));
        let properties: BTreeMap<String, RuleNode> = properties.collect();
        let rules = rules(schema);
        if rules.is_empty() && items.is_none() && values.is_none() && properties.is_empty() {
            return None;
        }
        let has_rules = !rules.is_empty();
        let shape = has_rules.then(|| Shape::from_schema(schema, "self", is_resource)).flatten();
        let environments = shape.as_ref().map(RuleEnvironments::new);
        let mut error = None;
        let rules = rules.iter().filter_map(|rule| {
            let compiled = match &environments {
                Some(all) => CompiledRule::compile(rule, schema, all.of(rule)),
                None => Err(RuleCompileError("the schema has no CEL type".to_owned())),
            };
            compiled.map_err(|new| _ = error.get_or_insert(new)).ok()
        });
        let rules = rules.collect();
        let keys = schema.get("x-kubernetes-list-map-keys").and_then(Json::as_array);
        let is_map = text(schema, "x-kubernetes-list-type") == "map";
        let keys = keys.filter(|_| is_map).into_iter().flatten();
        Some(RuleNode {
            kind: text(schema, "type").to_owned(),
            rules,
            error,
            items,
            item_keys: keys.filter_map(Json::as_str).map(str::to_owned).collect(),
            values,
            properties,
            shape,
        })
    }
}

impl CompiledRule {
    fn compile(
        rule: &Json,
        schema: &Json,
        environment: &Environment,
    ) -> Result<CompiledRule, RuleCompileError> {
        let program = Program::compile(text(rule, "rule"), environment)
            .map_err(|error| RuleCompileError(format!("compilation failed: {error}")))?;
        if *program.result_type() != Type::Bool {
            return Err(RuleCompileError("cel expression must evaluate to a bool".to_owned()));
        }
        let (source, message) = (text(rule, "rule").trim(), text(rule, "message").trim());
        let by_message = !text(rule, "message").is_empty();
        let name = if by_message { message } else { source }.to_owned();
        let message = if by_message { message.to_owned() } else { format!("failed rule: {name}") };
        let message_expression = Some(text(rule, "messageExpression")).filter(|it| !it.is_empty());
        let message_program = message_expression
            .and_then(|text| Some((Program::compile(text, environment).ok()?, text.to_owned())))
            .filter(|(program, _)| *program.result_type() == Type::String);
        Ok(CompiledRule {
            uses_old: program.uses("oldSelf"),
            program,
            name,
            message,
            message_program,
            reason: FaultReason::from_name(text(rule, "reason")),
            field_path: field_path::normalized(schema, text(rule, "fieldPath")).unwrap_or_default(),
            optional_old: has_optional_old(rule),
        })
    }
}

/// The declarations of `self` and `oldSelf` for all rules of one schema node. They are shared,
/// because building them takes time in proportion to the node's size.
struct RuleEnvironments {
    shape: Arc<Shape>,
    required_old: Environment,
    optional_old: Environment,
}

impl RuleEnvironments {
    fn new(shape: &Arc<Shape>) -> Self {
        let common = Environment::new().variable("self", shape).sized_by(shape);
        Self {
            shape: Arc::clone(shape),
            required_old: common.clone().variable("oldSelf", shape),
            optional_old: common.optional_variable("oldSelf", shape),
        }
    }

    fn of(&self, rule: &Json) -> &Environment {
        if has_optional_old(rule) { &self.optional_old } else { &self.required_old }
    }
}

fn has_optional_old(rule: &Json) -> bool {
    rule.get("optionalOldSelf") == Some(&Json::Bool(true))
}

fn text<'j>(json: &'j Json, name: &str) -> &'j str {
    json.get(name).and_then(Json::as_str).unwrap_or_default()
}

/// Returns the rules of this schema node itself, skipping rules with an empty expression.
fn rules(schema: &Json) -> Vec<&Json> {
    let rules = schema.get("x-kubernetes-validations").and_then(Json::as_array);
    rules.into_iter().flatten().filter(|rule| !text(rule, "rule").trim().is_empty()).collect()
}
