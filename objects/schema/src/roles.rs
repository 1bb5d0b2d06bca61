//! Parses the checked-in list of a cluster's default RBAC roles and bindings.
//!
//! `cargo xtask facts` generates `facts/roles` from data that Kubernetes publishes. Fields are
//! separated by one space and list items by commas. The lines that belong to an object are
//! indented:
//!
//! ```text
//! # a comment
//! role <namespace or -> <name> [<label>=<value> ...]
//!   <groups> <resources> <verbs> [<names>]
//!   url <paths> <verbs>
//!   collects <label>=<value> ...
//! binding <namespace or -> <name> <kind of the role> <name of the role>
//!   <User or Group> <name>
//!   ServiceAccount <namespace>/<name>
//! ```
//!
//! `core` stands for the API group with the empty name. `collects` starts a label selector for the
//! roles whose rules an aggregated role combines.
//!
//! Invariant: a test parses the checked-in file, so parsing never fails at run time.
//!
//! Must not know: how the roles are used.

use serde_json::{Map, Value, json};

const BUILT_IN: &str = include_str!("../facts/roles");
const GROUP: &str = "rbac.authorization.k8s.io";

/// Returns the default roles and bindings of Kubernetes 1.37, roles first, in the form in which a
/// client would send them.
#[must_use]
pub fn builtin() -> Vec<Value> {
    read(BUILT_IN).expect("the checked-in facts are parsed by a test")
}

/// Parses the roles file. *Errors*: the first malformed line.
fn read(text: &str) -> Result<Vec<Value>, &str> {
    let mut objects: Vec<Value> = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let read = match (line.strip_prefix("  "), objects.last_mut()) {
            (Some(part), Some(object)) => add_part(object, part),
            _ => object(line).map(|object| objects.push(object)),
        };
        read.ok_or(line)?;
    }
    Ok(objects)
}

fn object(line: &str) -> Option<Value> {
    let mut tokens = line.split(' ');
    let (sort, namespace, name) = (tokens.next()?, tokens.next()?, tokens.next()?);
    let mut labels = json!({"kubernetes.io/bootstrapping": "rbac-defaults"});
    let (kind, role) = match (sort, namespace) {
        ("role", "-") => ("ClusterRole", None),
        ("role", _) => ("Role", None),
        ("binding", "-") => ("ClusterRoleBinding", Some((tokens.next()?, tokens.next()?))),
        ("binding", _) => ("RoleBinding", Some((tokens.next()?, tokens.next()?))),
        _ => return None,
    };
    for label in tokens {
        let (key, value) = label.split_once('=')?;
        labels[key] = value.into();
    }
    let mut object = json!({
        "apiVersion": format!("{GROUP}/v1"),
        "kind": kind,
        "metadata": {
            "name": name,
            "labels": labels,
            "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
        },
    });
    if namespace != "-" {
        object["metadata"]["namespace"] = namespace.into();
    }
    match role {
        Some((kind, name)) => {
            object["roleRef"] = json!({"apiGroup": GROUP, "kind": kind, "name": name});
            object["subjects"] = json!([]);
        }
        None => object["rules"] = json!([]),
    }
    Some(object)
}

fn add_part(object: &mut Value, line: &str) -> Option<()> {
    let tokens: Vec<&str> = line.split(' ').collect();
    if let Some(subjects) = object.get_mut("subjects").and_then(Value::as_array_mut) {
        let [kind, name] = tokens[..] else { return None };
        subjects.push(subject(kind, name)?);
        return Some(());
    }
    if let ["collects", labels @ ..] = &tokens[..] {
        let labels = labels.iter().map(|label| label.split_once('='));
        let labels: Option<Map<String, Value>> =
            labels.map(|pair| pair.map(|(key, value)| (key.to_owned(), value.into()))).collect();
        let rule = &mut object["aggregationRule"];
        if rule.is_null() {
            *rule = json!({"clusterRoleSelectors": []});
        }
        rule["clusterRoleSelectors"].as_array_mut()?.push(json!({"matchLabels": labels?}));
        return Some(());
    }
    let rule = match tokens[..] {
        ["url", paths, verbs] => json!({"nonResourceURLs": list(paths), "verbs": list(verbs)}),
        [groups, resources, verbs] => {
            json!({"apiGroups": list(groups), "resources": list(resources), "verbs": list(verbs)})
        }
        [groups, resources, verbs, names] => json!({
            "apiGroups": list(groups),
            "resources": list(resources),
            "verbs": list(verbs),
            "resourceNames": list(names),
        }),
        _ => return None,
    };
    object["rules"].as_array_mut()?.push(rule);
    Some(())
}

fn subject(kind: &str, name: &str) -> Option<Value> {
    if kind == "ServiceAccount" {
        let (namespace, name) = name.split_once('/')?;
        return Some(json!({"kind": kind, "namespace": namespace, "name": name}));
    }
    Some(json!({"apiGroup": GROUP, "kind": kind, "name": name}))
}

fn list(tokens: &str) -> Vec<&str> {
    tokens.split(',').map(|word| if word == "core" { "" } else { word }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checked_in_default_roles_parse() {
        let objects = builtin();
        let count = |kind: &str| objects.iter().filter(|object| object["kind"] == kind).count();
        let kinds = ["ClusterRole", "Role", "ClusterRoleBinding", "RoleBinding"];
        assert_eq!(kinds.map(count), [73, 7, 54, 7]);
    }

    #[test]
    fn parses_labels_rules_selectors_and_subjects() {
        let text = "# none\nrole - edit a=b\n  collects c=d\n  core,apps pods get,list x\n  \
                    url /a,/b get\nbinding kube-system one Role two\n  ServiceAccount here/it\n  \
                    User joe";
        let objects = read(text).expect("the text is well-formed");
        assert_eq!(objects[0]["metadata"]["labels"]["a"], "b");
        assert_eq!(
            objects[0]["aggregationRule"],
            json!({"clusterRoleSelectors": [{"matchLabels": {"c": "d"}}]})
        );
        assert_eq!(
            objects[0]["rules"],
            json!([
                {
                    "apiGroups": ["", "apps"], "resources": ["pods"], "verbs": ["get", "list"],
                    "resourceNames": ["x"],
                },
                {"nonResourceURLs": ["/a", "/b"], "verbs": ["get"]},
            ])
        );
        assert_eq!(objects[1]["kind"], "RoleBinding");
        assert_eq!(
            objects[1]["subjects"],
            json!([
                {"kind": "ServiceAccount", "namespace": "here", "name": "it"},
                {"apiGroup": GROUP, "kind": "User", "name": "joe"},
            ])
        );
    }

    #[test]
    fn parse_error_returns_the_malformed_line() {
        for text in ["role -", "  core pods get", "role - a\n  core pods", "binding - a Role"] {
            assert_eq!(read(text), Err(text.lines().last().expect("a line")), "{text}");
        }
    }
}
