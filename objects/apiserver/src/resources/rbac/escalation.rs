//! Prevents privilege escalation: users cannot use a role or binding to grant permissions that they
//! lack.
//!
//! The author of a role must already have its permissions, or the `escalate` verb on it. The author
//! of a binding must have the role's permissions, or the `bind` verb on the role. An update that
//! changes only finalizers or owner references needs neither.
//!
//! Invariant: the author's permissions are read from the latest state of the store, because roles
//! are often created in quick succession.

use async_trait::async_trait;
use schema::Value;
use serde_json::json;

use super::authorizer::put;
use super::grants::{Grants, RbacPart};
use super::{GROUP, VERSION};
use crate::access::action::{ActedOn, Action};
use crate::access::rule::{self, PolicyRule};
use crate::access::user::MASTERS;
use crate::cache::ListQuery;
use crate::registry::request::{RequestContext, Target};
use crate::registry::{Behaviour, Registry, object, refusals};
use crate::status::{Status, quoted};

/// The escalation check for Role and ClusterRole.
pub(super) struct Roles;
/// The escalation check for RoleBinding and ClusterRoleBinding.
pub(super) struct RoleBindings;

#[async_trait]
impl Behaviour for Roles {
    async fn admit(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let maker = RoleAuthor { registry, context, target };
        // Compat: the name of a new role is not yet known at this point.
        let on = ActedOn { resource: target.resource.plural(), name: &target.name, ..maker.here() };
        if is_only_let_go(new, old) || maker.may("escalate", on) {
            return Ok(());
        }
        let grants = maker.grants().await?;
        maker.check(&grants, &PolicyRule::all_of(new), new)?;
        let gathers = |role: &Value| {
            let selectors = role["aggregationRule"]["clusterRoleSelectors"].as_array();
            selectors.is_some_and(|selectors| !selectors.is_empty())
        };
        let everything = json!({"rules": [
            {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]},
            {"verbs": ["*"], "nonResourceURLs": ["*"]},
        ]});
        if (gathers(new) || old.is_some_and(gathers))
            && maker.check(&grants, &PolicyRule::all_of(&everything), new).is_err()
        {
            let why = "must have cluster-admin privileges to use the aggregationRule";
            return Err(maker.forbidden(new, why));
        }
        Ok(())
    }
}

#[async_trait]
impl Behaviour for RoleBindings {
    async fn admit(
        &self,
        registry: &Registry,
        context: &RequestContext,
        target: &Target,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let maker = RoleAuthor { registry, context, target };
        let text = |field: &str| new["roleRef"][field].as_str().unwrap_or_default().to_owned();
        let (kind, name) = (text("kind"), text("name"));
        let (resource, place) = match kind.as_str() {
            "ClusterRole" => (RbacPart::ClusterRoles.plural(), name.clone()),
            "Role" => (RbacPart::Roles.plural(), format!("{}/{name}", target.namespace)),
            _ => ("", String::new()),
        };
        let role = ActedOn { resource, name: &name, ..maker.here() };
        if is_only_let_go(new, old) || maker.may("bind", role) {
            return Ok(());
        }
        if resource.is_empty() {
            let why = format!("unsupported role reference kind: {}", quoted(&kind));
            return Err(Status::unknown(why));
        }
        let grants = maker.grants().await?;
        match grants.role(&place) {
            Some(rules) => maker.check(&grants, rules, new),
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
            let Some(row) = self.registry.resource(GROUP, VERSION, part.plural()) else { continue };
            if row.namespaced() && self.target.namespace.is_empty() {
                continue;
            }
            let namespace = row.namespaced().then(|| self.target.namespace.clone());
            let query = ListQuery { namespace, ..ListQuery::default() };
            let listed = self.registry.cache(&row).list(query).await;
            let listed = listed.map_err(|error| refusals::of_cache(&row, "list", error))?;
            for object in &listed.items {
                put(&mut grants, part, object);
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
            let why = "the rules are too large to compare with the user's permissions: split them \
                       into smaller rules, or grant the user \"escalate\" or \"bind\"";
            return if missing.is_incomplete { Err(self.forbidden(new, why)) } else { Ok(()) };
        }
        let mut why = format!(
            "user {} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
            quoted(&user.name),
            rule::quoted_list(&user.groups),
            rule::shown(&missing.rules)
        );
        if missing.is_incomplete {
            why.push_str("\n(the list is truncated)");
        }
        match &owned.errors[..] {
            [] => {}
            [one] => why.push_str(&format!("; resolution errors: [{one}]")),
            several => why.push_str(&format!("; resolution errors: [[{}]]", several.join(", "))),
        }
        Err(self.forbidden(new, &why))
    }

    fn forbidden(&self, new: &Value, why: &str) -> Status {
        Status::forbidden(GROUP, self.target.resource.plural(), object::text(new, "name"), why)
    }
}

/// Returns whether an update changes only the fields used by garbage collection: finalizers and
/// owner references.
pub(crate) fn is_only_let_go(new: &Value, old: Option<&Value>) -> bool {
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
