//! Indexes bindings by subject, with the rules of their roles.
//!
//! Invariant: a lookup's cost depends only on the bindings that name the user; it copies nothing.
//!
//! Must not know: where roles and bindings come from.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use api_base::access::action::Action;
use api_base::access::authz::KnownRules;
use api_base::access::rule::PolicyRule;
use api_base::access::user::{SERVICE_ACCOUNT, User};
use api_base::status::quoted;
use api_storage::cache::Object;
use schema::Value;

/// The kinds of RBAC objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RbacPart {
    /// The roles of the whole cluster.
    ClusterRoles,
    /// The roles of single namespaces.
    Roles,
    /// The bindings that apply to the whole cluster.
    ClusterBindings,
    /// The bindings that apply to one namespace.
    Bindings,
}

impl RbacPart {
    /// All four kinds.
    pub const ALL: [RbacPart; 4] =
        [RbacPart::ClusterRoles, RbacPart::Roles, RbacPart::ClusterBindings, RbacPart::Bindings];

    /// Returns the plural resource name of this kind.
    pub fn plural(self) -> &'static str {
        match self {
            RbacPart::ClusterRoles => "clusterroles",
            RbacPart::Roles => "roles",
            RbacPart::ClusterBindings => "clusterrolebindings",
            RbacPart::Bindings => "rolebindings",
        }
    }
}

/// An index of all known roles and bindings.
#[derive(Debug, Default)]
pub struct Grants {
    /// The rules of each role, keyed by name for a ClusterRole and by `namespace/name` for a Role.
    roles: HashMap<String, Vec<PolicyRule>>,
    everywhere: Bindings,
    by_namespace: HashMap<String, Bindings>,
}

/// The subject of a binding.
#[derive(Debug)]
enum RoleSubject {
    /// A user or a service account, identified by its user name.
    User {
        name: String,
        display: String,
    },
    Group {
        name: String,
        display: String,
    },
}

#[derive(Debug)]
struct Binding {
    /// The key of the bound role in `roles`.
    role: String,
    /// The binding and its role as formatted in authorization reasons, without the subject.
    display: String,
    /// The message to report if the role does not exist.
    no_role: String,
    subjects: Vec<RoleSubject>,
}

/// The bindings of one namespace, or the cluster-wide bindings.
#[derive(Debug, Default)]
struct Bindings {
    by_name: HashMap<String, Arc<Binding>>,
    by_user: HashMap<String, Vec<Arc<Binding>>>,
    by_group: HashMap<String, Vec<Arc<Binding>>>,
}

impl Grants {
    /// Adds or replaces a cached role or binding. Parsing cannot fail, because a cache
    /// holds only valid JSON.
    pub fn put_cached(&mut self, part: RbacPart, object: &Object) {
        // Drop the object's grants, because the unreadable update may have revoked them.
        if object.read_error().is_some() {
            return self.remove(part, object.relative_key());
        }
        let value: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        self.put(part, object.relative_key(), &value);
    }

    /// Adds or replaces a role or binding. `place` is its name, or `namespace/name` if it is
    /// namespaced.
    pub(crate) fn put(&mut self, part: RbacPart, place: &str, object: &Value) {
        let (namespace, name) = place.split_once('/').unwrap_or(("", place));
        match part {
            RbacPart::ClusterRoles | RbacPart::Roles => {
                self.roles.insert(place.to_owned(), PolicyRule::from_role(object));
            }
            RbacPart::ClusterBindings => self.everywhere.put(name, Binding::read("", name, object)),
            RbacPart::Bindings => {
                let bindings = self.by_namespace.entry(namespace.to_owned()).or_default();
                bindings.put(name, Binding::read(namespace, name, object));
            }
        }
    }

