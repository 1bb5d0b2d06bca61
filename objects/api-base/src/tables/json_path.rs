//! JSONPath expressions, as the printer columns of custom resources use them:
//! `.spec.parts[0].name`, `.status.conditions[?(@.type=="Ready")].status`.
//!
//! *Source*: client-go's `util/jsonpath`. Invariant: a search ends after [`VISITS_MAX`] values,
//! although unions and `..` can multiply the values that a path selects.

mod parse;

use schema::Value;

const VISITS_MAX: usize = 1 << 20;

/// A parsed JSONPath expression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct JsonPath(Vec<JsonPathStep>);

#[derive(Clone, Debug, PartialEq)]
enum JsonPathStep {
    /// Selects a field of an object by name.
    Field(String),
    Slice(Slice),
    /// Selects all elements or fields of the current value (`.*`).
    All,
    /// Selects the current value and its descendants, if they are not empty (`..`).
    Below,
    /// Selects the values of each of several paths (`[0,2]`).
    Union(Vec<Vec<JsonPathStep>>),
    Filter(Filter),
    Literal(Value),
    /// The keyword `range`, which passes the selected values on.
    Range,
    /// A word without quotes, which parses but fails the search.
    UnknownWord,
}

/// Selects elements of a list. A negative index counts from the end.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Slice {
    start: i64,
    /// The index after the last element, or `None` for the end of the list.
    end: Option<i64>,
    step: i64,
}

/// Selects the list elements that match a condition.
#[derive(Clone, Debug, PartialEq)]
struct Filter {
    left: Vec<JsonPathStep>,
    /// The comparison, or "" if `left` only has to exist.
    operator: String,
    right: Vec<JsonPathStep>,
}

impl JsonPath {
    /// Parses a JSONPath expression. Returns `None` if it is invalid.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        parse::parse_expression(text, 0).map(Self)
    }

    /// Returns the first value that the path selects in `object`. Compat: there is no result if the
    /// search fails anywhere, for example at an index that is out of range.
    pub(crate) fn first<'a>(&'a self, object: &'a Value) -> Option<&'a Value> {
        let mut search = Search { visits: 0 };
        let found = search.follow(&self.0, vec![object])?;
        found.first().copied().filter(|_| search.visits <= VISITS_MAX)
    }
}

/// One search in an object. Its methods return `None` if the search fails.
struct Search {
    visits: usize,
}

impl Search {
    fn follow<'a>(
        &mut self,
        steps: &'a [JsonPathStep],
        mut values: Vec<&'a Value>,
    ) -> Option<Vec<&'a Value>> {
        for step in steps {
            let mut found = Vec::new();
            self.count_visits(values.len() + 1)?;
            match step {
                JsonPathStep::Field(name) => {
                    found.extend(values.iter().filter_map(|v| v.get(name)))
                }
                JsonPathStep::Slice(slice) => self.take_slices(*slice, &values, &mut found)?,
                JsonPathStep::All => {
                    for value in values {
                        self.count_visits(list_children(value).count())?;
                        found.extend(list_children(value));
                    }
                }
                JsonPathStep::Below => found = self.descend(values)?,
                JsonPathStep::Union(paths) => {
                    for path in paths {
                        found.extend(self.follow(path, values.clone())?);
                    }
                }
                JsonPathStep::Filter(filter) => {
                    for value in values {
                        for item in value.as_array()? {
                            found.extend(self.test(filter, item)?.then_some(item));
                        }
                    }
                }
                JsonPathStep::Literal(text @ Value::String(_)) => found.push(text),
                JsonPathStep::Literal(value) => found.resize(values.len(), value),
                JsonPathStep::Range => found = values,
                JsonPathStep::UnknownWord => return None,
            }
            values = found;
        }
        Some(values)
    }

    fn count_visits(&mut self, count: usize) -> Option<()> {
        self.visits = self.visits.saturating_add(count);
        (self.visits <= VISITS_MAX).then_some(())
    }

    fn take_slices<'a>(
        &mut self,
        slice: Slice,
        lists: &[&'a Value],
        found: &mut Vec<&'a Value>,
    ) -> Option<()> {
        for list in lists.iter().filter(|list| !list.is_null()) {
            let list = list.as_array()?;
            let length = i64::try_from(list.len()).ok()?;
            let resolve = |index: i64| if index < 0 { index + length } else { index };
            let (start, end) = (resolve(slice.start), slice.end.map_or(length, resolve));
            if start == end {
                // Compat: an empty slice also skips the lists that follow.
                break;
            }
            let items = list.get(usize::try_from(start).ok()?..usize::try_from(end).ok()?)?;
            self.count_visits(items.len())?;
            let step = usize::try_from(slice.step).ok().filter(|step| *step > 0)?;
            found.extend(items.iter().step_by(step));
        }
        Some(())
    }

    /// Returns the values and their descendants that are not empty, each before its children.
    fn descend<'a>(&mut self, mut waiting: Vec<&'a Value>) -> Option<Vec<&'a Value>> {
        let mut found = Vec::new();
        waiting.reverse();
        while let Some(value) = waiting.pop() {
            let children = list_children(value).count();
            self.count_visits(children)?;
            if children > 0 || value.as_str().is_some_and(|text| !text.is_empty()) {
                found.push(value);
            }
            waiting.extend(list_children(value).rev());
        }
        Some(found)
    }

    /// Returns whether a list element matches a filter.
    fn test(&mut self, filter: &Filter, item: &Value) -> Option<bool> {
        self.count_visits(1)?;
        let left = self.follow(&filter.left, vec![item]);
        if filter.operator.is_empty() {
            // Compat: a path that fails counts as existing.
            return Some(left.is_none_or(|left| !left.is_empty()));
        }
        let left = left?;
        if left.is_empty() {
            return Some(false);
        }
        match (left.as_slice(), self.follow(&filter.right, vec![item])?.as_slice()) {
            ([_], []) => Some(false),
            ([left], [right]) => {
                // Comparing two long strings takes as long as many visits.
                self.count_visits(left.as_str().map_or(0, str::len) / 64)?;
                compare(left, &filter.operator, right)
            }
            _ => None,
        }
    }
}

