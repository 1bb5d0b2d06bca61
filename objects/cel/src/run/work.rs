//! Counts the work that Kubernetes' costs leave out.
//!
//! Those costs look only at the top level of a call's arguments. But values share their parts, so a
//! few cheap steps can build a value that is too large to compare or copy. An evaluation therefore
//! costs at least what its work amounts to, which is far less for ordinary expressions.
//!
//! *Units*: bytes that are allocated. Reading a value counts for an eighth of its size.

use std::sync::Arc;

use super::Run;
use crate::limits::TREE_DEPTH_MAX;
use crate::shape::ListKind;
use crate::value::{EvalResult, Failure, List, Map, Text, Value, key_fields};

const VALUE_BYTES: u64 = 32;
const ENTRY_BYTES: u64 = 128;
/// The work for each node, because Kubernetes counts nothing for constants and conditionals.
const NODE_WORK: u64 = 4;
/// The largest built value that may be compared. A comparison with a set copies it.
const COMPARED_BYTES_MAX: u64 = 32 << 20;
/// The most work that a run may hold on to while another run evaluates a variable.
const SUSPENDED_WORK_MAX: u64 = 4 << 20;
const WORK_PER_COST: u64 = 128;
const READ_DISCOUNT: u64 = 8;
/// The longest number that a clause such as `%.1000f` produces.
const NUMBER_BYTES_MAX: u64 = 1_500;

/// The purpose of a walk through a value.
#[derive(Clone, Copy)]
enum Walk {
    /// Checks the depth of the lists and maps that the expression has built.
    Depth,
    /// Accounts for reading the value.
    Read,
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

    /// Returns the number of nested steps, or `None` if the run may hold too much memory to wait
    /// for another run.
    pub(super) fn suspended_depth(&self) -> Option<usize> {
        (self.work <= SUSPENDED_WORK_MAX).then_some(self.depth)
    }

    /// Accounts for a new list with this many elements.
    pub(super) fn charge_elements(&mut self, count: usize) -> Result<(), Failure> {
        self.add_work(count as u64 * VALUE_BYTES)
    }

    /// Accounts for a new map with this many entries.
    pub(super) fn charge_entries(&mut self, count: usize) -> Result<(), Failure> {
        self.add_work(count as u64 * ENTRY_BYTES)
    }