    /// Removes a role or binding.
    pub fn remove(&mut self, part: RbacPart, place: &str) {
        match (part, place.split_once('/')) {
            (RbacPart::ClusterRoles | RbacPart::Roles, _) => drop(self.roles.remove(place)),
            (RbacPart::Bindings, Some((namespace, name))) => {
                if let Some(bindings) = self.by_namespace.get_mut(namespace) {
                    bindings.remove(name);
                    if bindings.by_name.is_empty() {
                        self.by_namespace.remove(namespace);
                    }
                }
            }
            _ => self.everywhere.remove(place),
        }
    }

    /// Removes all objects of one RBAC kind.
    pub fn clear(&mut self, part: RbacPart) {
        match part {
            RbacPart::ClusterRoles => self.roles.retain(|place, _| place.contains('/')),
            RbacPart::Roles => self.roles.retain(|place, _| !place.contains('/')),
            RbacPart::ClusterBindings => self.everywhere = Bindings::default(),
            RbacPart::Bindings => self.by_namespace.clear(),
        }
    }

    /// Returns the bindings that apply to a user in a namespace. A binding may be repeated for each
    /// of the user's groups.
    fn bindings<'a>(
        &'a self,
        user: &'a User,
        namespace: &str,
    ) -> impl Iterator<Item = &'a Arc<Binding>> {
        let here = self.by_namespace.get(namespace);
        [Some(&self.everywhere), here].into_iter().flatten().flat_map(|all| all.of(user))
    }

    /// Returns whether any of the user's rules allows an action.
    pub fn allow(&self, action: &Action<'_>) -> bool {
        self.allowing(action).is_some()
    }

    fn allowing<'a>(&'a self, action: &Action<'a>) -> Option<&'a Arc<Binding>> {
        self.bindings(action.user, action.namespace()).find(|binding| {
            let rules = self.roles.get(&binding.role);
            rules.is_some_and(|rules| rules.iter().any(|rule| rule.allows(action)))
        })
    }

    /// Returns the reason why an action is allowed or denied, worded as in Kubernetes. The reason
    /// is empty if no rule matches.
    pub fn reason(&self, action: &Action<'_>) -> String {
        if let Some(binding) = self.allowing(action) {
            return format!(
                "RBAC: allowed by {} to {}",
                binding.display,
                binding.subject(action.user)
            );
        }
        match &self.roles(action.user, action.namespace()).errors[..] {
            [] => String::new(),
            [one] => format!("RBAC: {one}"),
            several => format!("RBAC: [{}]", several.join(", ")),
        }
    }

    /// Returns a user's rules in a namespace, or the cluster-wide rules if `namespace` is empty.
    pub fn rules(&self, user: &User, namespace: &str) -> KnownRules {
        let roles = self.roles(user, namespace);
        let rules = roles.rules().cloned().collect();
        KnownRules { rules, errors: roles.errors, is_incomplete: false }
    }

    /// Returns the roles of a user in a namespace, each once however often it is bound.
    pub(crate) fn roles(&self, user: &User, namespace: &str) -> BoundRoles<'_> {
        let (mut found, mut seen) = (BoundRoles::default(), BTreeSet::new());
        for binding in self.bindings(user, namespace).filter(|it| seen.insert(&it.role)) {
            match self.roles.get(&binding.role) {
                Some(rules) => found.roles.push(rules),
                None => found.errors.push(binding.no_role.clone()),
            }
        }
        found
    }

    /// Returns the rules of a role, looked up by name or by `namespace/name`.
    pub(crate) fn role(&self, place: &str) -> Option<&[PolicyRule]> {
        self.roles.get(place).map(Vec::as_slice)
    }
}

/// The roles that are bound to a user.
#[derive(Default)]
pub(crate) struct BoundRoles<'g> {
    roles: Vec<&'g [PolicyRule]>,
    /// An error message for each bound role that does not exist.
    pub(crate) errors: Vec<String>,
}

impl<'g> BoundRoles<'g> {
    pub(crate) fn rules(&self) -> impl Iterator<Item = &'g PolicyRule> {
        self.roles.iter().copied().flatten()
    }
}

