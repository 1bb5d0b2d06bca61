//! Matches requests against the rules of a flow schema.

use api_base::access::action::{ActedOn, Action, ActionObject};
use api_base::access::user::{SERVICE_ACCOUNT, User};
use serde::Deserialize;

/// A rule of a flow schema. It matches a request if one of its subjects and one of its resource or
/// non-resource rules match.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct FlowRule {
    subjects: Vec<FlowSubject>,
    resource_rules: Vec<RequestPattern>,
    non_resource_rules: Vec<RequestPattern>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct FlowSubject {
    user: Option<SubjectName>,
    group: Option<SubjectName>,
    service_account: Option<SubjectName>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct SubjectName {
    name: String,
    namespace: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RequestPattern {
    verbs: Vec<String>,
    api_groups: Vec<String>,
    resources: Vec<String>,
    /// The namespaces to match. The field is optional because an empty list is stored as null.
    namespaces: Option<Vec<String>>,
    cluster_scope: bool,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
}

impl FlowRule {
    pub(super) fn matches(&self, action: &Action<'_>) -> bool {
        let has_verb = |pattern: &&RequestPattern| contains(&pattern.verbs, action.verb);
        self.subjects.iter().any(|subject| subject.matches(action.user))
            && match &action.object {
                ActionObject::Resource(objects) => self
                    .resource_rules
                    .iter()
                    .filter(has_verb)
                    .any(|it| it.matches_resource(objects)),
                ActionObject::Page(path) => {
                    self.non_resource_rules.iter().filter(has_verb).any(|it| it.matches_path(path))
                }
            }
    }
}

impl FlowSubject {
    fn matches(&self, user: &User) -> bool {
        let is_account = |it: &SubjectName| {
            let account = user.name.strip_prefix(SERVICE_ACCOUNT).and_then(|it| it.split_once(':'));
            account.is_some_and(|(namespace, name)| {
                namespace == it.namespace && matches_pattern(&it.name, name)
            })
        };
        self.user.as_ref().is_some_and(|it| matches_pattern(&it.name, &user.name))
            || self.group.as_ref().is_some_and(|it| it.name == "*" || user.is_in(&it.name))
            || self.service_account.as_ref().is_some_and(is_account)
    }
}

impl RequestPattern {
    fn matches_resource(&self, objects: &ActedOn<'_>) -> bool {
        let requested = (objects.resource, objects.subresource);
        let is_requested =
            |it: &String| it == "*" || it.split_once('/').unwrap_or((it, "")) == requested;
        let in_scope = match objects.namespace {
            "" => self.cluster_scope,
            namespace => contains(self.namespaces.as_deref().unwrap_or_default(), namespace),
        };
        in_scope
            && contains(&self.api_groups, objects.group)
            && self.resources.iter().any(is_requested)
    }

    /// Returns whether a non-resource path matches. Compat: a pattern also matches everything below
    /// it, with or without `/*`.
    fn matches_path(&self, path: &str) -> bool {
        self.paths.iter().any(|pattern| {
            let rest = path.strip_prefix(pattern.trim_end_matches(['*', '/']));
            matches_pattern(pattern, path) || rest.is_some_and(|rest| rest.starts_with('/'))
        })
    }
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    pattern == "*" || pattern == text
}

fn contains(patterns: &[String], text: &str) -> bool {
    patterns.iter().any(|pattern| matches_pattern(pattern, text))
}
