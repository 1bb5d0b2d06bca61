//! Converts objects to tables, as `kubectl get` shows them, and to metadata-only objects.
//!
//! Invariant: columns have the same names, order, types, formats and priorities as in
//! kube-apiserver; a row has one cell for every column. Cells are read from stored objects, which
//! may lack any field: an absent field is shown like its zero value. Must not know: storage, HTTP.

pub mod age;
pub mod columns;
mod custom;
mod json_path;
mod partial;
pub mod read;

use jiff::Timestamp;
use serde_json::{Map, Value, json};

pub use age::human;
pub use columns::{Cell, Column, DefaultOf, Printer};
pub use custom::CustomColumn;
pub use partial::{partial_object, partial_object_list};

/// How much of its object a table row includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IncludeObject {
    /// The row does not include the object.
    None,
    /// The row includes the object's metadata. This is the default.
    #[default]
    Metadata,
    /// The row includes the whole object.
    Object,
}

/// The query parameter `includeObject` has an unknown value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("unrecognized includeObject value: {}", values::quote::quoted(.0))]
pub struct InvalidIncludeObject(String);

impl IncludeObject {
    /// Parses the query parameter `includeObject`; an empty string means the default.
    ///
    /// *Errors*: the message for a Bad Request response.
    pub fn parse(text: &str) -> Result<Self, InvalidIncludeObject> {
        match text {
            "" | "Metadata" => Ok(Self::Metadata),
            "None" => Ok(Self::None),
            "Object" => Ok(Self::Object),
            other => Err(InvalidIncludeObject(other.to_owned())),
        }
    }
}

/// Whether a table includes its column definitions. In a watch, only the first event includes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Headers {
    /// The table includes `columnDefinitions`.
    Shown,
    /// The table has `columnDefinitions: null`.
    Hidden,
}

/// The source of a table's columns.
#[derive(Clone, Copy, Debug)]
pub enum Columns<'a> {
    /// The columns of a built-in kind.
    OfKind(&'a Printer),
    /// The columns of a custom resource, which follow the name column.
    Custom(&'a [CustomColumn]),
}

impl<'a> From<&'a Printer> for Columns<'a> {
    fn from(printer: &'a Printer) -> Self {
        Self::OfKind(printer)
    }
}

impl Columns<'_> {
    fn definitions(&self) -> Value {
        match self {
            Self::OfKind(printer) => printer.columns.iter().map(Column::definition).collect(),
            Self::Custom(columns) => {
                let own = columns.iter().map(CustomColumn::definition);
                [columns::NAME.definition()].into_iter().chain(own).collect()
            }
        }
    }

    fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        match self {
            Self::OfKind(printer) => {
                let columns = printer.columns.iter().map(|column| &column.cell);
                columns.chain(printer.extra_cells).map(|cell| cell(object, now)).collect()
            }
            Self::Custom(columns) => {
                let own = columns.iter().map(|column| column.cell(object, now));
                [read::name(object, now)].into_iter().chain(own).collect()
            }
        }
    }
}

/// Builds a `meta.k8s.io/v1` Table of the given objects.
///
/// `list_metadata` is the metadata of the list, or of the single object. The table keeps its
/// `resourceVersion`, `continue` and `remainingItemCount`.
pub fn table<'a, 'columns>(
    columns: impl Into<Columns<'columns>>,
    objects: impl IntoIterator<Item = &'a Value>,
    list_metadata: &Value,
    include: IncludeObject,
    headers: Headers,
    now: Timestamp,
) -> Value {
    let columns = columns.into();
    let mut metadata = Map::new();
    for name in ["continue", "remainingItemCount", "resourceVersion"] {
        if let Some(value) = list_metadata.get(name) {
            metadata.insert(name.to_owned(), value.clone());
        }
    }
    let definitions = match headers {
        Headers::Shown => columns.definitions(),
        Headers::Hidden => Value::Null,
    };
    let mut objects: Vec<&Value> = objects.into_iter().collect();
    // A list's metadata has no name. Only lists are sorted and get the `(default)` mark.
    let is_list = list_metadata.get("name").is_none();
    let printer = match columns {
        Columns::OfKind(printer) => printer,
        Columns::Custom(_) => &Printer::CREATION,
    };
    if let (true, Some(order)) = (is_list, printer.order) {
        objects.sort_by(|a, b| order(a, b));
    }
    let default = printer.default_of.filter(|_| is_list).and_then(|of| of(&objects));
    let mut rows: Vec<Value> =
        objects.iter().map(|object| row(columns, object, include, now)).collect();
    if let Some(cell) = default.and_then(|index| rows.get_mut(index)?.pointer_mut("/cells/0")) {
        *cell = json!(format!("{} (default)", cell.as_str().unwrap_or_default()));
    }
    json!({
        "kind": "Table",
        "apiVersion": "meta.k8s.io/v1",
        "metadata": metadata,
        "columnDefinitions": definitions,
        "rows": rows,
    })
}

/// Returns the metadata for a table row. Compat: kube-apiserver uses the internal type here, in
/// which a DaemonSet's template generation is a field and not an annotation.
fn metadata_of_row(object: &Value) -> Value {
    const COUNTER: &str = "deprecated.daemonset.template.generation";
    let mut partial = partial_object(object);
    let metadata = partial["metadata"].as_object_mut();
    if let Some(Value::Object(annotations)) =
        metadata.and_then(|metadata| metadata.get_mut("annotations"))
        && annotations.remove(COUNTER).is_some()
        && annotations.is_empty()
        && let Some(metadata) = partial["metadata"].as_object_mut()
    {
        metadata.remove("annotations");
    }
    partial
}

fn row(columns: Columns<'_>, object: &Value, include: IncludeObject, now: Timestamp) -> Value {
    let cells = columns.cells(object, now);
    let object_of_row = match include {
        IncludeObject::None => Value::Null,
        IncludeObject::Metadata => metadata_of_row(object),
        IncludeObject::Object => object.clone(),
    };
    let mut row = json!({ "cells": cells, "object": object_of_row });
    if let Columns::OfKind(Printer { conditions: Some(conditions), .. }) = columns
        && let Some(conditions) = conditions(object)
    {
        row["conditions"] = conditions;
    }
    row
}
