//! Checks that the author of an admission policy or binding may read its parameter objects, because
//! the policy's messages could reveal their contents.

use api_base::access::action::{ActedOn, Action};
use api_base::access::user::{MASTERS, User};
use api_base::status::{FieldErrors, FieldPath, Status};
use api_base::tables::read::text;
use async_trait::async_trait;
use registry::{Behaviour, Registry, RequestContext, Target};
use schema::Value;

use super::GROUP;
use super::parameter_kind::ParameterKind;

/// Checks that the user may read all objects of a policy's `paramKind`.
pub(super) struct PolicyAccess;

/// Checks that the user may read the objects of a binding's `paramRef`. Compat: the check runs on
/// every update, even if `paramRef` is unchanged.
pub(super) struct BindingAccess {
    /// The plural resource name of the policies that the binding refers to.
    pub(super) policies: &'static str,
}

#[async_trait]
#[outline::bodies]
impl Behaviour for PolicyAccess {
    async fn validate(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let Some(kind) = ParameterKind::from_policy(new) else { return Ok(()) };
        let parameter_resource = kind.resolve(&registry.catalogue());
        let (group, resource) = (
            &kind.group,
            parameter_resource
                .as_ref()
                .map_or("*", |parameter_resource| parameter_resource.plural()),
        );
        let all = ActedOn { group, resource, namespace: "*", name: "*", ..ActedOn::default() };
        let is_unchanged =
            old.is_some_and(|old| old["spec"]["paramKind"] == new["spec"]["paramKind"]);
        if is_unchanged || is_allowed(context, "get", all) {
            return Ok(());
        }
        let message = format!(
            "user {} must have \"get\" permission on all objects of the referenced paramKind \
             (kind={}, apiVersion={})",
            format_user(&context.user),
            kind.kind,
            text(new, "spec.paramKind.apiVersion"),
        );
        Err(registry.invalid(&target.resource, new, forbidden("paramKind", message)))
    }
}

#[async_trait]
#[outline::bodies]
impl Behaviour for BindingAccess {
    async fn validate(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        let Some(reference) = new["spec"].get("paramRef") else { return Ok(()) };
        let policy_name = text(new, "spec.policyName");
        let policies = registry.resource(GROUP, "v1", self.policies);
        let policies = policies.ok_or_else(Status::no_such_path)?;
        let policy = registry.get_latest(&policies, "", policy_name).await?.map(|it| it.value);
        let kind = policy.as_ref().and_then(ParameterKind::from_policy);
        let parameter_resource = kind.as_ref().and_then(|kind| kind.resolve(&registry.catalogue()));
        // If the policy or its parameter kind does not exist yet, it could later refer to any
        // resource, so require access to `*`.
        let objects = ActedOn {
            group: kind.as_ref().map_or("*", |kind| &kind.group),
            resource: parameter_resource
                .as_ref()
                .map_or("*", |parameter_resource| parameter_resource.plural()),
            namespace: text(reference, "namespace"),
            name: text(reference, "name"),
            ..ActedOn::default()
        };
        let verb = if objects.name.is_empty() { "list" } else { "get" };
        if is_allowed(context, verb, objects) {
            return Ok(());
        }
        let missing_permission =
            format!("user {} does not have \"{verb}\" permission", format_user(&context.user));
        let unknown = |action: String| {
            format!(
                "unable to {action} to determine minimum required permissions and {missing_permission} for all \
                 groups, versions and resources"
            )
        };
        let message = match (&policy, &kind, &parameter_resource) {
            (None, ..) => unknown(format!("get policy {policy_name}")),
            (Some(policy), Some(kind), None) => {
                let api_version = text(policy, "spec.paramKind.apiVersion");
                unknown(format!("resolve paramKind &{{{api_version} {}}}", kind.kind))
            }
            _ => format!("{missing_permission} on the object referenced by paramRef"),
        };
        Err(registry.invalid(&target.resource, new, forbidden("paramRef", message)))
    }
}

fn is_allowed(context: &RequestContext, verb: &str, objects: ActedOn<'_>) -> bool {
    let action = Action::on(&context.user, verb, objects);
    context.user.is_in(MASTERS) || context.authorizers.as_ref().is_some_and(|it| it.allow(&action))
}

fn forbidden(field: &str, message: String) -> FieldErrors {
    let mut errors = FieldErrors::new();
    errors.forbidden(&FieldPath::new("spec").child(field), message);
    errors
}

/// Formats a user for an error message. Compat: the format is the one that Go prints.
fn format_user(User { name, uid, groups, extra }: &User) -> String {
    let extra = extra.iter().map(|(key, values)| format!("{key}:[{}]", values.join(" ")));
    let mut extra: Vec<String> = extra.collect();
    extra.sort();
    format!("&{{{name} {uid} [{}] map[{}]}}", groups.join(" "), extra.join(" "))
}
