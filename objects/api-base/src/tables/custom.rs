//! Table columns of custom resources. The CRD defines each column by a JSONPath into the object.

use jiff::Timestamp;
use schema::Value;
use serde_json::json;

use super::age;
use super::json_path::JsonPath;

/// One column of a custom resource, besides its name.
#[derive(Clone, Debug)]
pub struct CustomColumn {
    name: String,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    kind: String,
    format: String,
    description: String,
    priority: i64,
    path: JsonPath,
}

impl CustomColumn {
    /// Parses the printer columns of a CRD version. Compat: the columns end before the first
    /// column whose path is invalid.
    #[must_use]
    pub fn all_of(columns: &[Value]) -> Vec<Self> {
        let age = [json!({
            "name": "Age",
            "type": "date",
            "description": "When the object was created, by the server's clock.",
            "jsonPath": ".metadata.creationTimestamp",
        })];
        let columns = if columns.is_empty() { &age } else { columns };
        columns.iter().map_while(Self::read).collect()
    }

    fn read(column: &Value) -> Option<Self> {
        let text = |name: &str| column[name].as_str().unwrap_or_default().to_owned();
        let path = text("jsonPath");
        let description = match text("description") {
            given if given.is_empty() => {
                format!("Custom resource definition column (in JSONPath format): {path}")
            }
            given => given,
        };
        Some(Self {
            name: text("name"),
            kind: text("type"),
            format: text("format"),
            description,
            priority: column["priority"].as_i64().unwrap_or(0),
            path: JsonPath::parse(&path)?,
        })
    }

    pub(super) fn definition(&self) -> Value {
        json!({
            "name": self.name,
            "type": self.kind,
            "format": self.format,
            "description": self.description,
            "priority": self.priority,
        })
    }

    pub(super) fn cell(&self, object: &Value, now: Timestamp) -> Value {
        let Some(value) = self.path.first(object) else { return Value::Null };
        match (self.kind.as_str(), value) {
            ("string", value) => format_value(value).into(),
            ("integer", value) if value.is_number() => whole(value),
            ("number", value) if value.is_number() => value.clone(),
            ("boolean", Value::Bool(_)) => value.clone(),
            ("date", Value::String(text)) if text.is_empty() => "<unknown>".into(),
            ("date", Value::String(_)) => match age::read(value) {
                Some(time) => age::human(now.duration_since(time)).into(),
                None => "<invalid>".into(),
            },
            _ => Value::Null,
        }
    }
}

fn whole(value: &Value) -> Value {
    #[expect(clippy::cast_possible_truncation, reason = "Go cuts it off as well")]
    let cut = || value.as_f64().map(|value| value as i64);
    value.as_i64().or_else(cut).into()
}

/// Formats a value as kubectl's templates print it.
fn format_value(value: &Value) -> String {
    match value {
        Value::Null => "<no value>".to_owned(),
        Value::Array(_) | Value::Object(_) => crate::status::json_html(value),
        scalar => schema::patch::go_text(scalar),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_printed_as_go_does_up_to_the_first_invalid_path() {
        let paths = [".none", ".null", ".large", ".map", ".a[", ".map"];
        let columns =
            CustomColumn::all_of(&paths.map(|it| json!({"type": "string", "jsonPath": it})));
        let object = json!({"null": null, "large": 2_000_000.5, "map": {"a": "<"}});
        let cells: Value =
            columns.iter().map(|it| it.cell(&object, Timestamp::UNIX_EPOCH)).collect();
        assert_eq!(cells, json!([null, "<no value>", "2.0000005e+06", r#"{"a":"\u003c"}"#]));
    }
}
