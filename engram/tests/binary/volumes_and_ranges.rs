//! Tests the controllers for volumes, address ranges and cleanup of old objects, each running with
//! the role of its own service account.

use controllers::storage::folders::serve_node;
use tokio_util::sync::CancellationToken;

use crate::support::*;

const FLAGS: &str = "--kubeconfig=pki/controllers.kubeconfig --root-ca-file=pki/ca.crt \
    --controllers=*,bootstrapsigner,tokencleaner,-scheduler,-simulated-nodes,-nodelifecycle \
    --use-service-account-credentials --leader-elect=false --allocate-node-cidrs \
    --cluster-cidr=10.0.0.0/22 --service-cluster-ip-range=10.0.0.0/30 \
    --load-balancer-range=192.0.2.0/30 --legacy-service-account-token-clean-up-period=1ms";

/// A control plane without nodes or a scheduler. The tests act as the kubelets and the CSI drivers.
struct BareControlPlane {
    kubectl: Kubectl,
    _api: Server,
    rig: Rig,
}

impl BareControlPlane {
    async fn start() -> Self {
        Self::start_with("--service-cluster-ip-range=10.0.0.0/30").await
    }

    async fn start_with(flag: &str) -> Self {
        let rig = Rig::start().await;
        let (_api, kubectl) = rig.serve(&format!("--authorization-mode=Node,RBAC {flag}")).await;
        Self { kubectl, _api, rig }
    }

    async fn controllers(&self) -> Server {
        self.rig.controllers(FLAGS, "starting").await
    }

    /// Applies objects of the core group, each given as its kind and the rest of its fields.
    async fn apply(&self, objects: &[&str]) {
        let documents: Vec<_> =
            objects.iter().map(|it| format!("{{apiVersion: v1, kind: {it}}}")).collect();
        apply(&self.kubectl, &documents.join("\n---\n")).await;
    }

    async fn until_field(&self, object: &str, path: &str, value: &str) {
        self.kubectl.until_field(object, path, value).await;
    }

