//! Counts the work that Kubernetes' costs leave out.
//!
//! Those costs look only at the top level of a call's arguments. But values share their parts, so a
//! few cheap steps can build a value that takes for ever to compare or copy. An evaluation therefore
//! costs at least what its work amounts to, which is far less for ordinary expressions.
//!
//! *Units*: bytes that are allocated. Reading a value counts for an eighth of its size.

use std::sync::Arc;

use super::Run;
use crate::limits::TREE_DEPTH_MAX;
use crate::value::{EvalResult, Failure, List, Map, Text, Value};

const VALUE_BYTES: u64 = 32;
const WORK_PER_COST: u64 = 128;
const READ_DISCOUNT: u64 = 8;
/// The longest number that a clause such as `%.1000f` produces.
const NUMBER_BYTES_MAX: u64 = 1_500;

/// The purpose of a walk through a value.
#[derive(Clone, Copy)]
enum Walk {
    /// Checks the depth of the lists and maps that the expression has built.
    Depth,
    /// Accounts for reading the value this many times.
    Read(u64),
    /// Accounts for a copy of the value.
    Copy,
}

impl<'a> Run<'a, '_> {
    /// Returns the cost that the work so far amounts to.
    pub(super) fn cost_of_work(&self) -> u64 {
        self.work / WORK_PER_COST
    }

    fn add_work(&mut self, work: u64) -> Result<(), Failure> {
        self.work = self.work.saturating_add(work);
        if self.cost_of_work() > self.cost_max { Err(Failure::TooExpensive) } else { Ok(()) }
    }

    /// Returns a new value, unless it is so deep that a recursion could overflow the stack.
    pub(super) fn built(&mut self, value: Value<'a>) -> EvalResult<'a> {
        self.walk(&value, Walk::Depth, 0).map(|()| value)
    }

    /// Accounts for `==`, which ends at once for values of different sizes.
    pub(super) fn charge_equality(
        &mut self,
        one: &Value<'_>,
        other: &Value<'_>,
    ) -> Result<(), Failure> {
        if has_built_parts(one) && one.cost_size() == other.cost_size() {
            self.walk(one, Walk::Read(1), 0)?;
        }
        Ok(())
    }

    /// Accounts for a call that goes below the top level of its arguments, before it runs.
    pub(super) fn charge_arguments(
        &mut self,
        name: &str,
        values: &[Value<'_>],
    ) -> Result<(), Failure> {
        let (walk, more) = match (name, values) {
            ("@in", [_, Value::Map(_)]) => return Ok(()),
            ("@in" | "includes" | "indexOf" | "lastIndexOf", _)
            | ("isSorted" | "sum" | "max" | "min", _) => (Walk::Read(1), 0),
            ("distinct" | "sets.contains" | "sets.intersects" | "sets.equivalent", _) => {
                (Walk::Read(values.iter().map(Value::cost_size).min().unwrap_or(1)), 0)
            }
            ("flatten", _) | ("join", [_]) => (Walk::Copy, 0),
            ("_+_", [Value::List(list), _]) if list.distinct_kind().is_some() => (Walk::Copy, 0),
            ("join", [list, separator]) => (Walk::Copy, list.cost_size() * text_bytes(separator)),
            ("format", [Value::String(text), _]) => {
                (Walk::Copy, text.matches("%.").count() as u64 * NUMBER_BYTES_MAX)
            }
            ("replace", [Value::String(text), Value::String(old), new, count @ ..]) => {
                let count = if let [Value::Int(count)] = count { *count } else { -1 };
                let found = text.matches(&**old).take(count.try_into().unwrap_or(usize::MAX));
                return self.add_work(found.count() as u64 * text_bytes(new));
            }
            _ => return Ok(()),
        };
        self.add_work(more)?;
        // Kubernetes' costs limit how often the input itself is read.
        let mut values =
            values.iter().filter(|it| matches!(walk, Walk::Copy) || has_built_parts(it));
        values.try_for_each(|value| self.walk(value, walk, 0))
    }

    /// Accounts for what a call has allocated. A result that shares an argument is free.
    pub(super) fn charge_result(&mut self, result: &Value<'_>) -> Result<(), Failure> {
        self.add_work(match result {
            Value::String(Text::Shared(text)) if Arc::strong_count(text) == 1 => text.len() as u64,
            Value::Bytes(bytes) if Arc::strong_count(bytes) == 1 => bytes.len() as u64,
            Value::List(List::Made(list) | List::Merged(list, _))
                if Arc::strong_count(list) == 1 =>
            {
                list.len() as u64 * VALUE_BYTES
            }
            Value::Map(Map::Made(map)) if Arc::strong_count(map) == 1 => {
                return self.walk(result, Walk::Copy, 0);
            }
            Value::Optional(_) => return self.walk(result, Walk::Depth, 0),
            _ => 0,
        })
    }

    fn walk(&mut self, value: &Value<'_>, walk: Walk, depth: usize) -> Result<(), Failure> {
        let bytes = VALUE_BYTES + text_bytes(value);
        self.add_work(match walk {
            Walk::Depth if depth > TREE_DEPTH_MAX => u64::MAX,
            Walk::Depth => VALUE_BYTES / READ_DISCOUNT,
            Walk::Read(times) => (bytes / READ_DISCOUNT).saturating_mul(times.max(1)),
            Walk::Copy => bytes,
        })?;
        let mut inner = |value: &Value<'_>| self.walk(value, walk, depth + 1);
        match value {
            _ if matches!(walk, Walk::Depth) && !has_built_parts(value) => Ok(()),
            Value::List(list) => list.iter().try_for_each(|element| inner(&element)),
            Value::Map(map) => {
                map.iter().try_for_each(|(key, value)| inner(&key).and_then(|()| inner(&value)))
            }
            Value::Optional(Some(value)) => inner(value),
            _ => Ok(()),
        }
    }
}

/// Returns whether a value has parts, and is not read in place from the input.
fn has_built_parts(value: &Value<'_>) -> bool {
    match value {
        Value::List(List::Json(_)) | Value::Map(Map::Json(_)) => false,
        Value::Optional(Some(inner)) => {
            matches!(**inner, Value::Optional(_)) || has_built_parts(inner)
        }
        other => matches!(other, Value::List(_) | Value::Map(_)),
    }
}

fn text_bytes(value: &Value<'_>) -> u64 {
    match value {
        Value::String(text) => text.len() as u64,
        Value::Bytes(bytes) => bytes.len() as u64,
        _ => 0,
    }
}
