//! Field paths into objects, and the conditions that scenarios test on their values.

use anyhow::{Result, ensure};
use serde_json::Value;

/// A path such as `status.conditions[Ready].status`.
#[derive(Debug, Clone, Default)]
pub(super) struct FieldPath(Vec<String>);

impl FieldPath {
    pub(super) fn parse(text: &str) -> Self {
        let mut parts = Vec::new();
        for piece in text.split(']') {
            let (dotted, bracketed) = piece.split_once('[').unwrap_or((piece, ""));
            parts.extend(dotted.split('.').chain([bracketed]).filter(|it| !it.is_empty()));
        }
        Self(parts.into_iter().map(str::to_owned).collect())
    }

    /// Returns all values at the path, as text.
    pub(super) fn texts(&self, object: &Value) -> Vec<String> {
        let mut found = vec![object];
        for part in &self.0 {
            found = found.into_iter().flat_map(|value| children(value, part)).collect();
        }
        let present = found.into_iter().filter(|it| !it.is_null());
        present.map(|it| it.as_str().map_or_else(|| it.to_string(), str::to_owned)).collect()
    }

    /// Removes all values at the path.
    pub(super) fn remove(&self, object: &mut Value) {
        remove(object, &self.0);
    }
}

fn selects_item(part: &str, position: usize, item: &Value) -> bool {
    part == "*"
        || part.parse() == Ok(position)
        || *item == part
        || ["type", "name", "key"].iter().any(|field| item[field] == part)
}

fn children<'a>(value: &'a Value, part: &str) -> Vec<&'a Value> {
    match value {
        Value::Array(items) => {
            let selected =
                items.iter().enumerate().filter(|(at, item)| selects_item(part, *at, item));
            selected.map(|(_, item)| item).collect()
        }
        Value::Object(members) if part == "*" => members.values().collect(),
        _ => value.get(part).into_iter().collect(),
    }
}

fn remove(value: &mut Value, path: &[String]) {
    let Some((part, rest)) = path.split_first() else { return };
    let stays = |child: &mut Value| {
        remove(child, rest);
        !rest.is_empty()
    };
    match value {
        Value::Array(items) => {
            let mut position = 0;
            items.retain_mut(|item| {
                position += 1;
                !selects_item(part, position - 1, item) || stays(item)
            });
        }
        Value::Object(members) => {
            members.retain(|key, child| (key != part && part != "*") || stays(child));
        }
        _ => {}
    }
}

/// A condition on a field: `PATH=VALUE`, `PATH!=VALUE`, `PATH~PART`, `PATH` or `!PATH`.
#[derive(Debug, Clone)]
pub(super) struct FieldTest {
    pub(super) path: FieldPath,
    is_negated: bool,
    /// The operator and the expected value. It is empty in a test for presence.
    comparison: String,
}

impl FieldTest {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let (left, comparison) = text.split_at(text.find(['=', '~']).unwrap_or(text.len()));
        let path = FieldPath::parse(left.trim_matches('!'));
        ensure!(!path.0.is_empty(), "the test {text:?} has no path");
        Ok(Self { path, is_negated: left.contains('!'), comparison: comparison.to_owned() })
    }

    pub(super) fn holds(&self, object: &Value) -> bool {
        let found = self.path.texts(object);
        let holds = match self.comparison.split_at_checked(1) {
            None => !found.is_empty(),
            Some(("~", part)) => found.iter().any(|it| it.contains(part)),
            Some((_, "0")) if found.is_empty() => true,
            Some((_, wanted)) => found.iter().any(|it| it == wanted),
        };
        holds != self.is_negated
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn field_tests_select_by_key_position_and_item_name() {
        let object = json!({"a.b": 2, "list": [{"type": "Ready", "is": "so it is"}, {"is": "no"}]});
        let holds = |text| FieldTest::parse(text).unwrap().holds(&object);
        for text in ["[a.b]=2", "list[Ready].is~it", "list[1].is=no", "list[*].is=no", "x=0", "!x"]
        {
            assert!(holds(text), "{text}");
        }
        for text in ["[a.b]!=2", "[a.b]=0", "list[Ready].is=no", "x", "!list"] {
            assert!(!holds(text), "{text}");
        }
    }
}