    /// Returns a new value, unless it is so deep that a recursion could overflow the stack.
    pub(super) fn built(&mut self, value: Value<'a>) -> EvalResult<'a> {
        self.walk(&value, Walk::Depth, 0).map(|()| value)
    }

    /// Begins a node. Lazy bindings are evaluated on top of their first use, so the depth of the
    /// tree does not bound the stack.
    pub(super) fn enter(&mut self) -> Result<(), Failure> {
        self.depth += 1;
        self.add_work(if self.depth > 2 * TREE_DEPTH_MAX { u64::MAX } else { NODE_WORK })
    }

    /// Ends a node. An error may quote a long value.
    pub(super) fn leave(&mut self, outcome: EvalResult<'a>) -> EvalResult<'a> {
        self.depth -= 1;
        match &outcome {
            Err(Failure::Error(text)) => self.add_work(text.len() as u64 / READ_DISCOUNT)?,
            Err(Failure::NoSuchKey(key)) => self.add_work(key.len() as u64 / READ_DISCOUNT)?,
            _ => {}
        }
        outcome
    }

    /// Accounts for `==`, which ends at once for lists or maps of different sizes.
    pub(super) fn charge_equality(
        &mut self,
        one: &Value<'_>,
        other: &Value<'_>,
    ) -> Result<(), Failure> {
        self.add_work((text_bytes(one) + text_bytes(other)) / READ_DISCOUNT)?;
        if (has_built_parts(one) || has_built_parts(other)) && one.cost_size() == other.cost_size()
        {
            self.read(one, 1)?;
            self.read(other, 1)?;
        }
        Ok(())
    }

    /// Accounts for reading a built value. Kubernetes' costs limit how often the input is read.
    fn read(&mut self, value: &Value<'_>, times: u64) -> Result<(), Failure> {
        if !has_built_parts(value) {
            return Ok(());
        }
        let before = self.work;
        self.walk(value, Walk::Read, 0)?;
        let once = self.work - before;
        let is_too_large = once > COMPARED_BYTES_MAX / READ_DISCOUNT;
        self.add_work(if is_too_large {
            u64::MAX
        } else {
            once.saturating_mul(times.saturating_sub(1))
        })
    }

    /// Accounts for a call that goes below the top level of its arguments, before it runs.
    pub(super) fn charge_arguments(
        &mut self,
        name: &str,
        values: &[Value<'_>],
    ) -> Result<(), Failure> {
        // These functions read only as much of the first string as the second one has.
        let read = values.iter().skip(usize::from(matches!(name, "startsWith" | "endsWith")));
        self.add_work(read.map(text_bytes).sum::<u64>() / READ_DISCOUNT)?;
        let added = match (name, values) {
            ("@in", [_, Value::Map(_)]) => return Ok(()),
            ("@in" | "includes" | "indexOf" | "lastIndexOf", _)
            | ("isSorted" | "sum" | "max" | "min", _) => {
                return values.iter().try_for_each(|value| self.read(value, 1));
            }
            ("distinct" | "sets.contains" | "sets.intersects" | "sets.equivalent", _) => {
                let times = values.iter().map(Value::cost_size).min().unwrap_or(1);
                return values.iter().try_for_each(|value| self.read(value, times));
            }
            ("cel.@mapInsert", [Value::Map(entries)]) => return self.charge_entries(entries.len()),
            ("replace", [Value::String(text), Value::String(old), new, count @ ..]) => {
                let count = if let [Value::Int(count)] = count { *count } else { -1 };
                let found = text.matches(&**old).take(count.try_into().unwrap_or(usize::MAX));
                return self.add_work(found.count() as u64 * text_bytes(new));
            }
            ("flatten", [Value::List(list), levels @ ..]) => {
                let levels = if let [Value::Int(levels)] = levels { *levels } else { 1 };
                return self.charge_flatten(list, levels);
            }
            ("_+_", [Value::List(one), Value::List(other)])
                if let Some(kind) = one.distinct_kind() =>
            {
                let mut elements = one.iter().chain(other.iter());
                return elements.try_for_each(|element| self.charge_identity(kind, &element));
            }
            ("join", [_]) => 0,
            ("join", [list, separator]) => list.cost_size() * text_bytes(separator),
            ("format", [Value::String(text), _]) => {
                text.matches("%.").count() as u64 * NUMBER_BYTES_MAX
            }
            _ => return Ok(()),
        };
        self.add_work(added)?;
        values.iter().try_for_each(|value| self.walk(value, Walk::Copy, 0))
    }

    /// Accounts for the elements that `flatten` visits. The result shares their contents.
    fn charge_flatten(&mut self, list: &List<'_>, levels: i64) -> Result<(), Failure> {
        list.iter().try_for_each(|element| {
            self.add_work(VALUE_BYTES)?;
            match &element {
                Value::List(inner) if levels > 0 => self.charge_flatten(inner, levels - 1),
                other => self.charge_text(other),
            }
        })
    }

    /// Accounts for a copy of the parts that identify an element of a set or a map list.
    fn charge_identity(&mut self, kind: &ListKind, element: &Value<'_>) -> Result<(), Failure> {
        let (ListKind::Map(keys), Some(fields)) = (kind, key_fields(kind, element)) else {
            return self.walk(element, Walk::Copy, 0);
        };
        // Looking a field up escapes its name.
        self.add_work(VALUE_BYTES + keys.iter().map(|key| key.len() as u64).sum::<u64>())?;
        let mut fields = fields.into_iter().map(|field| field.unwrap_or(Value::Null));
        fields.try_for_each(|field| self.walk(&field, Walk::Copy, 0))
    }

    /// Accounts for a string or bytes that nothing else shares, such as a decoded field.
    pub(super) fn charge_text(&mut self, value: &Value<'_>) -> Result<(), Failure> {
        match value {
            Value::String(Text::Shared(text)) if Arc::strong_count(text) == 1 => {}
            Value::Bytes(bytes) if Arc::strong_count(bytes) == 1 => {}
            _ => return Ok(()),
        }
        self.add_work(text_bytes(value))
    }

    /// Accounts for what a call has allocated. A result that shares an argument is free.
    pub(super) fn charge_result(&mut self, result: &Value<'_>) -> Result<(), Failure> {
        match result {
            Value::List(List::Made(list) | List::Merged(list, _))
                if Arc::strong_count(list) == 1 =>
            {
                self.charge_elements(list.len())?;
                list.iter().try_for_each(|element| self.charge_text(element))
            }
            Value::Map(Map::Made(map)) if Arc::strong_count(map) == 1 => {
                self.walk(result, Walk::Copy, 0)
            }
            Value::Optional(Some(inner)) => {
                self.charge_text(inner)?;
                self.walk(result, Walk::Depth, 0)
            }
            other => self.charge_text(other),
        }
    }

    fn walk(&mut self, value: &Value<'_>, walk: Walk, depth: usize) -> Result<(), Failure> {
        let bytes = VALUE_BYTES + text_bytes(value);
        self.add_work(match walk {
            Walk::Depth if depth > TREE_DEPTH_MAX => u64::MAX,
            Walk::Depth => VALUE_BYTES / READ_DISCOUNT,
            Walk::Read => bytes / READ_DISCOUNT,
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
        Value::Optional(Some(inner)) => text_bytes(inner),
        _ => 0,
    }
}
