//! Functions on lists, including the set functions.

use std::cmp::Ordering;

use super::{Arguments, Functions, operators};
use crate::value::{EvalResult, Failure, Key, List, Value, compare, equal};

/// The maximum length of a list that `lists.range` creates.
const RANGE_MAX: i64 = 1_000_000;

pub(super) const FUNCTIONS: Functions = &[
    ("isSorted", is_sorted),
    ("sum", sum),
    ("min", |a| extreme(a, "min", Ordering::Greater)),
    ("max", |a| extreme(a, "max", Ordering::Less)),
    ("includes", includes),
    ("slice", slice),
    ("flatten", flatten),
    ("sort", |a| sorted(a.list(0)?, a.list(0)?)),
    ("@sortByAssociatedKeys", |a| sorted(a.list(0)?, a.list(1)?)),
    ("lists.range", range),
    ("distinct", distinct),
    ("first", |a| Ok(super::optional(a.list(0)?.get(0)))),
    ("last", |a| Ok(super::optional(a.list(0)?.iter().last()))),
    ("sets.contains", |a| Ok(Value::Bool(has_all(a.list(0)?, a.list(1)?)))),
    ("sets.equivalent", |a| {
        let (one, other) = (a.list(0)?, a.list(1)?);
        Ok(Value::Bool(has_all(one, other) && has_all(other, one)))
    }),
    ("sets.intersects", |a| {
        let (one, other) = (a.list(0)?, a.list(1)?);
        Ok(Value::Bool(one.iter().any(|element| has(other, &element))))
    }),
];

fn has(list: &List<'_>, wanted: &Value<'_>) -> bool {
    list.iter().any(|element| equal(&element, wanted))
}

fn has_all(list: &List<'_>, wanted: &List<'_>) -> bool {
    wanted.iter().all(|element| has(list, &element))
}

fn int<'a>(value: Option<usize>) -> Value<'a> {
    Value::Int(value.and_then(|value| i64::try_from(value).ok()).unwrap_or(-1))
}

pub(super) fn index_of<'a>(list: &List<'a>, wanted: &Value<'a>) -> EvalResult<'a> {
    Ok(int(list.iter().position(|element| equal(&element, wanted))))
}

pub(super) fn last_index_of<'a>(list: &List<'a>, wanted: &Value<'a>) -> EvalResult<'a> {
    let is_wanted = |at: &usize| list.get(*at).is_some_and(|element| equal(&element, wanted));
    Ok(int((0..list.len()).rev().find(is_wanted)))
}

fn ordering(one: &Value<'_>, other: &Value<'_>) -> Result<Ordering, Failure> {
    match compare(one, other) {
        Some(Some(order)) => Ok(order),
        Some(None) => Err(Failure::error("NaN values cannot be ordered")),
        None => Err(Failure::NoOverload),
    }
}

fn is_sorted<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let mut before: Option<Value<'a>> = None;
    for element in arguments.list(0)?.iter() {
        if let Some(before) = &before
            && ordering(before, &element)?.is_gt()
        {
            return Ok(Value::Bool(false));
        }
        before = Some(element);
    }
    Ok(Value::Bool(true))
}

fn sum<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let mut sum: Option<Value<'a>> = None;
    for element in arguments.list(0)?.iter() {
        let is_number = matches!(
            element,
            Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_)
        );
        if !is_number {
            return Err(Failure::NoOverload);
        }
        sum = Some(match sum {
            Some(sum) => operators::add(&Arguments::from([sum, element].as_slice()))?,
            None => element,
        });
    }
    Ok(sum.unwrap_or(match arguments.overload {
        "list_uint_sum_uint" => Value::Uint(0),
        "list_double_sum_double" => Value::Double(0.0),
        "list_duration_sum_duration" => Value::Duration(0),
        _ => Value::Int(0),
    }))
}

