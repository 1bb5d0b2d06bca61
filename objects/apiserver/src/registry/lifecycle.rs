//! Nothing is created in a namespace that is absent or ending.
//!
//! Invariant: a namespace that the cache does not have is looked for in the storage before anybody
//! is refused.

use super::served_resource::ServedResource;
use super::serving::Registry;
use crate::status::Status;

/// The selectable field of a namespace that tells whether it is ending.
const PHASE: &str = "status.phase";

impl Registry {
    /// Refuses a creation in a namespace that is absent or ending.
    pub(crate) async fn check_namespace_alive(
        &self,
        row: &ServedResource,
        namespace: &str,
        name: &str,
    ) -> Result<(), Status> {
        // One that is missing altogether is left for validation to tell.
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
