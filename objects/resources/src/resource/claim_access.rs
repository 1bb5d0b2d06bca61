//! Permission checks for ResourceClaims and their templates that depend on the object's content.
//!
//! Administrative access to devices needs a label on the namespace. Allocating or reserving a claim
//! needs `resourceclaims/binding`, and a driver's device status needs `resourceclaims/driver`.
//!
//! Compat: kube-apiserver reports all of these as 422, not as 403.

use std::collections::{BTreeSet, HashMap};

use api_base::access::action::{ActedOn, Action};
use api_base::access::user::{self, MASTERS, User};
use api_base::status::{FieldErrors, FieldPath, Status};
use api_base::validation::at::At;
use async_trait::async_trait;
use registry::request::{RequestContext, Target};
use registry::{Behaviour, Registry};
use schema::Value;

use super::claim_status::DeviceId;

const ADMIN_LABEL: &str = "resource.kubernetes.io/admin-access";
/// The user attribute that names the node of a token's pod.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

/// The content-dependent permission checks for ResourceClaim or ResourceClaimTemplate.
pub(super) struct ClaimAccess {
    /// The path of the device requests in an object of the kind.
    pub(super) requests: &'static str,
}

#[async_trait]
#[outline::bodies]
impl Behaviour for ClaimAccess {
    async fn validate(
        &self,
        registry: &Registry,
        _context: &RequestContext,
        target: &Target,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        // The spec is immutable, so only a creation can add administrative access.
        if old.is_some() {
            return Ok(());
        }
        let mut errors = FieldErrors::new();
        if let Some(index) = first_with_flag(new, self.requests, "exactly.adminAccess") {
            // Compat: the error uses a claim's field path, even for a template, and omits
            // `exactly`.
            let path = FieldPath::new("spec.devices.requests").index(index);
            check_admin_label(registry, target, &path, &mut errors).await?;
        }
        if errors.is_empty() {
            Ok(())
        } else {
            Err(registry.invalid(&target.resource, new, errors))
        }
    }

    async fn validate_status(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        const RESULTS: &str = "status.allocation.devices.results";
        let mut errors = FieldErrors::new();
        if first_with_flag(old, RESULTS, "adminAccess").is_none()
            && let Some(index) = first_with_flag(new, RESULTS, "adminAccess")
        {
            let path = FieldPath::new(RESULTS).index(index);
            check_admin_label(registry, target, &path, &mut errors).await?;
        }
        check_binding(context, &new["status"], &old["status"], &mut errors);
        check_drivers(context, &target.namespace, &new["status"], &old["status"], &mut errors);
        if errors.is_empty() {
            Ok(())
        } else {
            Err(registry.invalid(&target.resource, new, errors))
        }
    }
}

/// Returns the index of the first item of a list in which a flag is true.
fn first_with_flag(object: &Value, list: &'static str, flag: &'static str) -> Option<usize> {
    At::root(object).at(list).items().position(|item| item.at(flag).flag())
}

/// Checks that the namespace has the label for administrative access. Reads the namespace from the
/// store, so that removing the label takes effect immediately.
async fn check_admin_label(
    registry: &Registry,
    target: &Target,
    path: &FieldPath,
    errors: &mut FieldErrors,
) -> Result<(), Status> {
    let namespaces = registry.namespaces().ok_or_else(Status::no_such_path)?;
    let namespace = registry.get_latest(&namespaces, "", &target.namespace).await?;
    if namespace.is_none_or(|it| it.value["metadata"]["labels"][ADMIN_LABEL] != "true") {
        let message = format!(
            "admin access to devices requires the `{ADMIN_LABEL}: true` label on the containing \
             namespace"
        );
        errors.forbidden(&path.child("adminAccess"), message);
    }
    Ok(())
}

/// Checks the permission to allocate or reserve a claim. Devices are not namespaced, so the
/// permission must be cluster-wide.
fn check_binding(context: &RequestContext, new: &Value, old: &Value, errors: &mut FieldErrors) {
    if ["allocation", "reservedFor"].iter().all(|field| new[*field] == old[*field]) {
        return;
    }
    let verb = &context.verb;
    let binding = ActedOn { subresource: "binding", ..ActedOn::default() };
    if let Err(denial) = authorize(context, verb, binding) {
        let message = format!(
            "changing status.allocation or status.reservedFor requires \
             resource=\"resourceclaims/binding\", verb=\"{verb}\" permission: {}",
            denial.message
        );
        errors.forbidden(&FieldPath::new("status").child("allocation"), message);
    }
}

fn check_drivers(
    context: &RequestContext,
    namespace: &str,
    new: &Value,
    old: &Value,
    errors: &mut FieldErrors,
) {
    // Deallocating a claim removes the status of all its devices.
    if new["allocation"].is_null() {
        return;
    }
    let mut verbs = vec![format!("arbitrary-node:{}", context.verb)];
    if runs_on_allocated_node(&context.user, &new["allocation"]) {
        verbs.insert(0, format!("associated-node:{}", context.verb));
    }
    for name in changed_drivers(new, old) {
        let driver = ActedOn { subresource: "driver", namespace, name, ..ActedOn::default() };
        let denials: Option<Vec<Status>> =
            verbs.iter().map(|verb| authorize(context, verb, driver).err()).collect();
        let Some([denial, ..]) = denials.as_deref() else { continue };
        let message = format!(
            "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{}]\" \
             permission: {}",
            verbs.join(" "),
            denial.message
        );
        errors.forbidden(&FieldPath::new("status").child("devices"), message);
    }
}

/// Returns the drivers whose entries in `status.devices` are added, changed or removed.
fn changed_drivers<'v>(new: &'v Value, old: &'v Value) -> BTreeSet<&'v str> {
    let [new, old] = [new, old].map(|status| {
        let devices = status["devices"].as_array().into_iter().flatten();
        devices.map(|device| (DeviceId::of(device), device)).collect::<HashMap<_, _>>()
    });
    let changed = new.keys().chain(old.keys()).filter(|id| new.get(*id) != old.get(*id));
    changed.map(|id| id.driver).collect()
}

/// Returns whether the user is the service account of a pod on the only node that the allocation
/// selects.
fn runs_on_allocated_node(user: &User, allocation: &Value) -> bool {
    let nodes = user.extra.iter().find(|(key, _)| *key == NODE_NAME);
    let Some([node]) = nodes.map(|(_, nodes)| nodes.as_slice()) else { return false };
    let only_that_node = serde_json::json!([{
        "matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}],
    }]);
    user::service_account(&user.name).is_some()
        && allocation["nodeSelector"]["nodeSelectorTerms"] == only_that_node
}

/// Authorizes a verb on a subresource of ResourceClaims. *Errors*: 403.
fn authorize(context: &RequestContext, verb: &str, part: ActedOn<'_>) -> Result<(), Status> {
    let claims = ActedOn { group: "resource.k8s.io", resource: "resourceclaims", ..part };
    let action = Action::on(&context.user, verb, claims);
    match &context.authorizers {
        Some(authorizers) => authorizers.check(&action),
        None if context.user.is_in(MASTERS) => Ok(()),
        None => Err(action.forbidden("")),
    }
}
