//! Tests the admission plugins through kubectl.

use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn pod_security_enforces_the_level_in_the_namespace_label() {
    let (_folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "0"]).await;
    kubectl.ok("run old --image=x --privileged").await;
    let label = "label namespace default pod-security.kubernetes.io/enforce";
    let warned = kubectl.ok(&format!("{label}=baseline")).await;
    assert!(warned.contains("Warning: existing pods in namespace \"default\" violate"), "{warned}");
    assert!(warned.contains("Warning: old: privileged"), "{warned}");
    let (code, text) = kubectl.run("run new --image=x --privileged").await;
    let rejection = "pods \"new\" is forbidden: violates PodSecurity \"baseline:latest\": \
        privileged \
                   (container \"new\" must not set securityContext.privileged=true)";
    assert_eq!(code, 1);
    assert!(text.contains(rejection), "{text}");
    kubectl.ok("run new --image=x").await;
    kubectl.ok(&format!("{label}=restricted --overwrite")).await;
    let warned = kubectl.ok("create deployment web --image=x").await;
    let warning = "Warning: would violate PodSecurity \"restricted:latest\": \
                   allowPrivilegeEscalation != false (container \"x\" must set";
    assert!(warned.contains(warning), "{warned}");
    let (_, text) = kubectl.run(&format!("{label}=strict --overwrite")).await;
    assert!(text.contains("must be one of privileged, baseline, restricted"), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn claims_get_the_default_storage_class_and_pods_get_their_nodes_zone_label() {
    let (_folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let manifest = "
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disks, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}
provisioner: example.com/disk
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
";
    apply(&kubectl, manifest).await;
    assert_eq!(kubectl.ok("get pvc data -o jsonpath={.spec.storageClassName}").await, "disks");
    kubectl.ok("label nodes --all topology.kubernetes.io/zone=z1").await;
    kubectl.ok("run web --image=x").await;
    kubectl.until("get pod web --show-labels", "topology.kubernetes.io/zone=z1").await;
}
