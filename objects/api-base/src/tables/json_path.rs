//! JSONPath expressions, as the printer columns of custom resources use them:
//! `.spec.parts[0].name`, `.status.conditions[?(@.type=="Ready")].status`.
//!
//! *Source*: client-go's `util/jsonpath`, without templates. Invariant: each step of a search
//! visits each value of the object at most once.

use schema::Value;

/// A parsed JSONPath expression.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct JsonPath(Vec<JsonPathStep>);

#[derive(Clone, Debug, PartialEq)]
enum JsonPathStep {
    /// Selects a field of an object by name.
    Field(String),
    /// Selects a list element by index. A negative index counts from the end.
    Index(i64),
    /// Selects all elements or fields of the current value (`*`).
    All,
    /// Selects the current value and all its descendants (`..`).
    Below,
    /// Selects the list elements that match a condition.
    Filter { path: JsonPath, operator: Operator, value: Value },
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Operator {
    Exists,
    Equal,
    Unequal,
    Less,
    Greater,
    LessOrEqual,
    GreaterOrEqual,
}

const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::Unequal),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

impl JsonPath {
    /// Parses a JSONPath expression. Returns `None` if it is invalid.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut steps = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let step;
            (step, rest) = match rest.as_bytes()[0] {
                b'.' if rest.starts_with("..") => (Some(JsonPathStep::Below), &rest[1..]),
                b'.' => field(&rest[1..]),
                b'[' => {
                    let end = find_closing_bracket(rest)?;
                    (Some(bracket(&rest[1..end])?), &rest[end + 1..])
                }
                _ => return None,
            };
            steps.extend(step);
        }
        Some(Self(steps))
    }

    /// Returns the first value that the path selects in `object`.
    pub(crate) fn first<'a>(&self, object: &'a Value) -> Option<&'a Value> {
        self.all(object).into_iter().next()
    }

    fn all<'a>(&self, object: &'a Value) -> Vec<&'a Value> {
        self.0.iter().fold(vec![object], |found, step| {
            found.into_iter().flat_map(|value| step.take(value)).collect()
        })
    }
}

/// Parses a field name up to the next step. A path may end in a dot.
fn field(rest: &str) -> (Option<JsonPathStep>, &str) {
    let mut is_escaped = false;
    let end = rest.find(|c| {
        let ends = !is_escaped && (c == '.' || c == '[');
        is_escaped = c == '\\' && !is_escaped;
        ends
    });
    let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
    let step = match name {
        "" => None,
        "*" => Some(JsonPathStep::All),
        name => Some(JsonPathStep::Field(name.replace('\\', ""))),
    };
    (step, rest)
}

/// Returns the position of the bracket that closes the leading bracket, skipping quoted text.
fn find_closing_bracket(text: &str) -> Option<usize> {
    let (mut depth, mut quote) = (0, None);
    for (at, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), _) => quote = quote.filter(|_| c != open),
            (None, '\'' | '"') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') if depth == 1 => return Some(at),
            (None, ']') => depth -= 1,
            _ => {}
        }
    }
    None
}

fn bracket(inner: &str) -> Option<JsonPathStep> {
    let inner = inner.trim();
    if inner == "*" {
        return Some(JsonPathStep::All);
    }
    if let Ok(index) = inner.parse() {
        return Some(JsonPathStep::Index(index));
    }
    if let Some(name) = unquote(inner) {
        return Some(JsonPathStep::Field(name.to_owned()));
    }
    let condition = inner.strip_prefix("?(")?.strip_suffix(')')?.trim().strip_prefix('@')?;
    let found = OPERATORS.iter().filter_map(|(word, it)| Some((condition.find(word)?, word, it)));
    let Some((at, word, operator)) =
        found.min_by_key(|(at, word, _)| (*at, usize::MAX - word.len()))
    else {
        let path = JsonPath::parse(condition)?;
        return Some(JsonPathStep::Filter { path, operator: Operator::Exists, value: Value::Null });
    };
    let right = condition[at + word.len()..].trim();
    let value = match unquote(right) {
        Some(text) => text.into(),
        None => serde_json::from_str(right).ok()?,
    };
    let path = JsonPath::parse(&condition[..at])?;
    Some(JsonPathStep::Filter { path, operator: *operator, value })
}

fn unquote(text: &str) -> Option<&str> {
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('\'').or_else(|| inside('"'))
}

impl JsonPathStep {
    fn take<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let list = value.as_array().map_or(&[][..], Vec::as_slice);
        let members = || value.as_object().into_iter().flat_map(|map| map.values());
        match self {
            Self::Field(name) => value.get(name).into_iter().collect(),
            Self::Index(index) => {
                let at = if *index < 0 { *index + list.len() as i64 } else { *index };
                usize::try_from(at).ok().and_then(|at| list.get(at)).into_iter().collect()
            }
            Self::All => list.iter().chain(members()).collect(),
            Self::Below => {
                let mut found = vec![value];
                let mut next = 0;
                while let Some(value) = found.get(next).copied() {
                    found.extend(value.as_array().into_iter().flatten());
                    found.extend(value.as_object().into_iter().flat_map(|map| map.values()));
                    next += 1;
                }
                found
            }
            Self::Filter { path, operator, value } => {
                let fits = |item: &&Value| operator.holds(path.first(item), value);
                list.iter().filter(fits).collect()
            }
        }
    }
}

impl Operator {
    fn holds(self, left: Option<&Value>, right: &Value) -> bool {
        let Some(left) = left else { return false };
        let order = match (left, right) {
            (Value::String(left), Value::String(right)) => Some(left.cmp(right)),
            _ => {
                left.as_f64().zip(right.as_f64()).and_then(|(left, right)| left.partial_cmp(&right))
            }
        };
        match self {
            Self::Exists => true,
            Self::Equal => left == right || order.is_some_and(|order| order.is_eq()),
            Self::Unequal => left != right && !order.is_some_and(|order| order.is_eq()),
            Self::Less => order.is_some_and(|order| order.is_lt()),
            Self::Greater => order.is_some_and(|order| order.is_gt()),
            Self::LessOrEqual => order.is_some_and(|order| order.is_le()),
            Self::GreaterOrEqual => order.is_some_and(|order| order.is_ge()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_paths_select_fields_indexes_wildcards_and_filters() {
        let object = json!({
            "metadata": {"labels": {"a.b/c": "l"}},
            "spec": {"ports": [{"n": 1}, {"n": 2}]},
            "status": {"conditions": [
                {"type": "Ready", "status": "False"}, {"type": "Synced", "status": "True"},
            ]},
        });
        let table = [
            (".spec.ports[1].n", json!(2)),
            (".spec.ports[-1].n", json!(2)),
            (".spec.ports[*].n", json!(1)),
            (".status.conditions[?(@.type==\"Synced\")].status", json!("True")),
            (".status.conditions[?(@.type=='Ready')].status", json!("False")),
            (".spec.ports[?(@.n>1)].n", json!(2)),
            (".metadata.labels['a.b/c']", json!("l")),
            (r".metadata.labels.a\.b/c", json!("l")),
            ("..status", json!({"conditions": object["status"]["conditions"]})),
        ];
        for (path, wanted) in table {
            let read = JsonPath::parse(path).expect(path);
            assert_eq!(read.first(&object), Some(&wanted), "{path}");
        }
        assert_eq!(JsonPath::parse(".spec.absent").expect("a path").first(&object), None);
        assert!(["spec", ".a[", ".a[?(b)]"].iter().all(|text| JsonPath::parse(text).is_none()));
    }
}
