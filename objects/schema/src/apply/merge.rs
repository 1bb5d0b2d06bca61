//! Merges an applied configuration into an object.

use std::collections::{HashMap, HashSet};

use super::element::{self, UnnamedElement};
use super::layout::{Layout, LayoutForm};
use crate::Value;

/// Merges an applied value into a live value. Fields that the applied value omits are kept.
///
/// *Errors*: a list has an element that cannot be distinguished from the others.
pub fn merge(layout: Layout<'_>, live: &mut Value, applied: &Value) -> Result<(), UnnamedElement> {
    let form = layout.form(applied);
    match (form, &mut *live, applied) {
        (LayoutForm::Members, Value::Object(members), Value::Object(applied))
            if !(members.is_empty() && applied.is_empty()) =>
        {
            for (name, value) in applied {
                match (members.get_mut(name), layout.member(name)) {
                    (Some(there), Some((inside, _))) => merge(inside, there, value)?,
                    _ => {
                        members.insert(name.clone(), value.clone());
                    }
                }
            }
        }
        (LayoutForm::Set | LayoutForm::Keyed(_), Value::Array(items), Value::Array(applied))
            if !(items.is_empty() && applied.is_empty()) =>
        {
            *items = merge_lists(layout, form, std::mem::take(items), applied)?;
        }
        // Compat: an applied null leaves a non-empty, non-atomic map or list unchanged.
        (LayoutForm::Members, Value::Object(members), Value::Null) if !members.is_empty() => {}
        (LayoutForm::Set | LayoutForm::Keyed(_), Value::Array(items), Value::Null)
            if !items.is_empty() => {}
        _ => live.clone_from(applied),
    }
    Ok(())
}

/// The origin of an element of a merged list: an index into the live list or into the applied list.
enum ElementSource {
    Live(usize),
    Applied(usize),
}

/// Returns the elements of both lists, merging the elements that occur in both.
fn merge_lists(
    layout: Layout<'_>,
    form: LayoutForm<'_>,
    live: Vec<Value>,
    applied: &[Value],
) -> Result<Vec<Value>, UnnamedElement> {
    let name = |item: &Value| element::item_name(layout, form, item);
    let live_names = live.iter().map(name).collect::<Result<Vec<_>, _>>()?;
    let names = applied.iter().map(name).collect::<Result<Vec<_>, _>>()?;
    let mut live: Vec<Option<Value>> = live.into_iter().map(Some).collect();
    // The position of each name; `None` for a duplicate, which cannot be merged.
    let mut places: HashMap<&str, Option<usize>> = HashMap::with_capacity(live.len());
    for (at, name) in live_names.iter().enumerate() {
        places.entry(name).and_modify(|place| *place = None).or_insert(Some(at));
    }
    let mut merged = Vec::with_capacity(live.len() + names.len());
    for source in merged_order(&live_names, &names) {
        let at = match source {
            ElementSource::Live(at) => {
                merged.extend(live[at].take());
                continue;
            }
            ElementSource::Applied(at) => at,
        };
        let place = places.get(names[at].as_str()).copied().flatten();
        let mut item = place.and_then(|index| live[index].take());
        match &mut item {
            Some(item) => merge(layout.element(), item, &applied[at])?,
            None => item = Some(applied[at].clone()),
        }
        merged.extend(item);
    }
    Ok(merged)
}

/// Returns the order of a merged list. Applied elements keep their applied order, and every other
/// element keeps its position between its neighbors.
fn merged_order(live: &[String], applied: &[String]) -> Vec<ElementSource> {
    let known: HashSet<&str> = live.iter().map(String::as_str).collect();
    let wanted: HashSet<&str> = applied.iter().map(String::as_str).collect();
    // The remaining names that occur in both lists.
    let mut both = applied.iter().filter(|name| known.contains(name.as_str())).peekable();
    let mut done = HashSet::new();
    let mut order = Vec::with_capacity(live.len() + applied.len());
    let (mut left, mut right) = (0, 0);
    while left < live.len() || right < applied.len() {
        if let Some(at) = live.get(left) {
            if !wanted.contains(at.as_str()) {
                order.push(ElementSource::Live(left));
                left += 1;
                continue;
            }
            let is_next = applied.get(right) == Some(at);
            if !is_next && right < applied.len() && both.peek().is_some_and(|next| *next != at) {
                left += 1;
                continue;
            }
            if is_next || done.contains(at.as_str()) {
                left += 1;
            }
        }
        let Some(name) = applied.get(right) else { continue };
        order.push(ElementSource::Applied(right));
        done.insert(name.as_str());
        right += 1;
        both.next_if(|next| *next == name);
    }
    order
}
