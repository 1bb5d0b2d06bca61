//! Prevents privilege escalation: users cannot use a role or binding to grant permissions that they
//! lack.
//!
//! The author of a role must already have its permissions, or the `escalate` verb on it. The author
//! of a binding must have the role's permissions, or the `bind` verb on the role. An update that
//! changes only finalizers or owner references needs neither.
//!
//! Invariant: the author's permissions are read from the latest state of the store, because roles
//! are often created in quick succession.

use api_base::access::action::{ActedOn, Action};
use api_base::access::rule::{self, PolicyRule};
use api_base::access::user::MASTERS;
use api_base::status::{Status, quoted};
use api_storage::cache::ListQuery;
use async_trait::async_trait;
use registry::request::{RequestContext, Target};
use registry::{Behaviour, Registry, errors, object};
use schema::Value;
use serde_json::json;

use super::grants::{Grants, RbacPart};
use super::{GROUP, VERSION};

/// The escalation check for Role and ClusterRole.
pub(super) struct Roles;
/// The escalation check for RoleBinding and ClusterRoleBinding.
pub(super) struct RoleBindings;

#[async_trait]
#[outline::bodies]
impl Behaviour for Roles {
    async fn authorize(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let author = RoleAuthor { registry, context, target };
        // Compat: the name of a new role is not yet known at this point.
        let on =
            ActedOn { resource: target.resource.plural(), name: &target.name, ..author.here() };
        if changes_only_gc_fields(new, old) || author.may("escalate", on) {
            return Ok(());
        }
        let grants = author.grants().await?;
        author.check(&grants, &PolicyRule::from_role(new), new)?;
        let aggregates = |role: &Value| {
            let selectors = role["aggregationRule"]["clusterRoleSelectors"].as_array();
            selectors.is_some_and(|selectors| !selectors.is_empty())
        };
        let everything = json!({"rules": [
            {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
            {"verbs": ["*"], "nonResourceURLs": ["*"]},
        ]});
        if (aggregates(new) || old.is_some_and(aggregates))
            && author.check(&grants, &PolicyRule::from_role(&everything), new).is_err()
        {
            let reason = "must have cluster-admin privileges to use the aggregationRule";
            return Err(author.forbidden(new, reason));
        }
        Ok(())
    }
}

#[async_trait]
#[outline::bodies]
impl Behaviour for RoleBindings {
    async fn authorize(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let author = RoleAuthor { registry, context, target };
        let text = |field: &str| new["roleRef"][field].as_str().unwrap_or_default().to_owned();
        let (kind, name) = (text("kind"), text("name"));
        let (resource, place) = match kind.as_str() {
            "ClusterRole" => (RbacPart::ClusterRoles.plural(), name.clone()),
            "Role" => (RbacPart::Roles.plural(), format!("{}/{name}", target.namespace)),
            _ => ("", String::new()),
        };
        let role = ActedOn { resource, name: &name, ..author.here() };
        if changes_only_gc_fields(new, old) || author.may("bind", role) {
            return Ok(());
        }
        if resource.is_empty() {
            let reason = format!("unsupported role reference kind: {}", quoted(&kind));
            return Err(Status::unknown(reason));
        }
        let grants = author.grants().await?;
        match grants.role(&place) {
            Some(rules) => author.check(&grants, rules, new),
            None => Err(Status::not_found(GROUP, resource, &name)),
        }
    }
}

/// The user who writes a role or a binding.
struct RoleAuthor<'a> {
    registry: &'a Registry,
    context: &'a RequestContext,
    target: &'a Target,
}

impl RoleAuthor<'_> {
    fn here(&self) -> ActedOn<'_> {
        ActedOn { group: GROUP, namespace: &self.target.namespace, ..ActedOn::default() }
    }

    /// Returns whether the author may perform this verb on a role, regardless of the role's rules.
    fn may(&self, verb: &str, role: ActedOn<'_>) -> bool {
        let user = &self.context.user;
        let allows = |action| {
            let authorizers = self.context.authorizers.as_ref();
            authorizers.is_some_and(|authorizers| authorizers.allow(&action))
        };
        user.is_in(MASTERS) || (!role.resource.is_empty() && allows(Action::on(user, verb, role)))
    }

    /// Loads the latest state of all roles and bindings that may apply to the author.
    async fn grants(&self) -> Result<Grants, Status> {
        let mut grants = Grants::default();
        for part in RbacPart::ALL {
            let Some(resource) = self.registry.resource(GROUP, VERSION, part.plural()) else {
                continue;
            };
            if resource.namespaced() && self.target.namespace.is_empty() {
                continue;
            }
            let namespace = resource.namespaced().then(|| self.target.namespace.clone());
            let query = ListQuery { namespace, skips_unreadable: true, ..ListQuery::default() };
            let listed = self.registry.cache(&resource).list(query).await;
            let listed =
                listed.map_err(|error| errors::from_cache_error(&resource, "list", error))?;
            for object in &listed.items {
                grants.put_cached(part, object);
            }
        }
        Ok(grants)
    }

    /// Checks that the author holds all `wanted` permissions. *Errors*: 403 that lists the missing
    /// permissions.
    fn check(&self, grants: &Grants, wanted: &[PolicyRule], new: &Value) -> Result<(), Status> {
        let user = &self.context.user;
        let owned = grants.roles(user, &self.target.namespace);
        let missing = rule::missing(owned.rules(), wanted);
        if missing.rules.is_empty() {
            let reason = "the rules are too large to compare with the user's permissions: split them \
                       into smaller rules, or grant the user \"escalate\" or \"bind\"";
            return if missing.is_incomplete { Err(self.forbidden(new, reason)) } else { Ok(()) };
        }
        let mut reason = format!(
            "user {} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
            quoted(&user.name),
            rule::quoted_list(&user.groups),
            rule::describe(&missing.rules)
        );
        if missing.is_incomplete {
            reason.push_str("\n(the list is truncated)");
        }
        match &owned.errors[..] {
            [] => {}
            [one] => reason.push_str(&format!("; resolution errors: [{one}]")),
            several => reason.push_str(&format!("; resolution errors: [[{}]]", several.join(", "))),
        }
        Err(self.forbidden(new, &reason))
    }

    fn forbidden(&self, new: &Value, reason: &str) -> Status {
        Status::forbidden(GROUP, self.target.resource.plural(), object::text(new, "name"), reason)
    }
}

/// Returns whether an update changes only the fields used by garbage collection: finalizers and
/// owner references.
pub fn changes_only_gc_fields(new: &Value, old: Option<&Value>) -> bool {
    let Some(old) = old else { return false };
    let without = |object: &Value| {
        let mut object = object.clone();
        for field in ["ownerReferences", "finalizers", "managedFields", "resourceVersion"] {
            object::set(&mut object, field, Value::Null);
        }
        object
    };
    without(new) == without(old)
}