/// Returns the minimum or maximum of a list. The current best element is replaced when it compares
/// as `worse` to the next element.
fn extreme<'a>(arguments: &Arguments<'_, 'a>, name: &str, worse: Ordering) -> EvalResult<'a> {
    let mut best: Option<Value<'a>> = None;
    for element in arguments.list(0)?.iter() {
        best = match best {
            Some(best) if ordering(&best, &element)? != worse => Some(best),
            _ => Some(element),
        };
    }
    best.ok_or_else(|| Failure::error(format!("{name} called on empty list")))
}

fn includes<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let wanted = arguments.get(1)?;
    Ok(Value::Bool(match arguments.get(0)? {
        Value::List(list) => has(list, wanted),
        other => equal(other, wanted),
    }))
}

fn slice<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let (list, start, end) = (arguments.list(0)?, arguments.int(1)?, arguments.int(2)?);
    let fail =
        |reason: &str| Err(Failure::error(format!("cannot slice({start}, {end}), {reason}")));
    let (Ok(from), Ok(to)) = (usize::try_from(start), usize::try_from(end)) else {
        return fail("negative indexes not supported");
    };
    if from > to {
        return fail("start index must be less than or equal to end index");
    }
    if to > list.len() {
        return fail(&format!("list is length {}", list.len()));
    }
    Ok(Value::list((from..to).filter_map(|at| list.get(at)).collect()))
}

fn flatten<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let levels = if arguments.len() == 2 { arguments.int(1)? } else { 1 };
    if levels < 0 {
        return Err(Failure::error("level must be non-negative"));
    }
    let mut flat = Vec::new();
    push_flat(arguments.list(0)?, levels, &mut flat);
    Ok(Value::list(flat))
}

fn push_flat<'a>(list: &List<'a>, levels: i64, flat: &mut Vec<Value<'a>>) {
    for element in list.iter() {
        match element {
            Value::List(inner) if levels > 0 => push_flat(&inner, levels - 1, flat),
            other => flat.push(other),
        }
    }
}

/// Sorts the elements of a list by their associated keys.
fn sorted<'a>(list: &List<'a>, keys: &List<'a>) -> EvalResult<'a> {
    let mut pairs: Vec<(Value<'a>, Value<'a>)> = keys.iter().zip(list.iter()).collect();
    if let Some((first, _)) = pairs.first() {
        let wanted = first.type_of();
        if compare(first, first).is_none() {
            return Err(Failure::error("list elements must be comparable"));
        }
        if pairs.iter().any(|(key, _)| key.type_of() != wanted) {
            return Err(Failure::error("list elements must have the same type"));
        }
    }
    // `sort_by` may panic without a total order, so NaN is rejected first.
    for neighbours in pairs.windows(2) {
        ordering(&neighbours[0].0, &neighbours[1].0)?;
    }
    pairs.sort_by(|(one, _), (other, _)| ordering(one, other).unwrap_or(Ordering::Equal));
    Ok(Value::list(pairs.into_iter().map(|(_, element)| element).collect()))
}

fn range<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let size = arguments.int(0)?;
    if size < 0 {
        let message = format!("lists.range: size must be non-negative, got {size}");
        return Err(Failure::error(message));
    }
    if size > RANGE_MAX {
        let message = format!("lists.range: size {size} exceeds maximum allowed ({RANGE_MAX})");
        return Err(Failure::error(message));
    }
    Ok(Value::list((0..size).map(Value::Int).collect()))
}

fn distinct<'a>(arguments: &Arguments<'_, 'a>) -> EvalResult<'a> {
    let mut keys = std::collections::BTreeSet::new();
    let mut unique: Vec<Value<'a>> = Vec::new();
    for element in arguments.list(0)?.iter() {
        let is_new = match Key::from_value(&element) {
            Some(key) => keys.insert(key),
            None => !unique.iter().any(|one| equal(one, &element)),
        };
        if is_new {
            unique.push(element);
        }
    }
    Ok(Value::list(unique))
}
