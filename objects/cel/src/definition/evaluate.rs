//! The rules on an object that is written.
//!
//! Invariant: all rules of one object share one budget; when it is spent, that is said once and no
//! further rule runs.

use std::collections::HashMap;

use serde_json::{Map, Value as Json, json};

use super::{CompiledRule, FaultReason, FaultValue, RuleFault, RuleNode, SchemaRules};
use crate::bindings::Bindings;
use crate::limits::{CALL_COST_MAX, MESSAGE_BYTES_MAX, OBJECT_COST_MAX};
use crate::shape::Shape;
use crate::value::{Failure, Value, read};

const NO_BUDGET: &str = "validation failed due to running out of cost budget, no further \
    validation rules will be run";

/// The most characters that a path shows of a map's key. Each value below the key repeats it.
const NAME_CHARS_MAX: usize = 1024;

/// The most faults that are kept of the changed parts of an object, and of the unchanged parts.
const FAULTS_MAX: usize = 2000;

/// What an object was before the write.
#[derive(Clone, Copy)]
struct Before<'j> {
    /// The value that is the same part, as rules see it.
    value: Option<&'j Json>,
    /// Whether the part, or the nearest one that could be found again, did not change.
    is_unchanged: bool,
}

/// The budget is spent, or a rule does not compile: nothing more is evaluated.
struct Stopped;

struct RuleRun<'r> {
    budget: u64,
    faults: &'r mut Vec<RuleFault>,
    /// How many faults were found in changed and in unchanged parts.
    counts: [usize; 2],
}

impl SchemaRules {
    /// What the rules say of an object; `old` is the one that it replaces.
    #[must_use]
    pub fn evaluate(&self, object: &Json, old: Option<&Json>) -> Vec<RuleFault> {
        let mut faults = Vec::new();
        let mut run = RuleRun { budget: OBJECT_COST_MAX, faults: &mut faults, counts: [0; 2] };
        let before = Before { value: old, is_unchanged: old == Some(object) };
        // What was found until the budget was spent stands.
        let _ = run.node(&self.root, "", object, before);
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
        // Rules see no metadata that can change, so they must not keep a finalizer in place.
        if let Some(error) = &node.error
            && !before.is_unchanged
            && !(path.is_empty() && before.value.is_some_and(|old| has_same_content(old, value)))
        {
            self.invalid(path, node, error.to_string());
            // The object is rejected, and the long message is not repeated for each element.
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
        // Order: of elements with equal keys, the first counts.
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
                self.node(inner, &joined(path, name), value, before)?;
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
            Ok(_) => self.broken(rule, node, path, value, before, &bindings),
            Err(failure @ Failure::TooExpensive) => Err(self.stop(
                path,
                node,
                format!(
                    "'{failure}': no further validation rules will be run due to call cost exceeds \
                 limit for rule: {}",
                    rule.name
                ),
            )),
            Err(Failure::Error(error)) => {
                let detail = if error.starts_with("no such overload") {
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
        let count = &mut self.counts[usize::from(fault.is_unchanged)];
        *count += 1;
        if *count <= FAULTS_MAX {
            self.faults.push(fault);
        }
    }

    /// A fault of the part itself, which shows its type in place of its value.
    fn invalid(&mut self, path: &str, node: &RuleNode, detail: String) {
        let (path, value) = (path.to_owned(), Some(FaultValue::Json(json!(node.kind))));
        let reason = FaultReason::Invalid;
        self.report(RuleFault { path, reason, value, detail, is_unchanged: false });
    }

    fn stop(&mut self, path: &str, node: &RuleNode, detail: String) -> Stopped {
        self.invalid(path, node, detail);
        Stopped
    }

    fn broken(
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
            joined(path, &rule.field_path)
        };
        let is_unchanged = before.is_unchanged && !rule.uses_old;
        let (detail, spent) = match message {
            Ok(detail) => (detail, None),
            Err(detail) => {
                let fault = RuleFault {
                    path,
                    reason: FaultReason::Invalid,
                    value: Some(FaultValue::Json(json!(node.kind))),
                    detail,
                    is_unchanged,
                };
                self.report(fault);
                return Err(Stopped);
            }
        };
        let shows_value = !matches!(node.kind.as_str(), "object" | "array")
            && matches!(rule.reason, FaultReason::Invalid | FaultReason::Duplicate);
        let value = shows_value.then(|| FaultValue::Json(value.clone()));
        // Compat: of a value that is there twice nothing more is said.
        let detail = if rule.reason == FaultReason::Duplicate { String::new() } else { detail };
        self.report(RuleFault { path, reason: rule.reason, value, detail, is_unchanged });
        spent.map_or(Ok(()), Err)
    }

    /// What is said of an object that breaks the rule.
    ///
    /// *Errors*: the expression for it has spent the budget.
    fn message(&mut self, rule: &CompiledRule, bindings: &Bindings<'_>) -> Result<String, String> {
        let Some(program) = &rule.message_program else { return Ok(rule.message.clone()) };
        let evaluation = program.evaluate(bindings, CALL_COST_MAX);
        let Some(budget) = self.budget.checked_sub(evaluation.cost) else {
            return Err(
                "messageExpression evaluation failed due to running out of cost budget, no \
                        further validation rules will be run"
                    .to_owned(),
            );
        };
        if evaluation.outcome.as_ref().err() == Some(&Failure::TooExpensive) {
            return Err("no further validation rules will be run due to call cost exceeds limit \
                        for messageExpression"
                .to_owned());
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
    /// What a part was before: found again, or else judged by what it is part of.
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

fn joined(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}
