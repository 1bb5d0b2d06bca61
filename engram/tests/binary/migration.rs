//! Tests that a StorageVersionMigration rewrites objects that are stored in an old version.

use serde_json::{Value, json};

use crate::support::*;

fn definition(stored: &str) -> Value {
    let versions = ["v1", "v2"].map(|name| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        json!({"name": name, "served": true, "storage": name == stored, "schema": schema})
    });
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "hats.shop.test"},
        "spec": {"group": "shop.test", "scope": "Namespaced", "versions": versions,
            "names": {"plural": "hats", "kind": "Hat"}}})
}

/// Runs a migration to completion, and returns its conditions.
async fn migrate(kubectl: &Kubectl, name: &str, group: &str, resource: &str) -> String {
    let migration = json!({"apiVersion": "storagemigration.k8s.io/v1",
        "kind": "StorageVersionMigration", "metadata": {"name": name},
        "spec": {"resource": {"group": group, "resource": resource}}});
    apply(kubectl, &migration.to_string()).await;
    let get = format!("get storageversionmigration {name} -o jsonpath={{.status.conditions}}");
    kubectl.until(&get, "MigrationCompleted").await;
    kubectl.ok(&get).await
}

/// An admission policy that rejects every update of a Hat object.
const FROZEN: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: ['*'], apiVersions: ['*'], operations: [UPDATE], resources: [hats]}]
  validations: [{expression: 'false'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn old_stored_version_is_dropped_only_after_all_objects_are_migrated() {
    let (_folder, dev, kubectl) = dev_cluster(&[]).await;
    apply(&kubectl, &definition("v1").to_string()).await;
    kubectl.until("get hats", "No resources found").await;
    let hat = json!({"apiVersion": "shop.test/v1", "kind": "Hat", "metadata": {"name": "red"}});
    apply(&kubectl, &hat.to_string()).await;
    apply(&kubectl, &definition("v2").to_string()).await;
    let stored = async || {
        let text = dev.get("/registry/shop.test/hats/default/red").await.expect("stored");
        let hat: Value = serde_json::from_str(&text).expect("JSON");
        let versions = kubectl.ok("get crd hats.shop.test -o jsonpath={.status.storedVersions[*]}");
        format!("{} of {}", hat["apiVersion"], versions.await)
    };

    kubectl.apply(FROZEN).await;
    let change = "label hat red a=b --dry-run=server";
    kubectl.until(change, "denied request").await;
    let conditions = migrate(&kubectl, "refused", "shop.test", "hats").await;
    assert!(conditions.contains("1/1 not yet migrated"), "{conditions}");
    assert_eq!(stored().await, "\"shop.test/v1\" of v1 v2");

    kubectl.ok("delete validatingadmissionpolicybinding frozen").await;
    kubectl.until(change, "labeled").await;
    let conditions = migrate(&kubectl, "allowed", "shop.test", "hats").await;
    assert!(conditions.contains("StorageVersionMigrationSucceeded"), "{conditions}");
    assert_eq!(stored().await, "\"shop.test/v2\" of v2");

    let conditions = migrate(&kubectl, "built-in", "", "namespaces").await;
    assert!(conditions.contains("StorageVersionMigrationSucceeded"), "{conditions}");
    let conditions = migrate(&kubectl, "unstored", "", "bindings").await;
    assert!(conditions.contains("does not support discovery operations"), "{conditions}");
}
