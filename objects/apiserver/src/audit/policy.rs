//! The audit policy file, which selects the requests to record and the level of detail for each.
//!
//! Invariants: the first rule that matches a request decides, and a request that matches no rule is
//! not recorded. Compat: the `audit.k8s.io/v1` Policy format, and kube-apiserver's messages for an
//! invalid policy.

use api_base::status::{FieldErrors, FieldPath};
use schema::Value;
use schema::decode::{self, DecodeError, Limits};
use serde::Deserialize;

use super::subject::AuditSubject;

/// The level of detail at which a request is recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AuditLevel {
    #[default]
    None,
    Metadata,
    Request,
    RequestResponse,
}

impl AuditLevel {
    const ALL: [Self; 4] = [Self::None, Self::Metadata, Self::Request, Self::RequestResponse];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
            Self::RequestResponse => "RequestResponse",
        }
    }
}

/// A stage of request handling at which an audit event is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    RequestReceived,
    /// The response has started. This stage is for watches, which may end much later.
    ResponseStarted,
    ResponseComplete,
    Panic,
}

impl Stage {
    const ALL: [Self; 4] =
        [Self::RequestReceived, Self::ResponseStarted, Self::ResponseComplete, Self::Panic];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::RequestReceived => "RequestReceived",
            Self::ResponseStarted => "ResponseStarted",
            Self::ResponseComplete => "ResponseComplete",
            Self::Panic => "Panic",
        }
    }
}

/// The audit settings for a request: the level, and the stages and fields to omit.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Scope {
    pub(super) level: AuditLevel,
    pub(super) omit_stages: Vec<Stage>,
    pub(super) omit_managed_fields: bool,
}

/// A parsed audit policy.
#[derive(Debug)]
pub struct AuditPolicy {
    rules: Vec<(PolicyRule, Scope)>,
}

