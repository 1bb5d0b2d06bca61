//! Evaluates variables and their chains of field and index accesses.

use std::sync::Arc;

use super::{Local, Run};
use crate::environment::VARIABLES;
use crate::plan::{AccessStep, Attribute, Root, StepKey};
use crate::value::{EvalResult, Failure, Value, schema_mismatch};

/// The result of one access step; `None` if an optional access finds nothing.
type StepResult<'a> = Result<Option<Value<'a>>, Failure>;

impl<'a> Run<'a, '_> {
    /// Evaluates an attribute and charges 1 in addition to its steps. A conditional or a presence
    /// test costs only as much as its parts.
    pub(super) fn charged_attribute(&mut self, attribute: &'a Attribute) -> EvalResult<'a> {
        let outcome = self.attribute(attribute);
        if matches!(outcome, Err(Failure::TooExpensive)) {
            return outcome;
        }
        if !attribute.test_only && !matches!(attribute.root, Root::Choice(_)) {
            self.charge(1)?;
        }
        outcome
    }

    fn attribute(&mut self, attribute: &'a Attribute) -> EvalResult<'a> {
        self.enter()?;
        let outcome = self.root_and_steps(attribute);
        self.leave(outcome)
    }

    fn root_and_steps(&mut self, attribute: &'a Attribute) -> EvalResult<'a> {
        let root = match (&attribute.root, self.lookup) {
            (Root::Global(name), Some(lookup)) if name == VARIABLES => {
                let name = match attribute.steps.first().map(|step| &step.key) {
                    Some(StepKey::Constant(field)) => field.as_str(),
                    _ => None,
                };
                if name.is_none() {
                    self.charge_entries(lookup.count)?;
                }
                (lookup.get)(name, self.suspended_depth())?
            }
            (root, _) => self.root(root)?,
        };
        self.steps(root, attribute)
    }

    fn root(&mut self, root: &'a Root) -> EvalResult<'a> {
        match root {
            Root::Global(name) => {
                let value = self.bindings.get(name);
                value.ok_or_else(|| Failure::error(format!("no such attribute(s): {name}")))
            }
            Root::Local(place) => self.local(*place),
            Root::Value(node) => self.node(node),
            Root::Choice(parts) => match self.node(&parts.0)? {
                Value::Bool(true) => self.attribute(&parts.1),
                Value::Bool(false) => self.attribute(&parts.2),
                _ => Err(Failure::NoOverload),
            },
        }
    }

    fn local(&mut self, place: usize) -> EvalResult<'a> {
        let node = match &self.locals[place] {
            Local::Known(outcome) => return outcome.clone(),
            Local::Waiting(node) => *node,
        };
        // A lazily bound value sees only the variables that were in scope when it was bound.
        let later = self.locals.split_off(place);
        let outcome = self.node(node);
        self.locals.truncate(place);
        self.locals.extend(later);
        self.locals[place] = Local::Known(outcome.clone());
        outcome
    }

    fn steps(&mut self, root: Value<'a>, attribute: &'a Attribute) -> EvalResult<'a> {
        let Some((last, before)) = attribute.steps.split_last() else { return Ok(root) };
        let (mut value, mut optional) = match root {
            Value::Optional(None) if attribute.test_only => return Ok(Value::Bool(false)),
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => (Arc::unwrap_or_clone(inner), true),
            other => (other, false),
        };
        for step in before {
            optional |= step.optional;
            match self.step(&value, step, optional)? {
                Some(found) => value = found,
                None if attribute.test_only => return Ok(Value::Bool(false)),
                None => return Ok(Value::Optional(None)),
            }
        }
        if attribute.test_only {
            let found = self.step(&value, last, true)?;
            if found.is_none() {
                self.charge(1)?;
            }
            return Ok(Value::Bool(found.is_some()));
        }
        optional |= last.optional;
        match self.step(&value, last, optional)? {
            Some(found) if optional => Ok(found.some()),
            Some(found) => Ok(found),
            None => Ok(Value::Optional(None)),
        }
    }

    /// Accesses one field or element. With `optional`, a missing field or element is not an error
    /// and costs nothing.
    fn step(&mut self, of: &Value<'a>, step: &'a AccessStep, optional: bool) -> StepResult<'a> {
        let key = match &step.key {
            StepKey::Constant(key) => key.clone(),
            StepKey::Computed(attribute) => self.attribute(attribute)?,
        };
        let found = look_up(of, &key, optional);
        if !matches!(found, Ok(None)) {
            self.charge(1)?;
        }
        if let Ok(Some(value)) = &found {
            self.charge_text(value)?;
            if let Some(reason) = schema_mismatch(of, &key, value) {
                return Err(Failure::error(format!("invalid data, {reason}")));
            }
        }
        found
    }
}

/// Looks up a key in a map or an index in a list.
fn look_up<'a>(of: &Value<'a>, key: &Value<'a>, optional: bool) -> StepResult<'a> {
    let missing = |failure: Failure| if optional { Ok(None) } else { Err(failure) };
    match of {
        Value::Map(map) => match map.get(key).or_else(|| map.fallback()) {
            Some(found) => Ok(Some(found)),
            None => missing(Failure::NoSuchKey(key.to_string().into())),
        },
        Value::List(list) => {
            let found = usize::try_from(index(key)?).ok().and_then(|index| list.get(index));
            match found {
                Some(found) => Ok(Some(found)),
                None => missing(Failure::error(format!("index out of bounds: {key}"))),
            }
        }
        _ => missing(Failure::NoSuchKey(key.to_string().into())),
    }
}

/// Converts a value to a list index. Any number without a fraction is accepted.
pub(crate) fn index(key: &Value<'_>) -> Result<i64, Failure> {
    match key {
        Value::Int(value) => Ok(*value),
        Value::Uint(value) => Ok(i64::try_from(*value).unwrap_or(i64::MAX)),
        Value::Double(value) if value.fract() == 0.0 && value.abs() < 9e18 => Ok(*value as i64),
        Value::Double(value) => {
            Err(Failure::error(format!("unsupported index value {value} in list")))
        }
        other => {
            let name = other.type_of();
            let message = format!("unsupported index type '{}' in list", name.runtime_name());
            Err(Failure::error(message))
        }
    }
}
