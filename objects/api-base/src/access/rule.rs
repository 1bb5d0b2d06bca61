//! RBAC policy rules: checks whether a rule allows an action, and finds permissions that other
//! rules do not cover.
//!
//! Compat: `*` matches all verbs, groups or resources, `*/sub` matches a subresource of every
//! resource, and a path ending in `*` matches by prefix. Must not know: who is bound to a role.

mod coverage;

use std::collections::{BTreeMap, BTreeSet};

use schema::Value;
use serde_json::{Map, json};

pub use self::coverage::missing;
use super::action::{ActedOn, Action, ActionObject};
use crate::status::quoted;

const ALL: &str = "*";

/// One rule of a role, which allows verbs on resources or on non-resource paths.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyRule {
    pub(crate) verbs: Vec<String>,
    pub(crate) groups: Vec<String>,
    /// The resources and subresources that the rule covers, such as `pods/log`.
    pub resources: Vec<String>,
    /// The names of the objects that the rule is limited to. An empty list matches all objects.
    pub(crate) names: Vec<String>,
    pub(crate) paths: Vec<String>,
}

impl PolicyRule {
    /// Parses the rules of a role.
    pub fn from_role(role: &Value) -> Vec<PolicyRule> {
        role["rules"].as_array().into_iter().flatten().map(PolicyRule::read).collect()
    }

    fn read(rule: &Value) -> PolicyRule {
        let list = |field: &str| {
            let list = rule[field].as_array().into_iter().flatten();
            list.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        PolicyRule {
            verbs: list("verbs"),
            groups: list("apiGroups"),
            resources: list("resources"),
            names: list("resourceNames"),
            paths: list("nonResourceURLs"),
        }
    }

    /// Serializes the rule as it appears in a role, omitting empty lists other than `verbs`.
    pub fn to_value(&self) -> Value {
        let lists = [
            ("apiGroups", &self.groups),
            ("nonResourceURLs", &self.paths),
            ("resourceNames", &self.names),
            ("resources", &self.resources),
        ];
        let non_empty = lists.into_iter().filter(|(_, list)| !list.is_empty());
        let mut rule: Map<String, Value> =
            non_empty.map(|(field, list)| (field.to_owned(), json!(list))).collect();
        rule.insert("verbs".to_owned(), json!(self.verbs));
        rule.into()
    }

    /// Returns whether this rule allows the action.
    pub fn allows(&self, action: &Action<'_>) -> bool {
        if !contains_or_wildcard(&self.verbs, action.verb) {
            return false;
        }
        match &action.object {
            ActionObject::Page(path) => self.paths.iter().any(|known| covers_path(known, path)),
            ActionObject::Resource(objects) => {
                contains_or_wildcard(&self.groups, objects.group)
                    && self.resources.iter().any(|known| matches_resource(known, objects))
                    && (self.names.is_empty() || self.names.iter().any(|it| it == objects.name))
            }
        }
    }

    /// Formats the rule for an error message.
    fn describe(&self) -> String {
        let parts = [
            ("APIGroups", &self.groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.paths),
            ("ResourceNames", &self.names),
            ("Verbs", &self.verbs),
        ];
        let non_empty = parts.into_iter().filter(|(_, list)| !list.is_empty());
        let formatted: Vec<String> =
            non_empty.map(|(name, list)| format!("{name}:{}", quoted_list(list))).collect();
        format!("{{{}}}", formatted.join(", "))
    }
}

/// Formats missing permissions for an error message, with one sorted line per resource that lists
/// the verbs.
pub fn describe(missing: &[PolicyRule]) -> String {
    let mut lines = BTreeSet::new();
    let mut by_resource: BTreeMap<_, PolicyRule> = BTreeMap::new();
    for rule in missing {
        if !rule.paths.is_empty() {
            lines.insert(rule.describe());
            continue;
        }
        let known = by_resource.entry((&rule.groups, &rule.resources, &rule.names));
        known
            .and_modify(|known| known.verbs.extend(rule.verbs.iter().cloned()))
            .or_insert_with(|| rule.clone());
    }
    lines.extend(by_resource.values().map(PolicyRule::describe));
    lines.into_iter().collect::<Vec<_>>().join("\n")
}

/// Formats a list of strings as Go's `%q` does.
pub fn quoted_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| quoted(text)).collect();
    format!("[{}]", quoted.join(" "))
}

fn contains_or_wildcard(known: &[String], wanted: &str) -> bool {
    known.iter().any(|text| text == ALL || text == wanted)
}