/// An error in loading an audit policy file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AuditPolicyError {
    #[error("failed decoding: {0}")]
    Syntax(DecodeError),
    #[error("unknown group version field {version}, Kind={kind} in policy")]
    Kind { version: Value, kind: Value },
    #[error("failed decoding: unknown field \"{0}\"")]
    UnknownField(String),
    #[error("failed decoding: {0}")]
    RepeatedField(String),
    #[error("failed decoding: {0}")]
    FieldType(serde_json::Error),
    #[error("{}", .0.aggregate().unwrap_or_default())]
    Invalid(FieldErrors),
    #[error("loaded illegal policy with 0 rules")]
    NoRules,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PolicyFile {
    rules: Vec<PolicyRule>,
    omit_stages: Vec<String>,
    omit_managed_fields: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PolicyRule {
    level: String,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    omit_stages: Vec<String>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// The known fields of a policy, of a rule, and of a rule's resources. Unknown fields are rejected,
/// because a misspelled field would make a rule match more than intended.
const KNOWN_FIELDS: [&[&str]; 3] = [
    &["apiVersion", "kind", "metadata", "rules", "omitStages", "omitManagedFields"],
    &[
        "level",
        "users",
        "userGroups",
        "verbs",
        "resources",
        "namespaces",
        "nonResourceURLs",
        "omitStages",
        "omitManagedFields",
    ],
    &["group", "resources", "resourceNames"],
];

impl AuditPolicy {
    /// Reads a policy, YAML or JSON.
    pub fn parse(text: &str) -> Result<Self, AuditPolicyError> {
        let decoded = decode::yaml(text.as_bytes(), Limits::default());
        let value = decoded.map_err(AuditPolicyError::Syntax)?.value;
        let (version, kind) = (&value["apiVersion"], &value["kind"]);
        if version != "audit.k8s.io/v1" || kind != "Policy" {
            return Err(AuditPolicyError::Kind { version: version.clone(), kind: kind.clone() });
        }
        if let Some(unknown) = find_unknown_field(&value) {
            return Err(AuditPolicyError::UnknownField(unknown));
        }
        if let Some(repeated) = find_repeated_field(text) {
            return Err(AuditPolicyError::RepeatedField(repeated));
        }
        let file = PolicyFile::deserialize(value).map_err(AuditPolicyError::FieldType)?;
        let mut errors = FieldErrors::new();
        let omitted = parse_stages(&file.omit_stages, &FieldPath::new("omitStages"), &mut errors);
        let mut rules = Vec::new();
        for (at, rule) in file.rules.into_iter().enumerate() {
            let path = FieldPath::new("rules").index(at);
            let level = parse_level(&rule.level, &path.child("level"), &mut errors);
            check_urls(&rule, &path.child("nonResourceURLs"), &mut errors);
            check_resources(&rule.resources, &path.child("resources"), &mut errors);
            let own = parse_stages(&rule.omit_stages, &path.child("omitStages"), &mut errors);
            let scope = Scope {
                level,
                omit_stages: omitted.iter().copied().chain(own).collect(),
                omit_managed_fields: rule.omit_managed_fields.unwrap_or(file.omit_managed_fields),
            };
            rules.push((rule, scope));
        }
        if !errors.is_empty() {
            return Err(AuditPolicyError::Invalid(errors));
        }
        if rules.is_empty() { Err(AuditPolicyError::NoRules) } else { Ok(AuditPolicy { rules }) }
    }

    /// Returns the audit settings for a request, or `None` if no rule matches or the matching rule
    /// has level `None`.
    pub(super) fn scope(&self, subject: &AuditSubject<'_>) -> Option<&Scope> {
        let found = self.rules.iter().find(|(rule, _)| rule.matches(subject));
        found.map(|(_, scope)| scope).filter(|scope| scope.level != AuditLevel::None)
    }
}

/// Describes the first repeated key in a policy. Merge keys are read as ordinary keys here, because
/// a rule may override a field that it has merged from another.
fn find_repeated_field(text: &str) -> Option<String> {
    let document = decode::yaml(text.replace("<<", "merge").as_bytes(), Limits::default());
    document.ok()?.duplicates.into_iter().next()
}

/// Returns the path of the first unknown field in a policy.
fn find_unknown_field(policy: &Value) -> Option<String> {
    let unknown = |value: &Value, depth: usize, path: &str| {
        let mut members = value.as_object().into_iter().flat_map(|map| map.keys());
        let unknown_name = members.find(|name| !KNOWN_FIELDS[depth].contains(&name.as_str()));
        unknown_name.map(|name| format!("{path}{name}"))
    };
    let items = |value: &'_ Value| value.as_array().cloned().unwrap_or_default();
    unknown(policy, 0, "").or_else(|| {
        items(&policy["rules"]).iter().enumerate().find_map(|(at, rule)| {
            let path = format!("rules[{at}].");
            unknown(rule, 1, &path).or_else(|| {
                let groups = items(&rule["resources"]);
                let mut groups = groups.iter().enumerate();
                groups.find_map(|(at, entry)| unknown(entry, 2, &format!("{path}resources[{at}].")))
            })
        })
    })
}

fn parse_level(text: &str, path: &FieldPath, errors: &mut FieldErrors) -> AuditLevel {
    let found = AuditLevel::ALL.into_iter().find(|level| level.name() == text);
    if text.is_empty() {
        errors.required(path, "");
    } else if found.is_none() {
        errors.not_supported(path, text, &AuditLevel::ALL.map(AuditLevel::name));
    }
    found.unwrap_or_default()
}

fn parse_stages(names: &[String], path: &FieldPath, errors: &mut FieldErrors) -> Vec<Stage> {
    let mut stages = Vec::new();
    for (at, name) in names.iter().enumerate() {
        match Stage::ALL.into_iter().find(|stage| stage.name() == name) {
            Some(stage) => stages.push(stage),
            None => {
                let all = Stage::ALL.map(Stage::name).join(",");
                errors.invalid(&path.index(at), name, format!("allowed stages are {all}"));
            }
        }
    }
    stages
}

fn check_urls(rule: &PolicyRule, path: &FieldPath, errors: &mut FieldErrors) {
    let urls = &rule.non_resource_urls;
    for (at, url) in urls.iter().enumerate().filter(|(_, url)| *url != "*") {
        if !url.starts_with('/') {
            let message = "non-resource URL rules must begin with a '/' character";
            errors.invalid(&path.index(at), url, message);
        }
        if url.strip_suffix('*').unwrap_or(url).contains('*') {
            let message = "non-resource URL wildcards '*' must be the final character of the rule";
            errors.invalid(&path.index(at), url, message);
        }
    }
    if !(urls.is_empty() || rule.resources.is_empty() && rule.namespaces.is_empty()) {
        let message = "rules cannot apply to both regular resources and non-resource URLs";
        errors.invalid(path, Value::from(urls.clone()), message);
    }
}

fn check_resources(all: &[GroupResources], path: &FieldPath, errors: &mut FieldErrors) {
    for entry in all {
        if !entry.group.is_empty() && entry.group != "*" {
            let faults = values::formats::dns_subdomain(&entry.group);
            if !faults.is_empty() {
                errors.invalid(&path.child("group"), &entry.group, faults.join(","));
            }
        }
        if !entry.resource_names.is_empty() && entry.resources.is_empty() {
            let names = Value::from(entry.resource_names.clone());
            let message = "using resourceNames requires at least one resource";
            errors.invalid(&path.child("resourceNames"), names, message);
        }
    }
}

/// Returns whether `list` contains `text`. An empty list matches everything.
fn allows(list: &[String], text: &str) -> bool {
    list.is_empty() || list.iter().any(|entry| entry == text)
}

impl PolicyRule {
    fn matches(&self, subject: &AuditSubject<'_>) -> bool {
        let (user, groups) = match subject.user {
            Some(user) => (user.name.as_str(), &user.groups[..]),
            None if self.users.is_empty() => ("", &[][..]),
            None => return false,
        };
        let in_group = self.user_groups.is_empty()
            || groups.iter().any(|group| self.user_groups.contains(group));
        if !allows(&self.users, user) || !in_group || !allows(&self.verbs, subject.verb) {
            return false;
        }
        if !self.namespaces.is_empty() || !self.resources.is_empty() {
            return self.matches_objects(subject);
        }
        let is_non_resource = subject.object.is_none();
        self.non_resource_urls.is_empty()
            || (is_non_resource
                && self.non_resource_urls.iter().any(|url| path_matches(subject.path, url)))
    }

    fn matches_objects(&self, subject: &AuditSubject<'_>) -> bool {
        let Some(object) = &subject.object else { return false };
        if !allows(&self.namespaces, object.namespace) {
            return false;
        }
        let (resource, sub) = (object.resource, object.subresource);
        let resource_matches = |wanted: &String| match wanted.split_once('/') {
            None => wanted == "*" || (wanted == resource && sub.is_empty()),
            Some(("*", wanted)) => !sub.is_empty() && wanted == sub,
            Some((wanted, "*")) => wanted == resource,
            Some(wanted) => wanted == (resource, sub),
        };
        let group_matches = |entry: &GroupResources| {
            (entry.group == object.group || entry.group == "*")
                && (entry.resources.is_empty()
                    || (allows(&entry.resource_names, object.name)
                        && entry.resources.iter().any(resource_matches)))
        };
        self.resources.is_empty() || self.resources.iter().any(group_matches)
    }
}

fn path_matches(path: &str, wanted: &str) -> bool {
    match wanted.strip_suffix('*') {
        Some(begin) => path.starts_with(begin),
        None => path == wanted,
    }
}

#[cfg(test)]
mod tests {
    use api_base::access::user::User;

    use super::*;
    use crate::audit::subject::AuditedObject;

    fn policy(rule: &str) -> AuditPolicy {
        let text = format!(
            "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:\n- {{level: Metadata, {rule}}}\n"
        );
        AuditPolicy::parse(&text).unwrap_or_else(|error| panic!("{rule}: {error}"))
    }

    #[test]
    fn rule_matches_by_user_verb_resource_and_path() {
        let user = User::anonymous();
        let log = AuditedObject {
            resource: "pods",
            subresource: "log",
            namespace: "a",
            name: "p",
            ..AuditedObject::default()
        };
        let pod = AuditedObject { subresource: "", ..log };
        let page = |path| AuditSubject { user: Some(&user), verb: "get", path, object: None };
        let of = |object| AuditSubject { object: Some(object), ..page("/api") };
        let no_user = AuditSubject { user: None, ..of(pod) };
        let table = [
            ("", of(pod), true),
            ("users: ['system:anonymous']", of(pod), true),
            ("users: [joe]", of(pod), false),
            ("users: ['system:anonymous']", no_user, false),
            ("userGroups: ['system:unauthenticated']", of(pod), true),
            ("userGroups: [dev]", of(pod), false),
            ("verbs: [get, list]", of(pod), true),
            ("<<: {verbs: [watch]}, verbs: [get]", of(pod), true),
            ("verbs: [watch]", of(pod), false),
            ("namespaces: [a]", of(pod), true),
            ("namespaces: ['']", of(pod), false),
            ("resources: [{group: ''}]", of(log), true),
            ("resources: [{group: apps}]", of(log), false),
            ("resources: [{resources: [pods]}]", of(pod), true),
            ("resources: [{resources: [pods]}]", of(log), false),
            ("resources: [{resources: ['pods/log']}]", of(log), true),
            ("resources: [{resources: ['*/log']}]", of(log), true),
            ("resources: [{resources: ['*/log']}]", of(pod), false),
            ("resources: [{resources: ['pods/*']}]", of(pod), true),
            ("resources: [{group: '*', resources: ['*'], resourceNames: [p]}]", of(log), true),
            ("resources: [{resources: ['*'], resourceNames: [q]}]", of(log), false),
            ("resources: [{group: ''}]", page("/version"), false),
            ("nonResourceURLs: ['/healthz*']", page("/healthz/ping"), true),
            ("nonResourceURLs: [/version]", page("/versions"), false),
            ("nonResourceURLs: ['*']", of(pod), false),
        ];
        for (rule, subject, wanted) in table {
            assert_eq!(policy(rule).scope(&subject).is_some(), wanted, "{rule}: {subject:?}");
        }
    }

    #[test]
    fn first_matching_rule_wins_and_omitted_stages_are_combined() {
        let text = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
                    omitManagedFields: true, rules: [{level: None, verbs: [get]}, \
                    {level: Request, omitStages: [Panic], omitManagedFields: false}]}";
        let policy = AuditPolicy::parse(text).expect("valid");
        let subject = |verb| AuditSubject { user: None, verb, path: "/", object: None };
        assert_eq!(policy.scope(&subject("get")), None);
        let scope = Scope {
            level: AuditLevel::Request,
            omit_stages: vec![Stage::RequestReceived, Stage::Panic],
            omit_managed_fields: false,
        };
        assert_eq!(policy.scope(&subject("put")), Some(&scope));
    }

    #[test]
    fn invalid_policy_is_rejected_with_the_kubernetes_message() {
        let table = [
            ("kind: Policy", "unknown group version"),
            ("apiVersion: audit.k8s.io/v1\nkind: Policy", "loaded illegal policy with 0 rules"),
            ("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{}]", "rules[0].level: Required"),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: All}]",
                "rules[0].level: Unsupported value: \"All\"",
            ),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None, resource: []}]",
                "unknown field \"rules[0].resource\"",
            ),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None, \
                 nonResourceURLs: [x]}]",
                "must begin with a '/'",
            ),
            (
                "apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: []\nrules: [{level: None}]",
                "line 4: key \"rules\" already set",
            ),
            ("{", "failed decoding"),
        ];
        for (text, fault) in table {
            let error = AuditPolicy::parse(text).expect_err(text).to_string();
            assert!(error.contains(fault), "{text}: {error}");
        }
    }
}
