//! Finds duplicate elements in lists whose list type is `set` or `map`.

use std::collections::HashMap;

use super::faults::FAULTS_MAX;
use super::{Fault, SchemaPath, StructuralSchema};
use crate::Value;
use crate::types::ListType;

impl StructuralSchema {
    /// Returns an error for each duplicate element in a list of type `set` or `map`.
    #[must_use]
    pub fn duplicates(&self, value: &Value) -> Vec<Fault> {
        let mut faults = Vec::new();
        self.find_duplicates(&SchemaPath::Root(""), value, &mut faults);
        faults
    }

    fn find_duplicates(&self, at: &SchemaPath<'_>, value: &Value, faults: &mut Vec<Fault>) {
        if faults.len() >= FAULTS_MAX {
            return;
        }
        match value {
            Value::Object(map) => {
                for (name, value) in map {
                    if let Some(schema) = self.properties.get(name.as_str()) {
                        schema.find_duplicates(&at.field(name), value, faults);
                    } else if let Some(schema) = self.additional_properties() {
                        schema.find_duplicates(&at.key(name), value, faults);
                    }
                }
            }
            Value::Array(items) => {
                match &self.list {
                    ListType::Set => report_duplicates(at, items.iter().cloned(), faults),
                    ListType::Map(keys) => find_duplicate_keys(at, keys, items, faults),
                    ListType::Unstated | ListType::Atomic => {}
                }
                if let Some(schema) = self.items() {
                    for (index, item) in items.iter().enumerate() {
                        schema.find_duplicates(&at.index(index), item, faults);
                    }
                }
            }
            _ => {}
        }
    }
}

fn find_duplicate_keys(
    at: &SchemaPath<'_>,
    keys: &[crate::types::Name],
    items: &[Value],
    faults: &mut Vec<Fault>,
) {
    let non_object = items.iter().position(|item| !item.is_object() && !item.is_null());
    if let Some(index) = non_object {
        let message = "must be an object for an array of list-type map";
        faults.push(Fault::invalid(&at.index(index), items[index].clone(), message));
        return;
    }
    let key_of = |item: &Value| {
        let key = |name: &crate::types::Name| Some((name.to_string(), item.get(&**name)?.clone()));
        Value::Object(keys.iter().filter_map(key).collect())
    };
    report_duplicates(at, items.iter().map(key_of), faults);
}

/// Compat: a duplicate is reported once, at its second occurrence.
fn report_duplicates(
    at: &SchemaPath<'_>,
    items: impl Iterator<Item = Value>,
    faults: &mut Vec<Fault>,
) {
    let mut seen: HashMap<String, usize> = HashMap::new();
    for (index, item) in items.enumerate() {
        let times = seen.entry(item.to_string()).or_default();
        *times += 1;
        if *times == 2 && faults.len() < FAULTS_MAX {
            let kind = super::FaultKind::Duplicate;
            faults.push(Fault::new(&at.index(index), kind, Some(item), ""));
        }
    }
}
