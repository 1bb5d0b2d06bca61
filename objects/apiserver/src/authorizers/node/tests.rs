//! Tests that the Node authorizer grants a node access according to the needs of its pods.

use std::sync::Arc;

use api_base::access::action::{ActedOn, Action};
use api_base::access::authz::Authorizer as _;
use api_base::access::user::User;
use api_base::selector::FieldTerm;
use api_storage::cache::{FollowEvent, Object, ObjectShape};
use api_storage::storage::{Revision, StoredValue};
use schema::Value;
use serde_json::json;

use super::NodeAuthorizer;

fn object(place: &str, value: Value) -> Arc<Object> {
    let shape = ObjectShape {
        prefix: "/x/".to_owned(),
        namespaced: place.contains('/'),
        fields: None,
        reader: None,
    };
    let value = serde_json::to_vec(&value).expect("a value").into();
    let (revision, create_revision) = (Revision(1), Revision(1));
    let stored = StoredValue { key: format!("/x/{place}"), value, revision, create_revision };
    Object::read(&shape, &stored).expect("an object")
}

fn pod(name: &str, node: &str, more: Value) -> Arc<Object> {
    let mut pod = json!({
        "metadata": {"namespace": "a", "name": name},
        "spec": {"nodeName": node, "serviceAccountName": "default"},
    });
    for (field, value) in more.as_object().into_iter().flatten() {
        pod["spec"][field.as_str()] = value.clone();
    }
    object(&format!("a/{name}"), pod)
}

fn authorizer() -> Arc<NodeAuthorizer> {
    let authorizer = NodeAuthorizer::new();
    let volumes = json!({"volumes": [
        {"name": "s", "secret": {"secretName": "key"}},
        {"name": "d", "persistentVolumeClaim": {"claimName": "data"}},
        {"name": "e", "ephemeral": {}},
    ]});
    let variables = json!({"containers": [{"env": [
        {"name": "x", "valueFrom": {"configMapKeyRef": {"name": "settings"}}},
    ]}]});
    let pods = vec![pod("web", "n1", volumes), pod("db", "n2", variables)];
    authorizer.take("pods", FollowEvent::All(pods));
    let volume = json!({
        "metadata": {"name": "disk"},
        "spec": {
            "claimRef": {"namespace": "a", "name": "data"},
            "csi": {"nodeStageSecretRef": {"namespace": "b", "name": "disk-key"}},
        },
    });
    authorizer.take("persistentvolumes", FollowEvent::Put(object("disk", volume)));
    authorizer
}

fn authorize(authorizer: &NodeAuthorizer, verb: &str, on: ActedOn<'_>) -> Result<(), String> {
    let node = User::named("system:node:n1", "system:nodes");
    let action = Action::on(&node, verb, on);
    if authorizer.allows(&action) { Ok(()) } else { Err(authorizer.reason(&action)) }
}

#[test]
fn node_can_read_only_objects_that_its_pods_reference() {
    let authorizer = authorizer();
    let table = [
        ("secrets", "a", "key", true),
        ("secrets", "b", "key", false),
        ("secrets", "a", "other", false),
        // This Secret is reachable through a claim and the volume bound to that claim.
        ("secrets", "b", "disk-key", true),
        ("persistentvolumeclaims", "a", "data", true),
        ("persistentvolumeclaims", "a", "web-e", true),
        ("persistentvolumes", "", "disk", true),
        ("configmaps", "a", "settings", false),
        ("pods", "a", "web", true),
        ("pods", "a", "db", false),
        ("serviceaccounts", "a", "default", true),
    ];
    for (resource, namespace, name, wanted) in table {
        let on = ActedOn { resource, namespace, name, ..ActedOn::default() };
        let denial = "no relationship found between node 'n1' and this object".to_owned();
        let wanted = if wanted { Ok(()) } else { Err(denial) };
        assert_eq!(authorize(&authorizer, "get", on), wanted, "{resource} {namespace}/{name}");
    }
}

#[test]
fn node_loses_access_to_a_secret_when_the_last_pod_using_it_is_deleted() {
    let authorizer = authorizer();
    let key = ActedOn { resource: "secrets", namespace: "a", name: "key", ..ActedOn::default() };
    let second = pod("second", "n1", json!({"imagePullSecrets": [{"name": "key"}]}));
    authorizer.take("pods", FollowEvent::Put(Arc::clone(&second)));
    authorizer.take("pods", FollowEvent::Gone(pod("web", "n1", Value::Null)));
    assert_eq!(authorize(&authorizer, "get", key), Ok(()));
    authorizer.take("pods", FollowEvent::Gone(second));
    assert!(authorize(&authorizer, "get", key).is_err());
}

#[test]
fn node_can_access_only_its_own_node_object_lease_and_pod_list() {
    let authorizer = authorizer();
    let fields = |node: &str| {
        [FieldTerm { field: "spec.nodeName".to_owned(), equal: true, value: node.to_owned() }]
    };
    let (own, other) = (fields("n1"), fields("n2"));
    let pods = ActedOn { resource: "pods", ..ActedOn::default() };
    let nodes = ActedOn { resource: "nodes", ..ActedOn::default() };
    let lease = ActedOn {
        group: "coordination.k8s.io",
        resource: "leases",
        namespace: "kube-node-lease",
        ..ActedOn::default()
    };
    let services = ActedOn { resource: "services", ..ActedOn::default() };
    let table = [
        ("list", ActedOn { fields: &own, ..pods }, ""),
        ("list", pods, "can only list/watch pods with spec.nodeName field selector"),
        (
            "watch",
            ActedOn { fields: &other, ..pods },
            "can only list/watch pods with spec.nodeName field selector",
        ),
        ("get", ActedOn { name: "n1", ..nodes }, ""),
        ("list", nodes, "node 'n1' cannot read all nodes, only its own Node object"),
        (
            "get",
            ActedOn { name: "n2", ..nodes },
            "node 'n1' cannot read 'n2', only its own Node object",
        ),
        ("patch", ActedOn { name: "n1", subresource: "status", ..nodes }, ""),
        ("update", ActedOn { name: "n1", ..lease }, ""),
        (
            "update",
            ActedOn { name: "n2", ..lease },
            "can only access node lease with the same name as the requesting node",
        ),
        // Allowed by the static role that all nodes have.
        ("watch", services, ""),
    ];
    for (verb, on, denial) in table {
        let wanted = if denial.is_empty() { Ok(()) } else { Err(denial.to_owned()) };
        assert_eq!(authorize(&authorizer, verb, on), wanted, "{verb} {on:?}");
    }
    assert_eq!(authorize(&authorizer, "delete", services), Err(String::new()));
}
