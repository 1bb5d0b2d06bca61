//! The hooks and rules that all custom resources share.

use schema::Value;
use values::formats;
use values::quote::quoted;

use crate::kind::{Hooks, Kind, NAMED};
use crate::object;
use crate::rules::{Generation, ResourceRule, StatusMetadata};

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
    let before = old.map(object::finalizers).unwrap_or_default();
    let mut added = object::finalizers(new);
    added.retain(|name| !before.contains(name));
    added.sort_unstable();
    let mut warnings = Vec::new();
    for name in added {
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