fn list_children(value: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    let members = value.as_object().into_iter().flat_map(|map| map.values());
    value.as_array().into_iter().flatten().chain(members)
}

/// Compares two scalars. Compat: they must have the same type, and an integer is not a float.
fn compare(left: &Value, operator: &str, right: &Value) -> Option<bool> {
    let order = match (left, right) {
        (Value::String(left), Value::String(right)) => left.cmp(right),
        (Value::Bool(left), Value::Bool(right)) if matches!(operator, "==" | "!=") => {
            left.cmp(right)
        }
        _ if left.is_f64() && right.is_f64() => left.as_f64().partial_cmp(&right.as_f64())?,
        _ => left.as_i64()?.cmp(&right.as_i64()?),
    };
    match operator {
        "==" => Some(order.is_eq()),
        "!=" => Some(order.is_ne()),
        "<" => Some(order.is_lt()),
        "<=" => Some(order.is_le()),
        ">" => Some(order.is_gt()),
        ">=" => Some(order.is_ge()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn find(path: &str, object: &Value) -> Option<Value> {
        JsonPath::parse(path).expect(path).first(object).cloned()
    }

    #[test]
    fn json_paths_select_the_values_that_kube_apiserver_prints() {
        let object = json!({"labels": {"a.b/c": "l"}, "ports": [1, 2, 3], "parts": [
            {"type": "A", "n": 1, "most": 1}, {"type": "B)", "n": 2, "most": 5, "spare": true},
        ]});
        let table = [
            (".ports[1]", json!(2)),
            (".ports[-1]", json!(3)),
            (".ports[*]", json!(1)),
            (".ports[]", json!(1)),
            (".ports[-2:]", json!(2)),
            (".ports[1:3:2]", json!(2)),
            (".ports[2, 0]", json!(3)),
            (".ports[?(@>1)]", json!(2)),
            (".ports[0]}/{.ports[1]", json!(1)),
            (".parts[*] range}{.type}{end", json!("A")),
            (".parts[?(@.type==\"B)\")].n", json!(2)),
            (r".parts[?(@.type == '\x41')].n", json!(1)),
            (".parts[?(@.n<@.most)].n", json!(2)),
            (".parts[?(@.spare)].n", json!(2)),
            (".labels['none','a\\.b/c']", json!("l")),
            (r".labels.a\.b/c", json!("l")),
            ("..spare", json!(true)),
        ];
        for (path, wanted) in table {
            assert_eq!(find(path, &object), Some(wanted), "{path}");
        }
        let failing = [".ports[1:9]", ".ports[::0]", ".labels[*]", ".parts[?(@.n<1.5)]"];
        for path in failing.into_iter().chain([".absent", ".", ".labels['a.b/c']", ".ports x"]) {
            assert_eq!(find(path, &object), None, "{path}");
        }
        for path in [".a[", ".a[b]", ".a[\"b\"]", ".a{", ".a,.b", ".a....b", ".a[?(@.b=='c)]"] {
            assert_eq!(JsonPath::parse(path), None, "{path}");
        }
    }

    #[test]
    fn a_search_that_multiplies_its_values_ends() {
        let object = (0..60).fold(json!(1), |inner, _| json!([inner]));
        assert_eq!(find(&"[0,0]".repeat(60), &object), None);
        assert_eq!(find(&"[0]".repeat(60), &object), Some(json!(1)));
    }
}
