//! Prevents objects from being created in a namespace that is missing or terminating.
//!
//! Invariant: a namespace that is not in the cache is looked up in the storage before a request is
//! rejected.

use super::served_resource::ServedResource;
use super::serving::Registry;
use crate::status::Status;

/// The selectable field that shows whether a namespace is terminating.
const PHASE: &str = "status.phase";

impl Registry {
    /// Rejects the creation of an object in a namespace that is missing or terminating.
    pub(crate) async fn check_namespace_active(
        &self,
        resource: &ServedResource,
        namespace: &str,
        name: &str,
    ) -> Result<(), Status> {
        // An empty namespace name is reported by validation.
        let has_namespace = resource.namespaced() && !namespace.is_empty();
        let Some(namespaces) = self.namespaces().filter(|_| has_namespace) else { return Ok(()) };
        let is_terminating = match self.cache(&namespaces).peek(None, namespace) {
            Some(found) => found.field(PHASE) == Some("Terminating"),
            None => match self.get_latest(&namespaces, "", namespace).await? {
                Some(found) => found.value["status"]["phase"] == "Terminating",
                None => return Err(Status::not_found("", namespaces.plural(), namespace)),
            },
        };
        if !is_terminating {
            return Ok(());
        }
        let message = format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        );
        let forbidden = Status::forbidden(resource.group(), resource.plural(), name, &message);
        Err(forbidden.with_cause(
            "NamespaceTerminating",
            format!("namespace {namespace} is being terminated"),
            "metadata.namespace",
        ))
    }
}
