//! Tests StatefulSets, DaemonSets and Jobs through kubectl, with each controller running under its
//! own role.

use std::path::Path;

use crate::support::*;

/// A pod template whose environment variable contains the characters that Go escapes in JSON.
const POD: &str = "{metadata: {labels: {app: NAME}}, spec: {containers: [{name: c, image: 'a:1', \
                   env: [{name: E, value: '<&>'}]}]}}";
const SETS: [&str; 2] = ["statefulset/db", "daemonset/agent"];

async fn create(kubectl: &Kubectl, kind: &str, name: &str, more: &str) {
    let manifest = format!(
        "{{apiVersion: apps/v1, kind: {kind}, metadata: {{name: NAME}}, spec: {{selector: \
         {{matchLabels: {{app: NAME}}}}, template: {POD}, {more}}}}}"
    );
    apply(kubectl, &manifest.replace("NAME", name)).await;
}

async fn create_sets(kubectl: &Kubectl) {
    kubectl.until_matches("get nodes", "three", |text| text.matches(" Ready ").count() == 3).await;
    create(kubectl, "StatefulSet", "db", "replicas: 2").await;
    create(kubectl, "DaemonSet", "agent", "").await;
    kubectl.until("get daemonset agent -o jsonpath={.status.numberReady}", "3").await;
    kubectl.ok("rollout status statefulset/db").await;
}

/// Runs a kubectl command for both sets, substituting each for `SET`, and waits for their rollouts.
async fn change_sets(kubectl: &Kubectl, line: &str) {
    for set in SETS {
        kubectl.ok(&line.replace("SET", set)).await;
        kubectl.ok(&format!("rollout status {set}")).await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn kubectl_undoes_the_update_of_a_stateful_set_and_of_a_daemon_set() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    create_sets(&kubectl).await;
    let images = "get pods -o jsonpath={.items[*].spec.containers[0].image}";
    change_sets(&kubectl, "set image SET c=a:2").await;
    kubectl.until(images, "a:2 a:2 a:2 a:2 a:2").await;
    change_sets(&kubectl, "rollout undo SET").await;
    kubectl.until(images, "a:1 a:1 a:1 a:1 a:1").await;
    for set in SETS {
        kubectl.until(&format!("rollout history {set} --revision=2"), "a:2").await;
        let text = kubectl.ok(&format!("rollout undo {set} --to-revision=3")).await;
        assert!(text.contains("already matches revision 3"), "{text}");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn retention_policy_deletes_claims_and_ttl_deletes_finished_jobs() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    kubectl.ok("create job once --image=a -- true").await;
    kubectl.ok(r#"patch job once -p {"spec":{"ttlSecondsAfterFinished":0}}"#).await;
    kubectl.until("get jobs", "No resources").await;
    let spec = "replicas: 2, podManagementPolicy: Parallel, persistentVolumeClaimRetentionPolicy: \
                {whenDeleted: Delete, whenScaled: Delete}, volumeClaimTemplates: [{metadata: \
                {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: \
                {storage: 1Gi}}}}]";
    create(&kubectl, "StatefulSet", "db", spec).await;
    let claims = "get pvc -o jsonpath=({.items[*].metadata.name})";
    kubectl.until(claims, "(data-db-0 data-db-1)").await;
    kubectl.ok("scale statefulset/db --replicas=1").await;
    kubectl.until(claims, "(data-db-0)").await;
    kubectl.ok("delete statefulset/db").await;
    kubectl.until(claims, "()").await;
}

#[tokio::test]
#[ignore = "needs kubectl, kubernetes"]
async fn switching_to_or_from_kube_controller_manager_restarts_no_pod() {
    let peers = rig::peers_with(&["kube-controller-manager"]);
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("").await;
    let start = |name: &str, program: &Path, arguments: [&str; 2]| {
        let mut command = rig::with_this_thread(program);
        command
            .args(arguments)
            .args(["--leader-elect=false", "--kubeconfig"])
            .arg(rig.kubeconfig());
        rig::Process::start(name, command, &rig.path(name)).expect("it starts")
    };
    let these = "--controllers=statefulset-controller,daemonset-controller";
    let others = "--controllers=*,-statefulset-controller,-daemonset-controller";
    let _others = start("others", engram(), ["controllers", others]);
    let engram_controllers = start("engram-controllers", engram(), ["controllers", these]);
    create_sets(&kubectl).await;
    let identities = "get pods,controllerrevisions -o jsonpath={.items[*].metadata.uid}";
    // Patch the spec to create a new generation, which shows when the new controller has observed
    // the set.
    let touch =
        |limit: u8| format!(r#"patch SET -p {{"spec":{{"revisionHistoryLimit":{limit}}}}}"#);

    drop(engram_controllers);
    let before = kubectl.ok(identities).await;
    let kube_controllers = start(
        "upstream-controllers",
        &peers.join("kube-controller-manager"),
        ["--secure-port=0", these],
    );
    change_sets(&kubectl, &touch(8)).await;
    assert_eq!(kubectl.ok(identities).await, before);
    change_sets(&kubectl, "set image SET c=a:2").await;
    let are_settled =
        |text: &str| text.lines().count() == 5 && text.matches("Running").count() == 5;
    kubectl.until_matches("get pods --no-headers", "five running pods", are_settled).await;

    drop(kube_controllers);
    let before = kubectl.ok(identities).await;
    let _engram_controllers = start("engram-controllers", engram(), ["controllers", these]);
    change_sets(&kubectl, &touch(9)).await;
    assert_eq!(kubectl.ok(identities).await, before);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn stale_progressing_condition_is_updated_to_name_the_current_replica_set() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    kubectl.ok("create deployment web --image=web").await;
    kubectl.ok("rollout status deployment/web").await;
    // Write the stale condition that the previous rollout would have left.
    let stale = r#"{"status":{"conditions":[{"type":"Progressing","message":"older"}]}}"#;
    kubectl.ok(&format!("patch deployment web --subresource=status -p {stale}")).await;
    let set = kubectl.ok("get replicasets -o jsonpath={.items[0].metadata.name}").await;
    let message = format!("ReplicaSet \"{set}\" has successfully progressed.");
    kubectl.until("get deployment web -o jsonpath={..message}", &message).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn validation_error_shows_empty_labels_as_they_were_sent() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("").await;
    for (labels, printed) in [("{}", "{}"), ("null", "null")] {
        let template = POD.replace("{app: NAME}", labels);
        let manifest = format!(
            "{{apiVersion: apps/v1, kind: DaemonSet, metadata: {{name: a}}, spec: {{selector: \
             {{matchLabels: {{app: a}}}}, template: {template}}}}}"
        );
        let (_, text) = kubectl.apply(&manifest).await;
        assert!(text.contains(&format!("labels: Invalid value: {printed}: `selector`")), "{text}");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn autoscaler_with_an_empty_policy_list_is_rejected() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("").await;
    let rejection = "scaleDown.policies: Required value: must specify at least one Policy";
    for (policies, expected) in [("[]", rejection), ("null", "created")] {
        let manifest = format!(
            "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: a}}, \
             spec: {{maxReplicas: 2, behavior: {{scaleDown: {{policies: {policies}}}}}, \
             scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: a}}}}}}"
        );
        let (_, text) = kubectl.apply(&manifest).await;
        assert!(text.contains(expected), "{text}");
    }
}
