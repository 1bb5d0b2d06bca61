//! The NamespaceLifecycle admission plugin: rejects the creation of objects in a namespace that is
//! missing or terminating, and the deletion of the system namespaces.
//!
//! Invariants: a namespace that is not in the cache is looked up in the storage before a request is
//! rejected. The registry checks the namespace again when it stores the object.

use api_base::status::Status;
use api_storage::storage::Revision;
use async_trait::async_trait;
use registry::ParentObject;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use schema::Value;

use super::NAMESPACES;

/// The selectable field that shows whether a namespace is terminating.
const PHASE: &str = "status.phase";
/// The namespaces that may not be deleted.
const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];

/// The NamespaceLifecycle admission plugin.
#[derive(Debug)]
pub(super) struct NamespaceLifecycle;

#[async_trait]
#[outline::bodies]
impl Plugin for NamespaceLifecycle {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        let target = request.target;
        phase == Phase::Mutating
            && match request.operation {
                // An empty namespace name is reported by validation.
                AdmissionOperation::Create => target.scope().is_some(),
                AdmissionOperation::Delete => target.resource.rule.is_namespace,
                AdmissionOperation::Update | AdmissionOperation::Connect => false,
            }
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        if request.operation == AdmissionOperation::Create {
            return require_active_namespace(cluster, request, object).await;
        }
        if IMMORTAL.contains(&request.target.name.as_str()) {
            return Err(request.forbidden(object, "this namespace may not be deleted"));
        }
        Ok(())
    }
}

async fn require_active_namespace(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    object: &Value,
) -> Result<(), Status> {
    let namespace = &request.target.namespace;
    let parent = |uid: &str, revision| ParentObject::new(NAMESPACES, namespace, uid, revision);
    let active = if let Some(found) = cluster.peek(NAMESPACES, "", namespace) {
        (found.field(PHASE) != Some("Terminating")).then(|| parent(found.uid(), found.revision()))
    } else {
        let found = cluster.get(NAMESPACES, "", namespace).await?;
        let found = found.ok_or_else(|| Status::not_found("", "namespaces", namespace))?;
        let uid = registry::object::text(&found, "uid");
        (found["status"]["phase"] != "Terminating").then(|| parent(uid, Revision::NONE))
    };
    request.require_namespace(active.ok_or_else(|| request.namespace_terminating(object))?);
    Ok(())
}
