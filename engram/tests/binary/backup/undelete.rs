//! Tests `engram past undelete`.

use super::*;

const WIDGETS: &str = "--raw /apis/example.com/v2/namespaces/default/widgets";

async fn serve_only_v2(kubectl: &Kubectl) {
    let patch = r#"[{"op": "copy", "from": "/spec/versions/0", "path": "/spec/versions/1"},
        {"op": "add", "path": "/spec/versions/0/served", "value": false},
        {"op": "add", "path": "/spec/versions/0/storage", "value": false},
        {"op": "add", "path": "/spec/versions/1/name", "value": "v2"}]"#;
    let patch = String::from_iter(patch.split_whitespace());
    kubectl.ok(&format!("patch crd widgets.example.com --type=json -p {patch}")).await;
    kubectl.until("api-versions", "example.com/v2").await;
}

/// Creates a Secret that a Widget owns, and returns the Widget's UID.
async fn create_dependent(kubectl: &Kubectl, version: &str, widget: &str, name: &str) -> String {
    let uid = kubectl.ok(&format!("get widget {widget} -o jsonpath={{.metadata.uid}}")).await;
    let secret = format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: {name}, ownerReferences:
        [{{apiVersion: example.com/{version}, kind: Widget, name: {widget}, uid: {uid}}}]}}}}"
    );
    apply(kubectl, &secret).await;
    uid
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn dependents_come_back_with_their_owners_and_no_live_object_is_overwritten() {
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
    let address = kubectl.ok("-n shop get service web -o jsonpath={.spec.clusterIP}").await;
    kubectl.ok("delete namespace shop").await;
    kubectl.ok("create service nodeport rival --tcp=80 --node-port=30080").await;
    kubectl.run(&format!("create service clusterip holder --tcp=80 --clusterip={address}")).await;
    let preview = shell.ok("past undelete namespace/shop --dry-run").await;
    assert_lines(
        &preview,
        &[
            "by *admin",
            "restore*namespaces/shop",
            "services/web*new cluster IP",
            "restore*replicasets",
            "restore*deployments",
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
    kubectl.ok("-n shop delete service/web configmap/settings").await;
    assert_lines(
        &shell.ok("past undelete ns shop --yes").await,
        &["restore*configmaps/settings", "skip*services/web*deleted again", "Restored 1,"],
    );
    assert_lines(&shell.ok("past -n shop undelete service/web --yes").await, &["Restored 1,"]);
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

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_preview_runs_admission_and_a_quota_limits_the_new_pods() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    for line in [
        "create namespace shop",
        "create serviceaccount own",
        r#"run host --image=a --privileged --overrides={"spec":{"serviceAccountName":"own"}}"#,
        "label namespace shop pod-security.kubernetes.io/enforce=baseline",
        "create deployment web --image=web --replicas=5",
        "create quota limit --hard=pods=1",
        "delete namespace shop",
    ] {
        kubectl.ok(&format!("-n shop {line}")).await;
    }
    let preview = shell.ok("past undelete ns shop --dry-run").await;
    assert_lines(
        &preview,
        &["pods/host*MAY FAIL*violates PodSecurity", "resourcequotas/limit", "deployments"],
    );
    assert_eq!(preview.matches("MAY FAIL").count(), 1, "{preview}");
    assert!(!kubectl.ok("get namespaces").await.contains("shop"));
    shell.fails("past undelete ns shop --yes", "failed 1.").await;
    kubectl.until("-n shop get replicasets -o yaml", "exceeded quota").await;
    assert_eq!(kubectl.ok("-n shop get pods -o name").await.lines().count(), 1);
    shell.fails("past -n shop undelete pod/host --dry-run", "violates PodSecurity").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_object_of_an_unserved_version_comes_back_and_a_repetition_attaches_its_dependent() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_widget(&kubectl).await;
    serve_only_v2(&kubectl).await;
    let uid = create_dependent(&kubectl, "v2", "w", "s").await;
    kubectl.ok(&format!("delete {WIDGETS}/w")).await;
    kubectl.ok("delete secret s --ignore-not-found").await;
    assert_lines(&shell.ok("past undelete secret/s --yes").await, &["without an owner"]);
    assert_lines(&shell.ok("past undelete widget/w --yes").await, &["secrets/s*only lacks"]);
    assert_lines(&kubectl.ok(&format!("get {WIDGETS}/w")).await, &[r#""size":7"#]);
    assert_lines(&kubectl.ok("get secret s -o yaml").await, &[&uid]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_garbage_collector_and_quotas_follow_a_definition_to_its_next_version() {
    let shell = Shell::new();
    let (mut dev, kubectl) = shell.dev().await;
    create_widget(&kubectl).await;
    create_dependent(&kubectl, "v1", "w", "old").await;
    // The controllers discover the first version at their start.
    dev.stop(rustix::process::Signal::TERM).await;
    let (_dev, _) = start_dev(&shell.path("dev"), dev.port, &[]).await;
    kubectl.ok("create quota limit --hard=count/widgets.example.com=5").await;
    kubectl.until("get quota", "1/5").await;
    serve_only_v2(&kubectl).await;
    apply(&kubectl, "{apiVersion: example.com/v2, kind: Widget, metadata: {name: x}}").await;
    create_dependent(&kubectl, "v2", "x", "new").await;
    kubectl.ok(&format!("delete {WIDGETS}/w")).await;
    wait_until("the collection", async || !kubectl.ok("get secrets").await.contains("old")).await;
    kubectl.ok("get secret new").await;
    kubectl.ok(&format!("delete {WIDGETS}/x")).await;
    let mut limits = 6..;
    wait_until("a recount", async || {
        let hard = serde_json::json!({"spec": {"hard": {"pods": limits.next()}}});
        kubectl.ok(&format!("patch quota limit -p {hard}")).await;
        kubectl.ok("get quota").await.contains("com: 0/5")
    })
    .await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_pod_gets_its_dependents_back_and_a_quota_precedes_the_job_of_a_custom_object() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_widget(&kubectl).await;
    kubectl.ok("create namespace shop").await;
    apply(
        &kubectl,
        "{apiVersion: example.com/v1, kind: Widget, metadata: {name: w, namespace: shop}}",
    )
    .await;
    kubectl.until("-n shop get serviceaccounts", "default").await;
    for line in [
        "run driver --image=a",
        "create configmap c",
        "create job j --image=a",
        "create quota q --hard=pods=9",
    ] {
        kubectl.ok(&format!("-n shop {line}")).await;
    }
    let read = async |object: &str, path: &str| {
        kubectl.ok(&format!("-n shop get {object} -o jsonpath={{.metadata.{path}}}")).await
    };
    for (object, version, kind, name) in
        [("configmap/c", "v1", "Pod", "driver"), ("job/j", "example.com/v1", "Widget", "w")]
    {
        let uid = read(&format!("{kind}/{name}"), "uid").await;
        let owner =
            serde_json::json!({"apiVersion": version, "kind": kind, "name": name, "uid": uid});
        let patch = serde_json::json!({"metadata": {"ownerReferences": [owner]}});
        kubectl.ok(&format!("-n shop patch {object} -p {patch}")).await;
    }
    kubectl.ok("delete namespace shop").await;
    assert_lines(
        &shell.ok("past undelete ns shop --yes").await,
        &["restore*resourcequotas/q", "restore*jobs.batch/j"],
    );
    assert_eq!(
        read("configmap/c", "ownerReferences[0].uid").await,
        read("pod/driver", "uid").await
    );
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_undeletion_waits_for_a_restart_of_kubernetes_own_garbage_collector() {
    let (shell, port) = (Shell::new(), free_ports());
    let _store = shell.member(&[port], 0, "--backup-url=archive").await;
    shell.until("backup list archive", "TIMELINE").await;
    let (_server, kubectl) = shell.apiserver(port, port + 300, "").await;
    kubectl.until("get namespaces", "kube-system").await;
    kubectl.until("create serviceaccount ci", "created").await;
    kubectl.ok("create configmap settings").await;
    let uid = kubectl.ok("get serviceaccount ci -o jsonpath={.metadata.uid}").await;
    let pod = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: slow, finalizers: [example.com/hold],
        ownerReferences: [{{apiVersion: v1, kind: ServiceAccount, name: ci, uid: {uid},
        controller: true}}]}},
        spec: {{serviceAccountName: ci, containers: [{{name: a, image: a}}]}}}}"
    );
    wait_until("the pod", async || kubectl.apply(&pod).await.0 == 0).await;
    kubectl.ok("delete serviceaccount/ci configmap/settings pod/slow --wait=false").await;
    let undelete = |rest| format!("past undelete --kubeconfig=api/admin.kubeconfig {rest}");
    assert_lines(&shell.ok(&undelete("sa/ci --dry-run")).await, &["without leader election"]);

    let lease = "{apiVersion: coordination.k8s.io/v1, kind: Lease,
        metadata: {name: kube-controller-manager, namespace: kube-system}}";
    apply(&kubectl, lease).await;
    let lead = async |manager: &str, since: u32, renewed: u32| {
        let [since, renewed] = [since, renewed].map(|it| format!("{it}-01-01T00:00:00.000000Z"));
        let patch = serde_json::json!({"spec": {"holderIdentity": manager,
            "leaseDurationSeconds": 15, "acquireTime": since, "renewTime": renewed}});
        let lease = "-n kube-system lease/kube-controller-manager";
        kubectl.ok(&format!("patch {lease} --field-manager={manager} -p {patch}")).await;
    };
    lead("unknown", 2020, 2100).await;
    assert!(!shell.ok(&undelete("sa/ci --dry-run")).await.contains("restart"));
    lead("k3s", 2099, 2101).await;
    shell.fails(&undelete("sa/ci --yes"), "wait until pods/slow is gone").await;
    kubectl.ok(r#"patch pod slow --type=merge -p {"metadata":{"finalizers":null}}"#).await;
    lead("k3s", 2020, 2101).await;
    shell.fails(&undelete("sa/ci --yes"), "restart the leading kube-controller-manager").await;
    shell.ok(&undelete("configmap/settings --yes")).await;
    lead("kube-controller-manager", 2099, 2102).await;
    assert_lines(&shell.ok(&undelete("sa/ci --yes")).await, &["Restored 1"]);
}

/// Returns the names of everything in the namespace `shop` that runs or can start pods.
async fn list_workloads(kubectl: &Kubectl) -> String {
    kubectl.ok("-n shop get pods,deployments,replicasets,jobs,widgets -o name").await
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn no_workload_starts_until_all_its_policies_are_back() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_widget(&kubectl).await;
    kubectl.ok("create namespace shop").await;
    kubectl.until("-n shop get serviceaccounts", "default").await;
    for line in [
        "run bare --image=a",
        "create deployment web --image=a",
        "rollout status deployment/web",
        "create job once --image=a -- sleep 3000",
        "create configmap settings",
        "create quota q --hard=pods=9",
    ] {
        kubectl.ok(&format!("-n shop {line}")).await;
    }
    let uid = kubectl.ok("-n shop get deployment web -o jsonpath={.metadata.uid}").await;
    let objects = format!(
        "{{apiVersion: example.com/v1, kind: Widget, metadata: {{name: w, namespace: shop}}}}\n---
        {{apiVersion: v1, kind: LimitRange, metadata: {{name: l, namespace: shop}},
        spec: {{limits: [{{type: Container, default: {{cpu: 1m}}}}]}}}}\n---
        {{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, spec: {{podSelector: {{}}}},
        metadata: {{name: deny, namespace: shop, ownerReferences:
        [{{apiVersion: apps/v1, kind: Deployment, name: web, uid: {uid}}}]}}}}"
    );
    apply(&kubectl, &objects).await;
    kubectl.ok("delete namespace shop").await;

    let closed = free_ports();
    let mut broken = vec!["resourcequotas", "limitranges", "networkpolicies"];
    while let Some(first) = broken.last() {
        let webhook = format!(
            "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration,
            metadata: {{name: down}}, webhooks: [{{name: {first}.example.com, sideEffects: None,
            admissionReviewVersions: [v1], clientConfig: {{url: 'https://127.0.0.1:{closed}'}},
            rules: [{{apiGroups: ['*'], apiVersions: ['*'], operations: [CREATE],
            resources: {broken:?}}}]}}]}}"
        );
        apply(&kubectl, &webhook).await;
        kubectl.until("create quota probe --dry-run=server", &format!("{first}.example.com")).await;
        let (is_ok, output) = shell.run("past undelete ns shop --yes").await;
        assert!(!is_ok, "{output}");
        assert_lines(&output, &[&format!("deployments.apps/web*it waits for {first}")]);
        assert_eq!(list_workloads(&kubectl).await, "", "{output}");
        kubectl.ok("-n shop get configmap settings").await;
        broken.pop();
    }
    kubectl.ok("delete validatingwebhookconfiguration down").await;
    kubectl.until("create quota probe --dry-run=server", "created").await;
    shell.ok("past undelete ns shop --yes").await;
    let all = ["pod/bare", "deployment.apps/web", "replicaset", "job.batch/once", "widget"];
    assert_lines(&list_workloads(&kubectl).await, &all);
    assert_lines(&kubectl.ok("-n shop get networkpolicy deny -o yaml").await, &[&uid]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn workloads_wait_for_lost_settings_and_for_a_policy_that_the_user_may_not_read() {
    let shell = Shell::new();
    let (dev, kubectl) = shell.dev().await;
    let label = "label namespace shop pod-security.kubernetes.io/enforce=baseline";
    let patch = r#"-n shop patch sa default -p {"automountServiceAccountToken":false}"#;
    kubectl.ok("create namespace shop").await;
    kubectl.ok(label).await;
    kubectl.until(patch, "patched").await;
    kubectl.ok("-n shop create quota q --hard=pods=9").await;
    kubectl.ok("-n shop create deployment web --image=a").await;
    kubectl.ok("delete namespace shop").await;
    kubectl.ok("create namespace shop").await;
    kubectl.until("-n shop get serviceaccounts", "default").await;

    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: a},
        rules: [{apiGroups: [past.engram.dev, apps], resources: ['*'], verbs: ['*']},
        {apiGroups: [''], resources: [namespaces, serviceaccounts], verbs: ['*']}]}";
    apply(&kubectl, role).await;
    kubectl
        .ok("create clusterrolebinding a --clusterrole=a --serviceaccount=default:default")
        .await;
    let token = format!("{{token: {}}}", kubectl.default_token().await.trim());
    kubectl.as_user(dev.port + 300, "ann", &token).until("auth can-i get sts", "yes").await;
    let undelete = "past undelete ns shop --yes --kubeconfig=dev/ann";
    shell.fails(undelete, "must set pod-security.kubernetes.io/enforce again").await;
    kubectl.ok(label).await;
    shell.fails(undelete, "must set automountServiceAccountToken again").await;
    kubectl.ok(patch).await;
    shell.fails(undelete, "waits for a dependent that you may not read").await;
    assert_eq!(kubectl.ok("-n shop get deployments,replicasets -o name").await, "");
    shell.ok("past -n shop undelete quota/q --yes").await;
    shell.ok(undelete).await;
    kubectl.ok("-n shop get deployment web").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_service_with_several_ports_keeps_those_that_are_free() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    let service =
        "{apiVersion: v1, kind: Service, metadata: {name: dns}, spec: {type: LoadBalancer,
        externalTrafficPolicy: Local, healthCheckNodePort: 30003, ports: [
        {name: a, port: 53, nodePort: 30001}, {name: b, port: 53, protocol: UDP, nodePort: 30001},
        {name: c, port: 80, nodePort: 30002}]}}";
    apply(&kubectl, service).await;
    let read = async || {
        let path = "{..nodePort},{..healthCheckNodePort}";
        let text = kubectl.ok(&format!("get service dns -o jsonpath={path}")).await;
        Vec::from_iter(text.split([' ', ',']).map(str::to_owned))
    };
    for (taken, changed) in [("30001", &[0, 1][..]), ("30003", &[3])] {
        let before = read().await;
        kubectl.ok("delete service dns").await;
        let rival = format!("create service nodeport r{taken} --tcp=80 --node-port={taken}");
        kubectl.until(&rival, "created").await;
        let output = shell.ok("past undelete service/dns --yes").await;
        assert_lines(&output, &[&format!("new node ports in place of {taken}")]);
        let after = read().await;
        assert_eq!(Vec::from_iter((0..4).filter(|at| before[*at] != after[*at])), changed);
        assert_eq!(after[0], after[1]);
    }
}
