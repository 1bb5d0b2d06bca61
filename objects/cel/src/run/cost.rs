//! The runtime cost of each call, computed from the sizes of its arguments.
//!
//! *Source*: `interpreter/runtimecost.go` of cel-go, `CallCost` in `pkg/cel/library/cost.go` of
//! k8s.io/apiserver.

use crate::cost_units::{by_factor, regex_cost, selector_cost, text_cost};
use crate::library::format::NAMED_REGEX_SIZE;
use crate::plan::CallNode;
use crate::value::extension::ExtensionValue;
use crate::value::{EvalResult, Value};

/// The costs of constructing a list, a map and an object.
pub(super) const LIST: u64 = 10;
pub(super) const MAP: u64 = 30;
pub(super) const OBJECT: u64 = 40;

/// Returns the cost of `==` or `!=`. For Kubernetes' extension types, only `!=` depends on the
/// size.
pub(super) fn of_equality(one: &Value<'_>, other: &Value<'_>, is_equals: bool) -> u64 {
    if is_equals && matches!(one, Value::Extended(_)) {
        return 1;
    }
    text_cost(one.cost_size().min(other.cost_size()))
}

/// Returns the cost of a call whose cost depends on the size of its result.
pub(super) fn of_result(call: &CallNode, outcome: &EvalResult<'_>) -> u64 {
    let size = outcome.as_ref().map_or(1, Value::cost_size);
    if call.name == "join" { by_factor(size, 0.2) } else { size.saturating_add(1 + LIST) }
}

/// Returns the cost of a call; `None` if the cost depends on the result.
pub(super) fn of_call(call: &CallNode, values: &[Value<'_>]) -> Option<u64> {
    let size = |at: usize| values.get(at).map_or(1, Value::cost_size);
    if call.name == "join" || matches!(call.overload, "list_slice" | "lists_range" | "list_reverse")
    {
        return None;
    }
    if let Some(cost) = of_extension(call, values) {
        return Some(cost);
    }
    Some(match call.name {
        "check" => 350_000,
        "fieldSelector" | "labelSelector" => selector_cost(size(1)),
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" | "includes" => {
            values.first().map_or(0, traversal_cost)
        }
        "url"
        | "lowerAscii"
        | "upperAscii"
        | "substring"
        | "trim"
        | "jsonpatch.escapeKey"
        | "cidr"
        | "isIP"
        | "isCIDR"
        | "quantity"
        | "isQuantity"
        | "semver"
        | "isSemver" => text_cost(size(0)),
        "ip" if call.overload != "cidr_ip" => text_cost(size(0)),
        "replace" | "split" | "ip.isCanonical" => by_factor(size(0), 0.2),
        "find" | "findAll" => regex_cost(size(0), size(1)),
        "containsIP" => {
            let parse =
                if call.overload == "cidr_contains_ip_string" { text_cost(size(1)) } else { 0 };
            text_cost(2 * size(0)) + parse
        }
        "containsCIDR" => {
            let is_text = call.overload == "cidr_contains_cidr_string";
            let parse = if is_text { text_cost(size(1)) } else { 0 };
            text_cost(2 * size(0)) + text_cost(size(0)) + 1 + parse
        }
        "validate" => match values.first() {
            Some(Value::Extended(ExtensionValue::Format(format))) => {
                regex_cost(size(1), format.regex_size().unwrap_or(NAMED_REGEX_SIZE))
            }
            _ => 1,
        },
        _ => of_overload(call.overload, values),
    })
}

/// Returns the cost of the functions in cel-go's list and set extensions.
///
/// *Source*: `ext/lists.go` and `ext/sets.go`.
fn of_extension(call: &CallNode, values: &[Value<'_>]) -> Option<u64> {
    let size = |at: usize| values.get(at).map_or(1, Value::cost_size);
    let int = |at: usize| match values.get(at) {
        Some(Value::Int(value)) => u64::try_from(*value).unwrap_or(0),
        _ => 0,
    };
    // The base cost: the call itself and the list that it creates.
    let made = 1 + LIST;
    Some(match call.overload {
        "list_flatten" => size(0).saturating_add(made),
        "list_flatten_int" => size(0).saturating_mul(int(1)).saturating_add(made),
        "list_distinct" => comparisons(values.first()?).saturating_add(made),
        "list_sets_contains_list" | "list_sets_intersects_list" => {
            size(0).saturating_mul(size(1)).saturating_add(1)
        }
        "list_sets_equivalent_list" => size(0).saturating_mul(size(1)).saturating_mul(2) + 1,
        _ if call.name == "sort" => comparisons(values.first()?).saturating_add(made),
        _ if call.name == "@sortByAssociatedKeys" => {
            comparisons(values.get(1)?).saturating_add(made)
        }
        _ => return None,
    })
}

/// Returns the cost of comparing all elements of a list with each other.
fn comparisons(list: &Value<'_>) -> u64 {
    let Value::List(list) = list else { return 0 };
    let is_text = matches!(list.get(0), Some(Value::String(_) | Value::Bytes(_)));
    let pairs = (list.len() as u64).saturating_mul(list.len() as u64);
    (pairs as f64 * if is_text { 2.1 } else { 2.0 }) as u64
}

fn of_overload(overload: &str, values: &[Value<'_>]) -> u64 {
    let size = |at: usize| values.get(at).map_or(1, Value::cost_size);
    match overload {
        "starts_with_string" | "ends_with_string" => text_cost(size(1)),
        "string_to_bytes" | "bytes_to_string" | "strings_quote" | "string_format" => {
            text_cost(size(0))
        }
        "in_list" => size(1),
        "less_string"
        | "greater_string"
        | "less_equals_string"
        | "greater_equals_string"
        | "less_bytes"
        | "greater_bytes"
        | "less_equals_bytes"
        | "greater_equals_bytes" => text_cost(size(0).min(size(1))),
        "add_string" | "add_bytes" => text_cost(size(0) + size(1)),
        "matches" | "matches_string" => regex_cost(size(0), size(1)),
        "contains_string" => text_cost(size(0)).saturating_mul(text_cost(size(1))),
        _ => 1,
    }
}

/// Returns the cost of traversing a whole value once.
fn traversal_cost(value: &Value<'_>) -> u64 {
    match value {
        Value::String(text) => text.len() as u64 / 10,
        Value::Bytes(bytes) => bytes.len() as u64 / 10,
        Value::List(list) => list.iter().map(|element| traversal_cost(&element)).sum(),
        Value::Map(map) => {
            map.iter().map(|(key, value)| traversal_cost(&key) + traversal_cost(&value)).sum()
        }
        _ => 1,
    }
}
