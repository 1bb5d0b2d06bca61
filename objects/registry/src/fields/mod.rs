//! Field ownership: maintains `metadata.managedFields` on every client write.
//!
//! An *owner* is a field manager that writes through the main resource or a subresource, either by
//! updates in one version or by server-side apply. `track` updates the owners when an object is
//! created, updated or patched, `apply` when an object is applied, and `scale` when the
//! replicas are changed through the `scale` subresource. The server's own writes (bindings,
//! evictions, deletion marks) do not change any owner.
//!
//! Invariants: tracking never rejects a write. An object that was stored without owners gets owners
//! only when it is applied or recreated. Must not know: how a patch is parsed.

pub(super) mod apply;
mod comparison;
mod last_applied;
mod owners;
pub(super) mod scale;
mod times;
mod track;

pub(super) use owners::FieldOwner;
pub(super) use times::keep_times;
pub use track::mark_reset;
pub(super) use track::restore_invalid_owners;

use api_base::validation::metadata::MANAGER_BYTES_MAX;
use schema::apply::Mask;

use super::request::{RequestContext, Target};
use super::rules::StatusMetadata;
use super::served_resource::ServedResource;

/// The manager, subresource and time of a write.
#[derive(Clone, Debug)]
pub(crate) struct Author {
    /// The name of the field manager, which is never empty.
    manager: String,
    /// The subresource of the write. Empty for the main resource.
    subresource: String,
    /// The time of the write.
    now: String,
}

impl Author {
    /// Determines the author of a write. The manager is the one named in the request, or else the
    /// name of the client program.
    pub(crate) fn from_request(
        context: &RequestContext,
        target: &Target,
        field_manager: &str,
        now: String,
    ) -> Self {
        let mut manager = field_manager.to_owned();
        if manager.is_empty() {
            manager = manager_from_user_agent(&context.user_agent);
        }
        if manager.is_empty() {
            "unknown".clone_into(&mut manager);
        }
        Self { manager, subresource: target.subresource.clone().unwrap_or_default(), now }
    }

    fn owner(&self, applies: bool, api_version: &str) -> FieldOwner {
        FieldOwner {
            manager: self.manager.clone(),
            applies,
            api_version: api_version.to_owned(),
            subresource: self.subresource.clone(),
        }
    }
}

/// Extracts the program name from a user agent, such as `kubectl` from `kubectl/v1.37.0
/// (linux/amd64)`.
fn manager_from_user_agent(text: &str) -> String {
    let program = text.split('/').next().unwrap_or_default();
    let mut name = String::new();
    for c in program.chars().filter(|c| !c.is_control()) {
        if name.len() + c.len_utf8() > MANAGER_BYTES_MAX {
            break;
        }
        name.push(c);
    }
    name
}

/// Returns the mask of the fields that a write to a subresource may own. The mask excludes the
/// fields that are copied from the old object.
fn mask(resource: &ServedResource, subresource: &str) -> Option<Mask> {
    if let Some((_, mask)) = resource.rule.field_masks.iter().find(|(name, _)| *name == subresource)
    {
        return Some(*mask);
    }
    match subresource {
        "" | "finalize" if resource.has_status() => Some(Mask::without(&["status"])),
        "status" => Some(Mask::without(match resource.rule.status_metadata {
            StatusMetadata::Free => &["spec"],
            StatusMetadata::KeepLabels => &["spec", "metadata.labels"],
            StatusMetadata::KeepOwners => {
                &["spec", "metadata.deletionTimestamp", "metadata.ownerReferences"]
            }
            StatusMetadata::KeepAll => &["spec", "metadata"],
        })),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_manager_is_the_user_agent_prefix_without_control_characters() {
        assert_eq!(manager_from_user_agent("kubectl/v1.37.0 (linux/amd64)"), "kubectl");
        assert_eq!(manager_from_user_agent("a\u{7}b"), "ab");
        assert_eq!(manager_from_user_agent(&"é".repeat(100)), "é".repeat(64));
        assert_eq!(manager_from_user_agent(""), "");
    }
}
