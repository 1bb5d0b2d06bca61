//! Finds the default class for objects that do not specify a class.
//!
//! Invariant: if several classes are marked as default, the newest wins, and ties go to the first
//! by name.

use api_base::tables::age::read;
use api_base::tables::read::{at, text};
use schema::Value;

/// Returns the index of the default class in `classes`. A class is marked as default if one of
/// `annotations` is `true` on it.
pub fn default_index(classes: &[&Value], annotations: &[&str]) -> Option<usize> {
    let is_default = |class: &Value| {
        let class_annotations = at(class, "metadata.annotations");
        annotations.iter().any(|annotation| class_annotations[*annotation] == "true")
    };
    let candidates = classes.iter().enumerate().filter(|(_, class)| is_default(class));
    let newest = candidates.max_by(|(_, a), (_, b)| {
        let created = |class: &Value| read(at(class, "metadata.creationTimestamp"));
        let name = |class: &Value| text(class, "metadata.name").to_owned();
        created(a).cmp(&created(b)).then_with(|| name(b).cmp(&name(a)))
    });
    newest.map(|(index, _)| index)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn newest_class_marked_as_default_is_chosen() {
        let class = |name: &str, day: u8, is_default: &str| {
            json!({"metadata": {
                "name": name,
                "creationTimestamp": format!("2026-01-0{day}T00:00:00Z"),
                "annotations": {"default": is_default},
            }})
        };
        let table = [
            (vec![class("a", 1, "false")], None),
            (vec![class("a", 1, "true"), class("b", 2, "true"), class("c", 3, "")], Some(1)),
            (vec![class("b", 2, "true"), class("a", 2, "true")], Some(1)),
        ];
        for (classes, wanted) in table {
            let found = default_index(&classes.iter().collect::<Vec<_>>(), &["other", "default"]);
            assert_eq!(found, wanted, "{classes:?}");
        }
    }
}