impl Bindings {
    fn put(&mut self, name: &str, binding: Binding) {
        self.remove(name);
        let binding = Arc::new(binding);
        for subject in &binding.subjects {
            let of_name = match subject {
                RoleSubject::User { name, .. } => self.by_user.entry(name.clone()),
                RoleSubject::Group { name, .. } => self.by_group.entry(name.clone()),
            };
            // Index a binding only once per subject, so that duplicate subjects do not slow down
            // every authorization.
            let bindings = of_name.or_default();
            if !bindings.last().is_some_and(|last| Arc::ptr_eq(last, &binding)) {
                bindings.push(Arc::clone(&binding));
            }
        }
        self.by_name.insert(name.to_owned(), binding);
    }

    fn remove(&mut self, name: &str) {
        let Some(binding) = self.by_name.remove(name) else { return };
        for subject in &binding.subjects {
            let (map, name) = match subject {
                RoleSubject::User { name, .. } => (&mut self.by_user, name),
                RoleSubject::Group { name, .. } => (&mut self.by_group, name),
            };
            if let Some(bindings) = map.get_mut(name) {
                bindings.retain(|other| !Arc::ptr_eq(other, &binding));
                if bindings.is_empty() {
                    map.remove(name);
                }
            }
        }
    }

    fn of<'a>(&'a self, user: &'a User) -> impl Iterator<Item = &'a Arc<Binding>> {
        let by_group = user.groups.iter().filter_map(|group| self.by_group.get(group));
        self.by_user.get(&user.name).into_iter().chain(by_group).flatten()
    }
}

impl Binding {
    fn read(namespace: &str, name: &str, object: &Value) -> Binding {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let reference = &object["roleRef"];
        let (kind, role) = (text(&reference["kind"]), text(&reference["name"]));
        let display = match namespace {
            "" => format!("ClusterRoleBinding {}", quoted(name)),
            _ => format!("RoleBinding {}", quoted(&format!("{name}/{namespace}"))),
        };
        let subjects = object["subjects"].as_array().into_iter().flatten();
        Binding {
            display: format!("{display} of {kind} {}", quoted(&role)),
            no_role: format!(
                "{}.rbac.authorization.k8s.io {} not found",
                kind.to_lowercase(),
                quoted(&role)
            ),
            role: if kind == "Role" { format!("{namespace}/{role}") } else { role },
            subjects: subjects
                .filter_map(|subject| RoleSubject::read(namespace, subject))
                .collect(),
        }
    }

    /// Returns the first subject that matches the user, formatted for an authorization reason.
    fn subject(&self, user: &User) -> &str {
        let found = self.subjects.iter().find_map(|subject| match subject {
            RoleSubject::User { name, display } if *name == user.name => Some(display),
            RoleSubject::Group { name, display } if user.is_in(name) => Some(display),
            _ => None,
        });
        found.map_or("", String::as_str)
    }
}

impl RoleSubject {
    /// Parses a subject. Compat: a service account without a namespace is in the binding's
    /// namespace.
    fn read(namespace: &str, subject: &Value) -> Option<RoleSubject> {
        let text = |field: &str| subject[field].as_str().unwrap_or_default();
        let (kind, name) = (text("kind"), text("name").to_owned());
        let display = format!("{kind} {}", quoted(&name));
        match kind {
            "User" => Some(RoleSubject::User { name, display }),
            "Group" => Some(RoleSubject::Group { name, display }),
            "ServiceAccount" => {
                let namespace = match text("namespace") {
                    "" if namespace.is_empty() => return None,
                    "" => namespace,
                    own => own,
                };
                let display = format!("{kind} {}", quoted(&format!("{name}/{namespace}")));
                let name = format!("{SERVICE_ACCOUNT}{namespace}:{name}");
                Some(RoleSubject::User { name, display })
            }
            _ => None,
        }
    }
}
