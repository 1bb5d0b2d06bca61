//! Ensures that new timestamps in `managedFields` do not count as a change by themselves.

use schema::Value;

/// Restores the old `managedFields` timestamps if nothing else changed, so that the write is a
/// no-op.
pub(crate) fn keep_times(new: &mut Value, old: &Value) {
    let (now, before) = (&new["metadata"]["managedFields"], &old["metadata"]["managedFields"]);
    if now == before || !differ_only_in_times(now, before) || !equal_except_managed_fields(new, old)
    {
        return;
    }
    new["metadata"]["managedFields"] = before.clone();
}

fn differ_only_in_times(now: &Value, before: &Value) -> bool {
    let (Some(now), Some(before)) = (now.as_array(), before.as_array()) else { return false };
    let same = |(a, b): (&Value, &Value)| equal_without(a, b, "time");
    now.len() == before.len() && now.iter().zip(before).all(same)
}

/// Returns whether two objects are equal except for `managedFields`.
fn equal_except_managed_fields(new: &Value, old: &Value) -> bool {
    equal_without(new, old, "metadata")
        && equal_without(&new["metadata"], &old["metadata"], "managedFields")
}

fn equal_without(a: &Value, b: &Value, name: &str) -> bool {
    let (Some(a), Some(b)) = (a.as_object(), b.as_object()) else { return a == b };
    a.iter().filter(|(key, _)| *key != name).eq(b.iter().filter(|(key, _)| *key != name))
}
