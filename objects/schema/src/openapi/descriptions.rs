//! The descriptions of built-in types and their fields, from `facts/descriptions`.

use std::collections::HashMap;
use std::sync::LazyLock;

use crate::types::Type;

/// The packages whose types the file names.
const PACKAGES: [&str; 6] =
    ["apps/v1", "batch/v1", "core/v1", "meta/v1", "networking/v1", "storage/v1"];

static TEXTS: LazyLock<HashMap<[&str; 2], &str>> = LazyLock::new(|| {
    let mut texts = HashMap::new();
    let mut types = "";
    for line in include_str!("../../facts/descriptions").lines().filter(|it| !it.starts_with('#')) {
        let (names, text) = line.split_once(": ").unwrap_or((line, ""));
        let fields = names.strip_prefix(' ').unwrap_or_default();
        if fields.is_empty() {
            types = names;
        }
        for name in types.split(' ').filter(|_| !text.is_empty()) {
            texts.extend(fields.split(' ').map(|field| ([name, field], text)));
        }
    }
    texts
});

/// Returns the description of a field, or of the type itself if `field` is empty.
pub(super) fn find(facts: &Type, field: &str) -> Option<&'static str> {
    let (_, name) = facts.name.split_once('.').filter(|it| PACKAGES.contains(&it.0))?;
    TEXTS.get(&[name, field]).copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Schema;

    #[test]
    fn each_description_belongs_to_exactly_one_field_or_type() {
        let schema = Schema::builtin();
        for [name, field] in TEXTS.keys() {
            let types = PACKAGES.iter().filter_map(|it| schema.named(&format!("{it}.{name}")));
            let [id] = Vec::from_iter(types)[..] else { panic!("{name} is not one type") };
            let has_field = schema.get(id).fields.iter().any(|it| it.json == *field);
            assert!(has_field || field.is_empty(), "{name} has no field {field}");
        }
    }
}
