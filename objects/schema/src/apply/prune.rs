//! Removes fields from an object.

use super::element;
use super::layout::{Layout, LayoutForm};
use super::set::{FieldSet, SetNode};
use crate::Value;

/// Removes the fields of a set from a value. A map or list that ends up empty becomes null.
pub fn prune(layout: Layout<'_>, value: &mut Value, fields: &FieldSet) {
    remove_fields(layout, value, fields.root());
}

fn remove_fields(layout: Layout<'_>, value: &mut Value, fields: SetNode<'_>) {
    match (layout.form(value), &mut *value) {
        (LayoutForm::Members, Value::Object(members)) => {
            for (name, node) in fields.nodes() {
                let Some(name) = name.strip_prefix("f:") else { continue };
                if node.is_member() {
                    members.remove(name);
                } else if let (Some(inner), Some((inside, _))) =
                    (members.get_mut(name), layout.member(name))
                {
                    remove_fields(inside, inner, node);
                }
            }
            if members.is_empty() {
                *value = Value::Null;
            }
        }
        (form @ (LayoutForm::Set | LayoutForm::Keyed(_)), Value::Array(items)) => {
            items.retain_mut(|item| {
                let name = element::item_name(layout, form, item).unwrap_or_default();
                let Some(node) = fields.node(&name) else { return true };
                if !node.is_member() {
                    remove_fields(layout.element(), item, node);
                }
                !node.is_member()
            });
            if items.is_empty() {
                *value = Value::Null;
            }
        }
        _ => {}
    }
}
