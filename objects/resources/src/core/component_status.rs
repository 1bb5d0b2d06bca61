//! ComponentStatus: reports whether the store is healthy. ComponentStatus objects are never stored.

use api_base::tables::columns::{Column, NAME, Printer};
use api_base::tables::read::{condition, items, text};
use registry::kind::Kind;
use schema::Value;
use serde_json::json;

/// The definition of the ComponentStatus kind.
pub(crate) const KIND: Kind = Kind { printer: COLUMNS, ..Kind::of("", "ComponentStatus") };

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Status", "Whether the component is healthy.", |object, _| {
        let status = health_condition(object).map(|condition| text(condition, "status"));
        json!(match status {
            None => "Unknown",
            Some("True") => "Healthy",
            Some(_) => "Unhealthy",
        })
    }),
    Column::string("Message", "The message of the health check.", |object, _| {
        json!(health_condition(object).map_or("", |condition| text(condition, "message")))
    }),
    Column::string("Error", "The error of the health check.", |object, _| {
        json!(health_condition(object).map_or("", |condition| text(condition, "error")))
    }),
]);

fn health_condition(object: &Value) -> Option<&Value> {
    condition(items(object, "conditions"), "Healthy")
}
