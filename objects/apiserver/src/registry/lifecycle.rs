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
    pub(crate) async fn check_namespace_alive(
        &self,
        row: &ServedResource,
        namespace: &str,
        name: &str,
    ) -> Result<(), Status> {
        // An empty namespace name is reported by validation.
        let in_one = row.namespaced() && !namespace.is_empty();
        let Some(spaces) = self.namespaces().filter(|_| in_one) else { return Ok(()) };
        let ending = match self.cache(&spaces).peek(None, namespace) {
            Some(space) => space.field(PHASE) == Some("Terminating"),
            None => match self.newest(&spaces, "", namespace).await? {
                Some(space) => space.value["status"]["phase"] == "Terminating",
                None => return Err(Status::not_found("", spaces.plural(), namespace)),
            },
        };
        if !ending {
            return Ok(());
        }
        let why = format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        );
        let refusal = Status::forbidden(row.group(), row.plural(), name, &why);
        Err(refusal.with_cause(
            "NamespaceTerminating",
            format!("namespace {namespace} is being terminated"),
            "metadata.namespace",
        ))
    }
}