    async fn set_status(&self, object: &str, status: &str) {
        let patch = format!(r#"{{"status":{status}}}"#);
        self.kubectl.ok(&format!("patch {object} --subresource=status -p {patch}")).await;
    }
}

const CLAIM_SPEC: &str = "{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";

fn volume(rest: &str) -> String {
    format!(
        "PersistentVolume, metadata: {{name: disk}},
         spec: {{accessModes: [ReadWriteOnce], capacity: {{storage: 1Gi}}, {rest}}}"
    )
}

fn node(name: &str) -> String {
    let managed = "volumes.kubernetes.io/controller-managed-attach-detach: 'true'";
    format!("Node, metadata: {{name: {name}, annotations: {{{managed}}}}}")
}

fn pod_on(node: &str, source: &str) -> String {
    format!(
        "Pod, metadata: {{name: {node}}}, spec: {{nodeName: {node},
         containers: [{{name: c, image: db}}], volumes: [{{name: v, {source}}}]}}"
    )
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_mounted_disk_is_not_attached_to_a_second_node_even_after_a_restart() {
    let it = BareControlPlane::start().await;
    let mut controllers = it.controllers().await;
    it.kubectl.until("get serviceaccounts -o name", "/default").await;
    let claim = format!("PersistentVolumeClaim, metadata: {{name: data}}, spec: {CLAIM_SPEC}");
    let disk = volume("csi: {driver: d.test, volumeHandle: h}");
    let source = "persistentVolumeClaim: {claimName: data}";
    it.apply(&[&node("a"), &node("b"), &disk, &claim, &pod_on("a", source)]).await;
    let attachment =
        "volumeattachment/csi-c5ba1282a8d7ba82c0916f362c00b4e070505077e045f95e2618be392adf7eed";
    it.until_field(attachment, ".spec.nodeName", "a").await;
    it.set_status(attachment, r#"{"attached":true}"#).await;
    it.until_field("node a", ".status.volumesAttached[*].name", "kubernetes.io/csi/d.test^h").await;
    it.set_status("node a", r#"{"volumesInUse":["kubernetes.io/csi/d.test^h"]}"#).await;

    controllers.child.kill().await.expect("it ends");
    it.kubectl.ok("delete pod a --force").await;
    it.apply(&[&pod_on("b", source)]).await;
    let _controllers = it.controllers().await;
    it.kubectl.until("get events", "already exclusively attached").await;
    it.until_field("volumeattachments", "..nodeName", "a").await;
    it.set_status("node a", r#"{"volumesInUse":null}"#).await;
    it.until_field("volumeattachments", "..nodeName", "b").await;
    it.until_field("node a", ".status.volumesAttached", "").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_volume_of_an_ephemeral_claim_is_recycled_after_its_pod() {
    let it = BareControlPlane::start().await;
    let _controllers = it.controllers().await;
    it.kubectl.until("get serviceaccounts -o name", "/default").await;
    let disk = volume("hostPath: {path: /nowhere}, persistentVolumeReclaimPolicy: Recycle");
    let source = format!("ephemeral: {{volumeClaimTemplate: {{spec: {CLAIM_SPEC}}}}}");
    it.apply(&[&node("a"), &disk, &pod_on("a", &source)]).await;
    it.until_field("pvc a-v", ".status.phase", "Bound").await;
    it.kubectl.ok("delete pod a --force").await;
    it.until_field("pod recycler-for-disk", "..hostPath.path", "/nowhere").await;
    it.until_field("pv disk", ".status.phase", "Released").await;
    it.set_status("pod recycler-for-disk", r#"{"phase":"Succeeded"}"#).await;
    it.until_field("pv disk", ".status.phase", "Available").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn nodes_and_services_get_addresses_from_their_ranges() {
    let it = BareControlPlane::start().await;
    it.apply(&[&node("a"), "Node, metadata: {name: z}, spec: {podCIDR: 10.0.1.0/24}"]).await;
    let _controllers = it.controllers().await;
    it.until_field("node a", ".spec.podCIDR", "10.0.2.0/24").await;
    it.kubectl.until("describe node a", "node.alpha.kubernetes.io/ttl: 0").await;

    it.apply(&[
        "Service, metadata: {name: db}, spec: {ports: [{port: 80}]}",
        "Endpoints, metadata: {name: db}, subsets: [{addresses: [{ip: 192.0.2.1}]}]",
    ])
    .await;
    it.kubectl.until("get endpointslices -l kubernetes.io/service-name=db", "192.0.2.1").await;
    let create = |name| format!("create service clusterip {name} --tcp=80");
    assert!(it.kubectl.run(&create("web")).await.1.contains("range is full"));
    let range = "{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: more},
                 spec: {cidrs: [10.9.0.0/29]}}";
    assert_eq!(it.kubectl.apply(range).await.0, 0);
    it.until_field("servicecidr more", ".status.conditions[*].status", "True").await;
    it.kubectl.ok(&create("web")).await;
    it.kubectl.until("get service web", "10.9.0.").await;
    it.kubectl.ok("delete servicecidr more --wait=false").await;
    it.until_field("servicecidr more", "..reason", "Terminating").await;
    assert!(it.kubectl.run(&create("late")).await.1.contains("range is full"));
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn bootstrap_tokens_sign_and_unused_or_expired_tokens_are_deleted() {
    let it = BareControlPlane::start().await;
    let bootstrap = |id: &str, year: u32| {
        format!(
            "Secret, metadata: {{name: bootstrap-token-{id}, namespace: kube-system}},
             type: bootstrap.kubernetes.io/token, stringData: {{token-id: {id}, token-secret: s,
             usage-bootstrap-signing: 'true', expiration: '{year}-01-01T00:00:00Z'}}"
        )
    };
    let legacy = |name: &str, label: &str| {
        format!(
            "Secret, type: kubernetes.io/service-account-token, metadata: {{name: {name},
             annotations: {{kubernetes.io/service-account.name: default}},
             labels: {{kubernetes.io/legacy-token-{label}: '2020-01-01'}}}}"
        )
    };
    it.apply(&[
        "ConfigMap, metadata: {name: cluster-info, namespace: kube-public}, data: {kubeconfig: k}",
        "ConfigMap, data: {since: '2020-01-01'}, metadata: {namespace: kube-system,
         name: kube-apiserver-legacy-service-account-token-tracking}",
        "ServiceAccount, metadata: {name: default},
         secrets: [{name: idle}, {name: invalid}, {name: mounted}]",
        &node("a"),
        &pod_on("a", "secret: {secretName: mounted}"),
        &bootstrap("future", 2999),
        &bootstrap("former", 2020),
        &legacy("idle", "last-used"),
        &legacy("invalid", "invalid-since"),
        &legacy("manual", "invalid-since"),
        &legacy("mounted", "invalid-since"),
    ])
    .await;
    let _controllers = it.controllers().await;
    let signature =
        "eyJhbGciOiJIUzI1NiIsImtpZCI6ImZ1dHVyZSJ9..taUpz2XLuK03w6kgRB-VgHXwk43gS6VyWtfSYkcgJI8";
    it.until_field(
        "configmap cluster-info -n kube-public",
        ".data.jws-kubeconfig-future",
        signature,
    )
    .await;
    it.until_field("secrets -n kube-system", "..metadata.name", "bootstrap-token-future").await;
    it.kubectl.until("get clustertrustbundles", "kubernetes.io:kube-apiserver-serving:").await;
    it.kubectl.until("get secret idle --show-labels", "invalid-since").await;
    it.until_field("secrets", "..metadata.name", "idle manual mounted").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn load_balancers_keep_their_addresses_and_wait_for_a_free_one() {
    let services = "--service-cluster-ip-range=10.0.0.0/24";
    let it = BareControlPlane::start_with(services).await;
    let mut controllers = it.controllers().await;
    let service = |name: &str, rest: &str| {
        let spec = format!("type: LoadBalancer, ports: [{{port: 80}}], {rest}");
        format!("Service, metadata: {{name: {name}}}, spec: {{{spec}}}")
    };
    let foreign = service("foreign", "loadBalancerClass: example.com/other");
    it.apply(&[&foreign, &service("a", "loadBalancerIP: 192.0.2.2"), &service("b", "")]).await;
    it.until_field("service a b foreign", "..ip", "192.0.2.2 192.0.2.1").await;

    controllers.child.kill().await.expect("it ends");
    let taken = service("d", "loadBalancerIP: 192.0.2.2");
    it.apply(&[&service("c", ""), &taken, &service("e", "loadBalancerIP: 192.0.2.3")]).await;
    let _controllers = it.controllers().await;
    it.kubectl.until("get events", "all addresses of 192.0.2.0/30 are in use").await;
    it.kubectl.until("get events", "another Service has the loadBalancerIP 192.0.2.2").await;
    it.kubectl.until("get events", "is not an address of 192.0.2.0/30").await;
    it.kubectl.ok(r#"patch service b -p {"spec":{"type":"NodePort"}}"#).await;
    it.until_field("service c", "..ip", "192.0.2.1").await;
    it.kubectl.ok("delete service a").await;
    it.until_field("services", "..ip", "192.0.2.1 192.0.2.2").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_claim_gets_a_folder_on_its_node_which_is_reclaimed_by_the_policy() {
    let it = BareControlPlane::start().await;
    let _controllers = it.controllers().await;
    let root = it.rig.path("volumes");
    let kubeconfig = std::fs::read_to_string(it.rig.kubeconfig()).expect("a kubeconfig");
    let client = controller_runtime::connect::connect(&kubeconfig, None).await.expect("a client");
    tokio::spawn(serve_node(client, "a".to_owned(), root.clone(), CancellationToken::new()));
    it.apply(&["Node, metadata: {name: a, labels: {kubernetes.io/hostname: a}}"]).await;
    it.kubectl.until("get node a -o yaml", "folders-root").await;
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: folders},
        provisioner: engram.dev/folders, volumeBindingMode: WaitForFirstConsumer}";
    assert_eq!(it.kubectl.apply(class).await.0, 0);
    let claim = |name: &str, mode: &str| {
        format!(
            "PersistentVolumeClaim,
             metadata: {{name: {name}, annotations: {{volume.kubernetes.io/selected-node: a}}}},
             spec: {{storageClassName: folders, accessModes: [ReadWrite{mode}],
                     resources: {{requests: {{storage: 1Gi}}}}}}"
        )
    };
    std::fs::write(&root, "a file in the way").expect("a temporary file");
    it.apply(&[&claim("kept", "Once"), &claim("shared", "Many")]).await;
    it.kubectl.until("get events", "does not support ReadWriteMany").await;
    it.kubectl.until("get events", "cannot create the folder: Not a directory").await;
    std::fs::remove_file(&root).expect("it is there");
    it.apply(&[&claim("plain", "Once")]).await;
    it.until_field("pvc kept plain", "..phase", "Bound Bound").await;
    it.kubectl
        .until_matches("get pv -o yaml", "folders", |text| !text.contains("folder-pending"))
        .await;
    let folders = || std::fs::read_dir(&root).expect("the root").count();
    assert_eq!(folders(), 2);

    let kept = it.kubectl.ok("get pvc kept -o jsonpath={.spec.volumeName}").await;
    let retain = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;
    it.kubectl.ok(&format!("patch pv {kept} -p {retain}")).await;
    // Delete the volumes before their claims, to check that their folders are still reclaimed.
    it.kubectl.ok("delete pv,pvc --all --wait=false").await;
    it.until_field("pv", ".items[*].metadata.name", "").await;
    assert_eq!((folders(), root.join(kept.trim()).is_dir()), (1, true));
    it.kubectl.until_matches("get node a -o yaml", "no task", |text| !text.contains("pvc-")).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_condition_without_a_time_does_not_stop_the_controllers() {
    let cluster = BareControlPlane::start().await;
    let kubectl = &cluster.kubectl;
    kubectl.ok("create service clusterip web --clusterip=None").await;
    cluster.set_status("service/web", r#"{"conditions":[{"type":"Seen","status":"True"}]}"#).await;
    let _controllers = cluster.controllers().await;
    kubectl.until("get endpoints -o name", "endpoints/web").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn controllers_remove_a_half_deleted_pod_and_orphaned_endpoints() {
    let it = BareControlPlane::start().await;
    let lock = "annotations: {control-plane.alpha.kubernetes.io/leader: x}";
    let endpoints = |metadata: &str| format!("Endpoints, metadata: {{name: {metadata}}}");
    it.apply(&[&endpoints("lost"), &endpoints(&format!("lock, {lock}")), &node("a")]).await;
    // Store a finished pod as the API server leaves it between the two writes of a deletion.
    let marked = serde_json::json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "marked", "namespace": "default", "uid": "u",
            "deletionTimestamp": "2001-01-01T00:00:00Z", "deletionGracePeriodSeconds": 0},
        "spec": {"nodeName": "a", "containers": [{"name": "c", "image": "i"}]},
        "status": {"phase": "Failed"},
    });
    it.rig.store.put("/registry/pods/default/marked", &marked.to_string()).await;
    it.until_field("pods", "..metadata.name", "marked").await;

    let _controllers = it.controllers().await;
    it.until_field("pods", "..metadata.name", "").await;
    it.kubectl.until("get endpoints lost", "NotFound").await;
    it.kubectl.ok("get endpoints lock").await;
}

#[tokio::test]
async fn the_api_server_warns_that_it_ignores_a_second_service_range_of_one_family() {
    let rig = Rig::start().await;
    let line = rig.apiserver_line("--service-cluster-ip-range=10.0.0.0/24,10.1.0.0/24");
    let warning = "--service-cluster-ip-range: 10.1.0.0/24 is ignored";
    rig.start_until(&line, rig.port, warning).await;
}
