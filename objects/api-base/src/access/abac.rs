//! The ABAC authorizer, which decides from a policy file with one JSON object per line.
//!
//! Compat: the file format is kube-apiserver's, including legacy lines without a version.
//! Invariant: the file is read only at startup.

use std::path::Path;
use std::path::PathBuf;

use async_trait::async_trait;
use schema::Value;
use serde::Deserialize;

use super::action::{Action, ActionObject};
use super::authz::{Authorizer, KnownRules};
use super::rule::PolicyRule;
use super::user::{AUTHENTICATED, User};
use crate::status::quoted;

const VERSION: &str = "abac.authorization.kubernetes.io/v1beta1";
const KIND: &str = "Policy";
const ALL: &str = "*";
const READ_ONLY_VERBS: [&str; 3] = ["get", "list", "watch"];

/// The policies of an ABAC policy file.
#[derive(Debug, Default)]
pub struct AbacPolicies(Vec<AbacPolicy>);

/// An error in loading an ABAC policy file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum AbacError {
    #[error("open {}: {error}", .path.display())]
    Open { path: PathBuf, error: std::io::Error },
    #[error("error reading policy file {}, line {number}: {line}: {error}", .path.display())]
    Line { path: PathBuf, number: usize, line: String, error: InvalidPolicy },
}

/// An error in parsing one line of an ABAC policy file.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidPolicy {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("no kind {} is registered for version {}", quoted(.kind), quoted(.version))]
    Kind { kind: String, version: String },
}

/// One ABAC policy. An empty string matches nothing, and `*` matches everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AbacPolicy {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    non_resource_path: String,
}

impl AbacPolicies {
    /// Reads the file.
    pub fn read(path: &Path) -> Result<Self, AbacError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| AbacError::Open { path: path.to_owned(), error })?;
        let is_policy = |line: &str| !line.is_empty() && !line.starts_with('#');
        let lines = text.lines().enumerate().filter(|(_, line)| is_policy(line.trim()));
        let policies = lines.map(|(at, line)| {
            AbacPolicy::read(line).map_err(|error| AbacError::Line {
                path: path.to_owned(),
                number: at + 1,
                line: line.to_owned(),
                error,
            })
        });
        policies.collect::<Result<_, _>>().map(Self)
    }
}

impl AbacPolicy {
    fn read(line: &str) -> Result<Self, InvalidPolicy> {
        let value: Value = serde_json::from_str(line)?;
        let (version, kind) = (&value["apiVersion"], &value["kind"]);
        if version == VERSION && kind == KIND {
            let spec = AbacPolicy::deserialize(&value["spec"]);
            return Ok(spec?.expand_wildcard_subject());
        }
        if let (Some(version), Some(kind)) = (version.as_str(), kind.as_str()) {
            return Err(InvalidPolicy::Kind { kind: kind.to_owned(), version: version.to_owned() });
        }
        let old = AbacPolicy::deserialize(&value)?;
        Ok(old.convert_unversioned())
    }

    /// Compat: a wildcard user or group means all authenticated users.
    fn expand_wildcard_subject(mut self) -> Self {
        if self.user == ALL || self.group == ALL {
            self.user.clear();
            AUTHENTICATED.clone_into(&mut self.group);
        }
        self
    }

    /// Converts a legacy policy. Compat: in a line without a version, an omitted field matches
    /// everything.
    fn convert_unversioned(mut self) -> Self {
        if self.user.is_empty() && self.group.is_empty() {
            ALL.clone_into(&mut self.group);
        }
        let has_no_resource_scope = self.namespace.is_empty() && self.resource.is_empty();
        self.non_resource_path = if has_no_resource_scope { ALL.to_owned() } else { String::new() };
        for part in [&mut self.namespace, &mut self.resource] {
            if part.is_empty() {
                ALL.clone_into(part);
            }
        }
        ALL.clone_into(&mut self.api_group);
        self.expand_wildcard_subject()
    }

    fn matches_user(&self, user: &User) -> bool {
        let (name, group) = (self.user.as_str(), self.group.as_str());
        (!name.is_empty() || !group.is_empty())
            && (name.is_empty() || name == user.name)
            && (group.is_empty() || user.is_in(group))
    }

