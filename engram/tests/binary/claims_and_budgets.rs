//! Tests, through kubectl, the mechanisms that block a deletion: claim protection and disruption
//! budgets. Also covers the garbage collection of finished pods.

use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn deleting_a_claim_or_a_namespace_with_claims_completes() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    kubectl.ok("create namespace team").await;
    let claim = |name: &str| {
        format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}, namespace: \
             team}}\nspec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: \
             1Gi}}}}}}\n---\n"
        )
    };
    apply(&kubectl, &(claim("one") + &claim("two"))).await;
    kubectl.ok("delete pvc one -n team").await;
    kubectl.ok("delete namespace team").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn only_the_first_empty_patch_of_a_claim_changes_its_resource_version() {
    let (folder, _dev, kubectl) = dev_cluster(&[]).await;
    // No controller writes to a claim whose class is missing.
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: a}, spec: \
        {storageClassName: none, accessModes: [ReadWriteOnce], \
        resources: {requests: {storage: 1Gi}}}}";
    let file = folder.path().join("claim.yaml");
    std::fs::write(&file, format!("---\n{claim}")).expect("written");
    let version = "-o jsonpath={.metadata.resourceVersion}";
    let created = kubectl.ok(&format!("create -f {} {version}", file.display())).await;
    let first = kubectl.ok(&format!("patch pvc a --type=merge -p {{}} {version}")).await;
    let second = kubectl.ok(&format!("patch pvc a --type=merge -p {{}} {version}")).await;
    assert_ne!(created, first);
    assert_eq!(first, second);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn node_drain_respects_the_pod_disruption_budget() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    // Wait for all three nodes, so that each of them gets pods.
    let is_ready = |text: &str| text.matches(" Ready ").count() == 3;
    kubectl.until_matches("get nodes", "three that are ready", is_ready).await;
    kubectl.ok("create deployment web --image=demo --replicas=6").await;
    kubectl.ok("rollout status deployment/web").await;
    kubectl.ok("create poddisruptionbudget web --selector=app=web --min-available=100%").await;
    kubectl.until("get pdb web -o jsonpath={.status.expectedPods}", "6").await;
    let drain = "drain node-1 --ignore-daemonsets --timeout=1s";
    let (code, text) = kubectl.run(drain).await;
    assert_ne!(code, 0, "{text}");
    assert!(text.contains("would violate the pod's disruption budget"), "{text}");
    kubectl.ok("patch pdb web -p {\"spec\":{\"minAvailable\":\"50%\"}}").await;
    kubectl.until("get pdb web -o jsonpath={.status.disruptionsAllowed}", "3").await;
    kubectl.ok("drain node-1 --ignore-daemonsets").await;
    let left = kubectl.ok("get pods --field-selector=spec.nodeName=node-1").await;
    assert!(left.contains("No resources found"), "{left}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn pod_gc_keeps_only_the_newest_finished_pods() {
    let (folder, dev, kubectl) = dev_cluster(&[]).await;
    let kubeconfig = format!("--kubeconfig={}", folder.path().join("kubeconfig").display());
    let args = [
        "controllers",
        &kubeconfig,
        "--leader-elect=false",
        "--controllers=pod-garbage-collector-controller",
        "--terminated-pod-gc-threshold=1",
    ];
    let collector = command(engram(), &args).spawn().expect("it starts");
    let _collector = Server { child: collector, port: dev.port };
    for name in ["a", "b", "c"] {
        let run = format!("run {name} --image=demo --restart=Never --command -- sh -c true");
        kubectl.ok(&run).await;
        let phase = format!("get pod {name} -o jsonpath={{.status.phase}}");
        kubectl.until(&phase, "Succeeded").await;
    }
    kubectl.ok("wait --for=delete pod/a pod/b").await;
    kubectl.ok("get pod c").await;
}
