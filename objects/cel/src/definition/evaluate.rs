//! Evaluates a schema's rules on an object that is being written.
//!
//! Invariant: all rules of one object share one cost budget. When it is exhausted, one error is
//! reported and no further rule runs.

use std::collections::HashMap;

use serde_json::{Map, Value as Json, json};

use super::{CompiledRule, FaultReason, FaultValue, RuleFault, RuleNode, SchemaRules};
use crate::bindings::Bindings;
use crate::limits::{CALL_COST_MAX, MESSAGE_BYTES_MAX, OBJECT_COST_MAX};
use crate::shape::Shape;
use crate::value::{Failure, Value, read};

const NO_BUDGET: &str = "validation failed due to running out of cost budget, no further \
    validation rules will be run";

/// The maximum number of characters of a map key that an error path shows. The path of each value
/// below the key repeats it.
const NAME_CHARS_MAX: usize = 1024;

/// The maximum number of errors kept for the changed fields of an object, and separately for the
/// unchanged fields.
const FAULTS_MAX: usize = 2000;
/// The size of those errors after which no more are kept. Each can repeat a long message or value.
const FAULT_BYTES_MAX: usize = 2 << 20;

/// The state of a field before the write.
#[derive(Clone, Copy)]
struct Before<'j> {
    /// The correlated old value, which rules see as `oldSelf`.
    value: Option<&'j Json>,
    /// Whether the field, or its nearest ancestor with a correlated old value, is unchanged.
    is_unchanged: bool,
}

/// Stops the evaluation because the budget is exhausted or a rule does not compile.
struct Stopped;

/// The cost limit that a rule's `messageExpression` exceeded.
#[derive(Debug, thiserror::Error)]
enum MessageCostError {
    #[error(
        "messageExpression evaluation failed due to running out of cost budget, no further \
         validation rules will be run"
    )]
    Budget,
    #[error(
        "no further validation rules will be run due to call cost exceeds limit for \
         messageExpression: {}",
        values::quote::quoted(.0)
    )]
    CallLimit(String),
}

struct RuleRun<'r> {
    budget: u64,
    faults: &'r mut Vec<RuleFault>,
    /// The number and the size of the errors kept, for changed fields and for unchanged fields.
    kept: [(usize, usize); 2],
}

impl SchemaRules {
    /// Evaluates the rules on an object and returns the violations. `old` is the object that it
    /// replaces.
    #[must_use]
    pub fn evaluate(&self, object: &Json, old: Option<&Json>) -> Vec<RuleFault> {
        let mut faults = Vec::new();
        let mut run = RuleRun { budget: OBJECT_COST_MAX, faults: &mut faults, kept: [(0, 0); 2] };
        let before = Before { value: old, is_unchanged: old == Some(object) };
        // Errors that were found before the evaluation stopped are kept.
        let _ = run.node(&self.root, "", object, before);
        faults
    }

    /// Returns the rules at and below the root of the schema.
    #[must_use]
    pub fn root(&self) -> NodeRules<'_> {
        NodeRules(&self.root)
    }
}

/// The rules at and below one node of a schema.
#[derive(Clone, Copy, Debug)]
pub struct NodeRules<'r>(&'r RuleNode);

impl NodeRules<'_> {
    /// Returns the rules of the named property, or of a list's items if there is no name.
    #[must_use]
    pub fn child(self, name: Option<&str>) -> Option<Self> {
        name.map_or(self.0.items.as_deref(), |name| self.0.properties.get(name)).map(Self)
    }

    /// Evaluates the rules on the node's default, first as an unchanged value and then as a new
    /// value. The cost is subtracted from `budget`, which becomes 0 if the evaluation is stopped.
    #[must_use]
    pub fn evaluate_default(self, path: &str, default: &Json, budget: &mut u64) -> Vec<RuleFault> {
        let (mut faults, available) = (Vec::new(), *budget);
        for value in [Some(default), None] {
            let mut run = RuleRun { budget: available, faults: &mut faults, kept: [(0, 0); 2] };
            let outcome = run.node(self.0, path, default, Before { value, is_unchanged: false });
            *budget = if outcome.is_ok() { run.budget.min(*budget) } else { 0 };
            if !faults.is_empty() {
                break;
            }
        }
        faults
    }
}

