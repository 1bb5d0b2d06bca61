//! The OwnerReferencesPermissionEnforcement admission plugin: prevents users from deleting an
//! object through the garbage collector, or from blocking the deletion of an owner, without the
//! permission to do so directly.

use std::collections::HashSet;

use api_base::access::action::{ActedOn, Action, ActionDetails};
use api_base::access::authz::Verdict;
use api_base::status::{Status, quoted};
use api_base::validation::edit::text;
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use schema::Value;

/// The finalizers of every object.
const ANY_FINALIZERS: ActedOn<'static> = ActedOn {
    group: "*",
    resource: "*",
    subresource: "finalizers",
    namespace: "",
    name: "*",
    fields: &[],
};

/// The OwnerReferencesPermissionEnforcement admission plugin.
#[derive(Debug)]
pub(super) struct OwnerReferencesPermissionEnforcement;

#[async_trait]
#[outline::bodies]
impl Plugin for OwnerReferencesPermissionEnforcement {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating
            && matches!(request.operation, AdmissionOperation::Create | AdmissionOperation::Update)
            && request.resource() != ("", "pods", "status")
            && !request.context.is_admitted
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let (owners, old_owners) = (owners(object), owners(request.old.unwrap_or_default()));
        if owners == old_owners {
            return Ok(());
        }
        let forbid = |reason: String| request.forbidden(object, reason);
        if request.operation == AdmissionOperation::Update {
            let (group, resource, subresource) = request.resource();
            let (namespace, name) = (&request.target.namespace, &request.target.name);
            let own = ActedOn { group, resource, subresource, namespace, name, fields: &[] };
            let version = &request.target.resource.facts.version;
            if let Some(denial) = find_denial(request, "delete", own, version).await {
                return Err(forbid(format!(
                    "cannot set an ownerRef on a resource you can't delete: {denial}"
                )));
            }
        }
        let blocks = |owner: &&Value| owner["blockOwnerDeletion"] == true;
        let blocked: HashSet<_> =
            old_owners.iter().filter(blocks).map(|it| text(it, "uid")).collect();
        let newly_blocked: Vec<_> =
            owners.iter().filter(|it| blocks(it) && !blocked.contains(text(it, "uid"))).collect();
        if newly_blocked.is_empty()
            || find_denial(request, "update", ANY_FINALIZERS, "*").await.is_none()
        {
            return Ok(());
        }
        for owner in newly_blocked {
            if let Some(reason) = find_reason_against_blocking(cluster, request, owner).await {
                return Err(forbid(format!("cannot set blockOwnerDeletion {reason}")));
            }
        }
        Ok(())
    }
}

fn owners(object: &Value) -> &[Value] {
    object["metadata"]["ownerReferences"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns the end of the error message if the user may not update the finalizers of this owner.
async fn find_reason_against_blocking(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    owner: &Value,
) -> Option<String> {
    let (api_version, kind) = (text(owner, "apiVersion"), text(owner, "kind"));
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let catalogue = cluster.catalogue();
    let mut resources = catalogue.resources().iter();
    let Some(resource) = resources
        .find(|it| it.kind() == kind && it.group() == group && it.facts.version == version)
    else {
        return Some(format!(
            "in this case because cannot find RESTMapping for APIVersion {api_version} Kind \
             {kind}: no matches for kind {} in version {}",
            quoted(kind),
            quoted(api_version)
        ));
    };
    let finalizers = ActedOn {
        group,
        resource: resource.plural(),
        namespace: if resource.namespaced() { &request.target.namespace } else { "" },
        name: text(owner, "name"),
        ..ANY_FINALIZERS
    };
    let denial = find_denial(request, "update", finalizers, version).await?;
    Some(format!("if an ownerReference refers to a resource you can't set finalizers on: {denial}"))
}

/// Returns the authorizers' reason and error, in Go's format, unless they allow the action.
async fn find_denial(
    request: &AdmissionAttributes<'_>,
    verb: &str,
    objects: ActedOn<'_>,
    version: &str,
) -> Option<String> {
    let action = Action::on(&request.context.user, verb, objects);
    let Verdict { is_allowed, reason, error, .. } = match &request.context.authorizers {
        Some(authorizers) => {
            authorizers.decide(&action, ActionDetails { version, labels: "" }).await
        }
        None => Verdict::default(),
    };
    (!is_allowed).then(|| format!("{reason}, {}", error.as_deref().unwrap_or("<nil>")))
}
