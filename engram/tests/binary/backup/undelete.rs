//! Tests `engram past undelete`.

use super::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn dependents_come_back_after_their_owners_and_no_live_object_is_overwritten() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    for line in [
        "create namespace shop",
        "create deployment web --image=web:1",
        "rollout status deployment/web",
        "set image deployment/web web=web:2",
        "rollout status deployment/web",
        "create job once --image=busybox -- true",
        "wait --for=condition=Complete job/once",
        "create configmap settings --from-literal=from=past",
        "create quota limit --hard=services=5",
        "create service nodeport web --tcp=80 --node-port=30080",
    ] {
        kubectl.ok(&format!("-n shop {line}")).await;
    }
    let identities =
        "-n shop get deployment/web job/once -o jsonpath={..metadata.uid}{..completionTime}";
    let before = kubectl.ok(identities).await;
    kubectl.ok("delete namespace shop").await;
    kubectl.ok("create service nodeport rival --tcp=80 --node-port=30080").await;
    let preview = shell.ok("past undelete namespace/shop --dry-run").await;
    assert_lines(
        &preview,
        &[
            "by *admin",
            "restore*namespaces/shop",
            "restore*deployments",
            "restore*replicasets",
            "skip*pods/web",
        ],
    );
    shell.fails("past undelete namespace/shop", "add --yes").await;
    shell.fails("past -n shop undelete job/once --yes", "undelete namespace/shop").await;

    kubectl.ok("create namespace shop").await;
    kubectl.ok("-n shop create configmap settings --from-literal=from=today").await;
    assert_lines(
        &shell.ok("past undelete ns shop --yes").await,
        &["exists*configmaps/settings", "services/web*new node ports"],
    );
    assert_eq!(kubectl.ok(identities).await, before);
    assert_eq!(
        kubectl.ok("-n shop get configmap settings -o jsonpath={.data.from}").await,
        "today"
    );
    kubectl.ok("-n shop rollout status deployment/web").await;
    assert!(!kubectl.ok("-n shop get pods").await.contains("once"), "a finished Job runs again");
    assert_lines(&kubectl.ok("-n shop get replicasets -o wide").await, &["web:1"]);
    assert_lines(&shell.ok("past undelete ns shop --yes").await, &["Nothing is left"]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_definition_brings_its_objects_back_and_a_lost_volume_is_named() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_widget(&kubectl).await;
    kubectl.ok("delete crd widgets.example.com").await;
    shell.ok("past undelete crd/widgets.example.com --yes").await;
    assert_eq!(kubectl.ok("get widget w -o jsonpath={.size}").await, "7");

    let volume = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk},
        spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
        hostPath: {path: /disk}}}\n---
        {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
        spec: {resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteOnce]}}";
    apply(&kubectl, volume).await;
    for (deleted, note) in
        [("pvc/data", "back, with its contents"), ("pvc/data pv/disk", "contents do not come back")]
    {
        kubectl.until("get pvc data", "Bound").await;
        kubectl.ok(&format!("delete {deleted}")).await;
        assert_lines(&shell.ok("past undelete pvc/data --yes").await, &[note, "Restored 1"]);
    }
    kubectl.until("get pvc data", "Pending").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn no_controller_replaces_an_owned_claim_or_the_settings_of_the_default_account() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    kubectl.ok("create namespace shop").await;
    let set = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db, namespace: shop},
        spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}},
        spec: {containers: [{name: db, image: db}]}},
        persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete},
        volumeClaimTemplates: [{metadata: {name: data},
        spec: {resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteOnce]}}]}}";
    apply(&kubectl, set).await;
    kubectl.until("-n shop get pvc data-db-0 -o yaml", "kind: StatefulSet").await;
    kubectl.until("-n shop annotate serviceaccount default role=reader", "annotated").await;
    for name in 'a'..='j' {
        kubectl.ok(&format!("-n shop create serviceaccount a{name}")).await;
    }
    let claim = "-n shop get pvc data-db-0 -o jsonpath={.metadata.uid}{.metadata.ownerReferences}";
    let before = kubectl.ok(claim).await;
    kubectl.ok("delete namespace shop").await;
    assert_lines(
        &shell.ok("past undelete ns shop --yes").await,
        &["restore*claims/data-db-0", "restore*statefulsets"],
    );
    assert_eq!(kubectl.ok(claim).await, before);
    assert_lines(
        &kubectl.ok("-n shop get serviceaccount default -o yaml").await,
        &["role: reader"],
    );
    assert_lines(&shell.ok("past -n shop history statefulsets.v1.apps").await, &["db*deleted"]);
}