fn matches_resource(known: &str, objects: &ActedOn<'_>) -> bool {
    if known == ALL {
        return true;
    }
    if objects.subresource.is_empty() {
        return known == objects.resource;
    }
    let of = |resource: &str| known.strip_prefix(resource)?.strip_prefix('/');
    [objects.resource, ALL].into_iter().any(|resource| of(resource) == Some(objects.subresource))
}

fn covers_path(known: &str, path: &str) -> bool {
    known == path || (known.ends_with('*') && path.starts_with(known.trim_end_matches('*')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::user::User;

    /// Parses `groups resources verbs [names]` or `url paths verbs`. Lists are comma-separated, and
    /// a dash stands for the core group.
    fn rule(text: &str) -> PolicyRule {
        let parts: Vec<&str> = text.split(' ').collect();
        let list = |at: usize| {
            let parts = parts.get(at).into_iter().flat_map(|list: &&str| list.split(','));
            parts.map(|word| word.replace('-', "")).collect::<Vec<_>>()
        };
        if parts[0] == "url" {
            return PolicyRule { paths: list(1), verbs: list(2), ..PolicyRule::default() };
        }
        PolicyRule {
            groups: list(0),
            resources: list(1),
            verbs: list(2),
            names: list(3),
            ..PolicyRule::default()
        }
    }

    #[test]
    fn rule_allows_only_matching_actions() {
        let web = ActedOn { resource: "pods", namespace: "a", name: "web", ..ActedOn::default() };
        let log = ActedOn { subresource: "log", ..web };
        let scale = ActedOn { group: "apps", resource: "deployments", subresource: "scale", ..web };
        let table = [
            ("- pods get", "get", web, true),
            ("- pods get", "list", web, false),
            ("apps pods get", "get", web, false),
            ("* pods *", "patch", web, true),
            ("- pods get db,web", "get", web, true),
            ("- pods get db", "get", web, false),
            // Permission for one named object does not allow listing all objects.
            ("- pods list web", "list", ActedOn { name: "", ..web }, false),
            ("- pods get", "get", log, false),
            ("- pods/log get", "get", log, true),
            ("- pods/log get", "get", web, false),
            ("- */log get", "get", log, true),
            ("- */lo get", "get", log, false),
            ("- */log get", "get", web, false),
            ("- * get", "get", log, true),
            ("apps */scale update", "update", scale, true),
            ("url * *", "get", web, false),
        ];
        let user = User::default();
        for (text, verb, objects, allowed) in table {
            let action = Action::on(&user, verb, objects);
            assert_eq!(rule(text).allows(&action), allowed, "{text}: {verb} {objects:?}");
        }
    }

    #[test]
    fn non_resource_path_matches_exactly_or_by_wildcard_prefix() {
        let user = User::default();
        let table = [
            ("url /healthz get", "/healthz", true),
            ("url /healthz get", "/healthz/", false),
            ("url /api/* get", "/api/v1", true),
            ("url /api/* get", "/apis", false),
            ("url * *", "/metrics", true),
            ("* * *", "/metrics", false),
        ];
        for (text, path, allowed) in table {
            let action = Action { user: &user, verb: "get", object: ActionObject::Page(path) };
            assert_eq!(rule(text).allows(&action), allowed, "{text}: {path}");
        }
    }

    #[test]
    fn missing_permissions_are_grouped_by_resource() {
        let table = [
            ("- pods *", "- pods get,list", ""),
            ("- pods get", "- pods get web", ""),
            (
                "- pods get web",
                "- pods get",
                "{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"get\"]}",
            ),
            (
                "- pods get",
                "- pods/log get",
                "{APIGroups:[\"\"], Resources:[\"pods/log\"], Verbs:[\"get\"]}",
            ),
            ("- */log get", "- pods/log get", ""),
            (
                "- pods get",
                "-,apps pods get,list,watch",
                "{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"list\" \"watch\"]}\n\
                 {APIGroups:[\"apps\"], Resources:[\"pods\"], Verbs:[\"get\" \"list\" \"watch\"]}",
            ),
            ("url /a/* get", "url /a/b,/c get", "{NonResourceURLs:[\"/c\"], Verbs:[\"get\"]}"),
            ("* * *", "url /a get", "{NonResourceURLs:[\"/a\"], Verbs:[\"get\"]}"),
        ];
        for (owned, wanted, lacks) in table {
            let missing = missing(&[rule(owned)], &[rule(wanted)]);
            assert_eq!(describe(&missing.rules), lacks, "{owned} for {wanted}");
        }
    }
}
