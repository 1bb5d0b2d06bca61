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
    /// Parses the printer columns of a CRD version. Compat: if any path is invalid, the resource
    /// gets the default columns, as if it defined none.
    #[must_use]
    pub fn all_of(columns: &[Value]) -> Vec<Self> {
        let read: Option<Vec<Self>> = columns.iter().map(Self::read).collect();
        read.filter(|read| !read.is_empty()).unwrap_or_else(|| {
            let age = json!({
                "name": "Age",
                "type": "date",
                "description": "When the object was created, by the server's clock.",
                "jsonPath": ".metadata.creationTimestamp",
            });
            Self::read(&age).into_iter().collect()
        })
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
        Value::String(text) => text.clone(),
        Value::Null => "<nil>".to_owned(),
        other => other.to_string(),
    }
}