impl RuleRun<'_> {
    fn node(
        &mut self,
        node: &RuleNode,
        path: &str,
        value: &Json,
        before: Before<'_>,
    ) -> Result<(), Stopped> {
        if value.is_null() {
            return Ok(());
        }
        // Rules cannot see mutable metadata, so a broken rule must not block a metadata-only
        // update, such as removing a finalizer.
        if let Some(error) = &node.error
            && !before.is_unchanged
            && !(path.is_empty() && before.value.is_some_and(|old| has_same_content(old, value)))
        {
            self.invalid(path, node, error.to_string());
            // Stop here: the object is rejected anyway, and the long message should not repeat for
            // each element.
            return Err(Stopped);
        }
        if let Some(shape) = &node.shape {
            for rule in &node.rules {
                self.rule(rule, node, shape, path, value, before)?;
            }
        }
        match value {
            Json::Array(elements) => self.elements(node, path, elements, before),
            Json::Object(fields) => self.fields(node, path, fields, before),
            _ => Ok(()),
        }
    }

    fn elements(
        &mut self,
        node: &RuleNode,
        path: &str,
        elements: &[Json],
        before: Before<'_>,
    ) -> Result<(), Stopped> {
        let Some(inner) = &node.items else { return Ok(()) };
        let keys = &node.item_keys;
        let old = before.value.and_then(Json::as_array).filter(|_| !keys.is_empty());
        // Order: if several old elements have equal keys, the first is used.
        let old: HashMap<_, _> =
            old.into_iter().flatten().rev().map(|old| (key_of(keys, old), old)).collect();
        for (index, element) in elements.iter().enumerate() {
            let old = old.get(&key_of(keys, element)).copied();
            let before = before.within(old, element);
            self.node(inner, &format!("{path}[{index}]"), element, before)?;
        }
        Ok(())
    }

    fn fields(
        &mut self,
        node: &RuleNode,
        path: &str,
        fields: &Map<String, Json>,
        before: Before<'_>,
    ) -> Result<(), Stopped> {
        let old = before.value.and_then(Json::as_object);
        for (name, value) in fields {
            let before = before.within(old.and_then(|old| old.get(name)), value);
            if let Some(inner) = &node.values {
                self.node(inner, &format!("{path}[{name:.NAME_CHARS_MAX$}]"), value, before)?;
            }
            if let Some(inner) = node.properties.get(name) {
                self.node(inner, &join_path(path, name), value, before)?;
            }
        }
        Ok(())
    }

    fn rule(
        &mut self,
        rule: &CompiledRule,
        node: &RuleNode,
        shape: &Shape,
        path: &str,
        value: &Json,
        before: Before<'_>,
    ) -> Result<(), Stopped> {
        if rule.uses_old && before.value.is_none() && !rule.optional_old {
            return Ok(());
        }
        if self.budget == 0 {
            return Err(self.stop(path, node, NO_BUDGET.to_owned()));
        }
        let old = before.value.map(|old| read(old, shape));
        let bindings = Bindings::new().json("self", value, shape);
        let bindings = match old {
            _ if rule.optional_old => {
                bindings.value("oldSelf", old.map_or(Value::Optional(None), Value::some))
            }
            Some(old) => bindings.value("oldSelf", old),
            None => bindings,
        };
        let evaluation = rule.program.evaluate(&bindings, CALL_COST_MAX);
        let Some(budget) = self.budget.checked_sub(evaluation.cost) else {
            return Err(self.stop(path, node, NO_BUDGET.to_owned()));
        };
        self.budget = budget;
        match evaluation.outcome {
            Ok(Value::Bool(true)) => Ok(()),
            Ok(_) => self.report_violation(rule, node, path, value, before, &bindings),
            Err(failure @ Failure::TooExpensive) => Err(self.stop(
                path,
                node,
                format!(
                    "'{failure}': no further validation rules will be run due to call cost exceeds \
                 limit for rule: {}",
                    rule.name
                ),
            )),
            Err(error) => {
                let detail = if matches!(error, Failure::NoOverload | Failure::NoOverloadFor(_)) {
                    format!(
                        "'{error}': call arguments did not match a supported operator, function or \
                         macro signature for rule: {}",
                        rule.name
                    )
                } else {
                    format!("{error} evaluating rule: {}", rule.name)
                };
                self.invalid(path, node, detail);
                Ok(())
            }
        }
    }

    fn report(&mut self, fault: RuleFault) {
        let (count, bytes) = &mut self.kept[usize::from(fault.is_unchanged)];
        if *count < FAULTS_MAX && *bytes < FAULT_BYTES_MAX {
            *count += 1;
            *bytes += fault.path.len() + fault.detail.len();
            if let Some(FaultValue::Json(value)) = &fault.value {
                *bytes += value.to_string().len();
            }
            self.faults.push(fault);
        }
    }

    /// Reports an error on the node itself. The error shows the node's type instead of its value.
    fn invalid(&mut self, path: &str, node: &RuleNode, detail: String) {
        let (path, value) = (path.to_owned(), Some(FaultValue::Json(json!(node.kind))));
        let reason = FaultReason::Invalid;
        self.report(RuleFault { path, reason, value, detail, is_unchanged: false });
    }

    fn stop(&mut self, path: &str, node: &RuleNode, detail: String) -> Stopped {
        self.invalid(path, node, detail);
        Stopped
    }

    fn report_violation(
        &mut self,
        rule: &CompiledRule,
        node: &RuleNode,
        path: &str,
        value: &Json,
        before: Before<'_>,
        bindings: &Bindings<'_>,
    ) -> Result<(), Stopped> {
        let message = self.message(rule, bindings);
        let path = if rule.field_path.starts_with('[') {
            format!("{path}{}", rule.field_path)
        } else if rule.field_path.is_empty() {
            path.to_owned()
        } else {
            join_path(path, &rule.field_path)
        };
        let is_unchanged = before.is_unchanged && !rule.uses_old;
        let detail = match message {
            Ok(detail) => detail,
            Err(error) => {
                let fault = RuleFault {
                    path,
                    reason: FaultReason::Invalid,
                    value: Some(FaultValue::Json(json!(node.kind))),
                    detail: error.to_string(),
                    is_unchanged,
                };
                self.report(fault);
                return Err(Stopped);
            }
        };
        let shows_value = !matches!(node.kind.as_str(), "object" | "array")
            && matches!(rule.reason, FaultReason::Invalid | FaultReason::Duplicate);
        let value = shows_value.then(|| FaultValue::Json(value.clone()));
        // Compat: a Duplicate error has no detail message.
        let detail = if rule.reason == FaultReason::Duplicate { String::new() } else { detail };
        self.report(RuleFault { path, reason: rule.reason, value, detail, is_unchanged });
        Ok(())
    }

    /// Returns the message for a violation of the rule.
    fn message(
        &mut self,
        rule: &CompiledRule,
        bindings: &Bindings<'_>,
    ) -> Result<String, MessageCostError> {
        let Some((program, source)) = &rule.message_program else {
            return Ok(rule.message.clone());
        };
        let evaluation = program.evaluate(bindings, CALL_COST_MAX);
        let Some(budget) = self.budget.checked_sub(evaluation.cost) else {
            return Err(MessageCostError::Budget);
        };
        if evaluation.outcome.as_ref().err() == Some(&Failure::TooExpensive) {
            return Err(MessageCostError::CallLimit(source.clone()));
        }
        self.budget = budget;
        let text =
            evaluation.outcome.ok().and_then(|value| value.as_str().map(|it| it.trim().to_owned()));
        let fits = |text: &String| {
            !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n')
        };
        Ok(text.filter(fits).unwrap_or_else(|| rule.message.clone()))
    }
}

impl<'j> Before<'j> {
    /// Returns the previous state of a child field. Without a correlated old value, the child
    /// inherits `is_unchanged` from its parent.
    fn within(self, old: Option<&'j Json>, new: &Json) -> Before<'j> {
        let is_unchanged = old.map_or(self.is_unchanged, |old| old == new);
        Before { value: old, is_unchanged }
    }
}

/// Returns whether two objects differ at most in their metadata.
fn has_same_content(old: &Json, new: &Json) -> bool {
    let mut names = [old, new].into_iter().filter_map(Json::as_object).flat_map(Map::keys);
    names.all(|name| name == "metadata" || old.get(name) == new.get(name))
}

fn key_of<'j>(keys: &[String], element: &'j Json) -> Vec<Option<&'j Json>> {
    keys.iter().map(|key| element.get(key)).collect()
}

fn join_path(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}