    fn allows(&self, action: &Action<'_>) -> bool {
        let matches = |pattern: &str, text: &str| pattern == ALL || pattern == text;
        if !self.matches_user(action.user)
            || (self.readonly && !READ_ONLY_VERBS.contains(&action.verb))
        {
            return false;
        }
        match action.object {
            ActionObject::Resource(objects) => {
                matches(&self.namespace, objects.namespace)
                    && matches(&self.resource, objects.resource)
                    && matches(&self.api_group, objects.group)
            }
            ActionObject::Page(path) => {
                let pattern = self.non_resource_path.as_str();
                pattern == path
                    || (pattern.ends_with(ALL) && path.starts_with(pattern.trim_end_matches(ALL)))
            }
        }
    }

    fn rules(&self) -> impl Iterator<Item = PolicyRule> {
        let verbs = if self.readonly { &READ_ONLY_VERBS[..] } else { &[ALL][..] };
        let verbs: Vec<String> = verbs.iter().map(|verb| (*verb).to_owned()).collect();
        let objects = (!self.resource.is_empty()).then(|| PolicyRule {
            verbs: verbs.clone(),
            groups: vec![self.api_group.clone()],
            resources: vec![self.resource.clone()],
            ..PolicyRule::default()
        });
        let paths = vec![self.non_resource_path.clone()];
        let non_resource = (!self.non_resource_path.is_empty()).then(|| PolicyRule {
            verbs,
            paths,
            ..PolicyRule::default()
        });
        objects.into_iter().chain(non_resource)
    }
}

#[async_trait]
impl Authorizer for AbacPolicies {
    fn name(&self) -> &'static str {
        "abac"
    }

    fn allows(&self, action: &Action<'_>) -> bool {
        self.0.iter().any(|policy| policy.allows(action))
    }

    fn reason(&self, action: &Action<'_>) -> String {
        if self.allows(action) { String::new() } else { "No policy matched.".to_owned() }
    }

    fn rules(&self, user: &User, namespace: &str) -> KnownRules {
        let applies = |policy: &&AbacPolicy| {
            policy.matches_user(user) && [ALL, namespace].contains(&policy.namespace.as_str())
        };
        let rules = self.0.iter().filter(applies).flat_map(AbacPolicy::rules).collect();
        KnownRules { rules, ..KnownRules::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::action::ActedOn;

    fn read(text: &str) -> Result<AbacPolicies, String> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("policies");
        std::fs::write(&path, text).expect("written");
        let read = AbacPolicies::read(&path).map_err(|error| error.to_string());
        read.map_err(|reason| reason.replace(&path.display().to_string(), "FILE"))
    }

    fn versioned_line(spec: &str) -> String {
        format!("{{\"apiVersion\": \"{VERSION}\", \"kind\": \"{KIND}\", \"spec\": {spec}}}\n")
    }

    #[test]
    fn policy_allows_only_matching_requests() {
        let ann = versioned_line(
            r#"{"user": "ann", "namespace": "*", "resource": "pods", "apiGroup": ""}"#,
        );
        let all = versioned_line(r#"{"group": "*", "readonly": true, "nonResourcePath": "/api*"}"#);
        let old = r#"{"user": "old", "namespace": "a", "readonly": true}"#;
        let policies = read(&format!("# a comment\n\n{ann}{all}{old}")).expect("valid");
        let table = [
            ("ann", "delete", "pods", "b", true),
            ("ann", "get", "secrets", "b", false),
            ("joe", "get", "pods", "b", false),
            ("old", "list", "secrets", "a", true),
            ("old", "list", "secrets", "b", false),
            ("old", "create", "secrets", "a", false),
        ];
        for (user, verb, resource, namespace, wanted) in table {
            let user = User::named(user, "others").authenticated();
            let objects = ActedOn { resource, namespace, ..ActedOn::default() };
            let action = Action::on(&user, verb, objects);
            assert_eq!(policies.allows(&action), wanted, "{verb} {resource} as {}", user.name);
        }
        let joe = User::named("joe", "others").authenticated();
        for (path, wanted) in [("/apis", true), ("/metrics", false)] {
            let action = Action { user: &joe, verb: "get", object: ActionObject::Page(path) };
            assert_eq!(policies.allows(&action), wanted, "{path}");
        }
    }

    #[test]
    fn invalid_policy_line_is_reported_with_its_line_number() {
        let other = r#"{"apiVersion": "v1", "kind": "Pod"}"#;
        let wanted = format!(
            "error reading policy file FILE, line 2: {other}: no kind \"Pod\" is registered for \
             version \"v1\""
        );
        assert_eq!(read(&format!("#\n{other}")).map(drop), Err(wanted));
        assert!(read("{").is_err());
    }
}
