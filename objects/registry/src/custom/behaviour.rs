//! The hooks and rules that all custom resources share.

use std::collections::BTreeSet;

use schema::Value;
use values::formats;
use values::quote::quoted;

use crate::kind::{Hooks, Kind, NAMED};
use crate::object;
use crate::rules::{Generation, ResourceRule, StatusMetadata};
use crate::validate::WARNINGS_MAX;

/// The kind definition for custom resources without a status subresource, for which `status` is an
/// ordinary field.
pub(crate) static CUSTOM: Kind = Kind {
    hooks: Hooks { known_finalizers: false, warnings: finalizer_warnings, ..NAMED },
    rule: ResourceRule {
        generation: Generation::Everything,
        unconditional_update: false,
        ..ResourceRule::BASE
    },
    ..Kind::of("", "")
};

/// The kind definition for custom resources with a status subresource.
pub(crate) static CUSTOM_WITH_STATUS: Kind = Kind {
    hooks: Hooks {
        prepare_status: |new, old| object::keep(new, old, "generateName"),
        ..CUSTOM.hooks
    },
    rule: ResourceRule {
        generation: Generation::Content,
        status_metadata: StatusMetadata::KeepAll,
        unconditional_update: false,
        ..ResourceRule::BASE
    },
    ..CUSTOM
};

/// Returns warnings about newly added finalizers. Compat: finalizer names that are errors for
/// built-in kinds are only warnings for custom resources.
fn finalizer_warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    const KNOWN: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];
    let before = BTreeSet::from_iter(old.into_iter().flat_map(object::finalizers));
    let now = BTreeSet::from_iter(object::finalizers(new));
    let mut warnings = Vec::new();
    for &name in now.difference(&before) {
        if warnings.len() >= WARNINGS_MAX {
            break;
        }
        let mut warn = |message: &str| {
            warnings.push(format!("metadata.finalizers: {}: {message}", quoted(name)));
        };
        formats::qualified_name(name).iter().for_each(|fault| warn(fault));
        if name.contains('/') || KNOWN.contains(&name) {
            continue;
        }
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        warn(&format!(
            "prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with \
             other finalizer writers"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_about_finalizers_end_at_the_limit() {
        let names = Vec::from_iter((0..2 * WARNINGS_MAX).map(|it| it.to_string()));
        let object = serde_json::json!({"metadata": {"finalizers": names}});
        assert_eq!(finalizer_warnings(&object, None).len(), WARNINGS_MAX);
        assert!(finalizer_warnings(&object, Some(&object)).is_empty());
    }
}
