//! Lets an update be compared with the stored object by the meaning of its quantities, so that a
//! change from `1Gi` to `1073741824` does not count as a change.

use schema::Value;
use schema::types::{Schema, Shape};
use values::quantity::Quantity;

use super::served_resource::ServedResource;

/// Returns a copy of `old` in which each quantity that equals the one in `new` is also spelt as in
/// `new`. Returns `None` if no spelling differs.
pub(crate) fn respell(resource: &ServedResource, new: &Value, old: &Value) -> Option<Value> {
    respell_value(&resource.schema, &Shape::Object(resource.stored_type_id), new, old)
}

/// Returns whether two values of a built-in type, such as `core/v1.PodSpec`, are equal apart from
/// the spelling of their quantities.
pub fn have_same_meaning(type_name: &str, new: &Value, old: &Value) -> bool {
    let schema = Schema::builtin();
    let respell = |id| respell_value(schema, &Shape::Object(id), new, old);
    new == old || schema.named(type_name).and_then(respell).is_some_and(|old| old == *new)
}

fn respell_value(schema: &Schema, shape: &Shape, new: &Value, old: &Value) -> Option<Value> {
    let mut copy = None;
    match (new, old) {
        (Value::String(one), Value::String(other)) if *shape == Shape::Quantity && one != other => {
            let is_equal = Quantity::parse(one).ok()? == Quantity::parse(other).ok()?;
            return is_equal.then(|| new.clone());
        }
        (Value::Array(items), Value::Array(old_items)) => {
            for (index, (item, old_item)) in items.iter().zip(old_items).enumerate() {
                if let Some(item) = respell_value(schema, shape.element()?, item, old_item) {
                    copy.get_or_insert_with(|| old.clone())[index] = item;
                }
            }
        }
        (Value::Object(members), Value::Object(_)) => {
            for (name, member) in members {
                let inner = match shape {
                    Shape::Object(id) => schema.get(*id).field(name).map(|field| &field.shape),
                    other => other.element(),
                };
                if let Some(member) =
                    inner.and_then(|inner| respell_value(schema, inner, member, &old[name]))
                {
                    copy.get_or_insert_with(|| old.clone())[name] = member;
                }
            }
        }
        _ => {}
    }
    copy
}
