//! Tests that undeleted workloads continue as they were, and with their volumes.

use super::*;

const CLAIM: &str = "{resources: {requests: {storage: 1Gi}}, accessModes: [ReadWriteOnce]}";

async fn create_set(kubectl: &Kubectl, fields: &str) {
    let template = "{metadata: {labels: {a: b}}, spec: {containers: [{name: db, image: 'db:1'}]}}";
    let set = format!(
        "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db}},
        spec: {{selector: {{matchLabels: {{a: b}}}}, template: {template}, {fields}}}}}"
    );
    apply(kubectl, &set).await;
    kubectl.ok("rollout status statefulset/db").await;
}

async fn create_volume(kubectl: &Kubectl) {
    let volume = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: disk,
        annotations: {pv.kubernetes.io/provisioned-by: example.com}},
        spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /disk}}}";
    apply(kubectl, volume).await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_partitioned_or_paused_rollout_keeps_its_images() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_set(
        &kubectl,
        "replicas: 2, updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}",
    )
    .await;
    kubectl.ok("set image statefulset/db db=db:2").await;
    kubectl.ok("create deployment web --image=web:1").await;
    for version in 2..=4 {
        kubectl.ok(&format!("set image deployment/web web=web:{version}")).await;
        kubectl.ok("rollout status deployment/web").await;
    }
    kubectl.ok("rollout pause deployment/web").await;
    kubectl.ok("set image deployment/web web=web:5").await;
    let images = "get pods -o jsonpath=[{.items[*].spec.containers[0].image}]";
    kubectl.until(images, "[db:1 db:2 web:4]").await;
    kubectl.ok("delete statefulset/db deployment/web").await;
    kubectl.until(images, "[]").await;
    shell.ok("past undelete statefulset/db --yes").await;
    shell.ok("past undelete deployment/web --yes").await;
    kubectl.until(images, "[db:1 db:2 web:4]").await;

    kubectl.ok("delete deployment/web --cascade=foreground").await;
    kubectl.ok("create deployment web --image=other").await;
    assert_lines(
        &shell.ok("past undelete deployment/web --yes").await,
        &["skip*replicasets*was replaced", "Nothing is left", "also deleted at"],
    );
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_stateful_set_waits_for_a_claim_that_is_terminating_unreadable_or_rejected() {
    let shell = Shell::new();
    let (dev, kubectl) = shell.dev().await;
    create_volume(&kubectl).await;
    let fields = format!(
        "persistentVolumeClaimRetentionPolicy: {{whenDeleted: Delete, whenScaled: Delete}},
        volumeClaimTemplates: [{{metadata: {{name: data, finalizers: [a.io/b]}}, spec: {CLAIM}}}]"
    );
    create_set(&kubectl, &fields).await;
    let release = r#"patch pvc data-db-0 --type=merge -p {"metadata":{"finalizers":null}}"#;
    let undelete = "past undelete statefulset/db --yes";
    kubectl.ok("delete statefulset db").await;
    kubectl.until("get pvc", "Terminating").await;
    shell.fails(undelete, "data-db-0 is still being deleted").await;
    kubectl.ok(release).await;
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: sets},
        rules: [{apiGroups: [past.engram.dev, apps], resources: ['*'], verbs: ['*']}]}";
    apply(&kubectl, role).await;
    kubectl.ok("create rolebinding sets --role=sets --serviceaccount=default:default").await;
    let token = format!("{{token: {}}}", kubectl.default_token().await.trim());
    kubectl.as_user(dev.port + 300, "ann", &token).until("auth can-i get sts", "yes").await;
    shell.fails(&format!("{undelete} --kubeconfig=dev/ann"), "a dependent that you may not").await;
    kubectl.ok("create quota none --hard=persistentvolumeclaims=0").await;
    kubectl.until("get quota", "0/0").await;
    shell.fails(undelete, "data-db-0, which must exist first").await;
    kubectl.ok("delete quota none").await;
    shell.ok(undelete).await;
    kubectl.ok("rollout status statefulset/db").await;

    kubectl.ok(release).await;
    kubectl.ok("scale statefulset db --replicas=0").await;
    kubectl.until("get pv", "Released").await;
    assert_lines(&shell.ok("past undelete pvc/data-db-0 --yes").await, &["without an owner"]);
    kubectl.until("get pvc", "Bound").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_claim_gets_a_volume_that_was_freed_but_not_one_that_is_being_erased() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_volume(&kubectl).await;
    let kind = "apiVersion: v1, kind: PersistentVolumeClaim";
    apply(&kubectl, &format!("{{{kind}, metadata: {{name: data}}, spec: {CLAIM}}}")).await;
    kubectl.until("get pvc", "Bound").await;
    let class = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: example.com/x,
        metadata: {name: new, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}}";
    apply(&kubectl, class).await;
    for (spec, note) in [
        (r#"{"claimRef":{"uid":null}}"#, "with its contents"),
        (r#"{"persistentVolumeReclaimPolicy":"Delete"}"#, "is being erased"),
    ] {
        kubectl.until("get pvc", "Bound").await;
        kubectl.ok("delete pvc data").await;
        kubectl.until("get pv", "Released").await;
        kubectl.ok(&format!(r#"patch pv disk -p {{"spec":{spec}}}"#)).await;
        assert_lines(&shell.ok("past undelete pvc/data --yes").await, &[note]);
        assert_eq!(kubectl.ok("get pvc data -o jsonpath={.spec.storageClassName}").await, "");
    }
    let uid = kubectl.ok("get pvc data -o jsonpath={.metadata.uid}").await;
    assert!(!kubectl.ok("get pv -o yaml").await.contains(&uid));
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_cron_job_remembers_a_running_job_that_lacks_its_owner() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    kubectl.ok("create cronjob nightly --image=busybox --schedule=@yearly").await;
    kubectl.ok("create job running --image=busybox -- sleep 3000").await;
    let uid = kubectl.ok("get job running -o jsonpath={.metadata.uid}").await;
    let active = [("running", &*uid), ("gone", "0")]
        .map(|it| serde_json::json!({"name": it.0, "uid": it.1}));
    let patch = serde_json::json!({"status": {"active": active}});
    kubectl.ok(&format!("patch cronjob nightly --subresource=status -p {patch}")).await;
    kubectl.until("get cronjob nightly -o jsonpath=[{.status.active[*].name}]", "[running]").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn objects_come_back_that_were_taken_along_without_an_owner_reference() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    let uid = kubectl.ok("create priorityclass tenant -o jsonpath={.metadata.uid}").await;
    let namespace = format!(
        "{{apiVersion: v1, kind: Namespace, metadata: {{name: t, ownerReferences:
        [{{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, name: tenant, uid: {uid}}}]}}}}"
    );
    apply(&kubectl, &namespace).await;
    kubectl.ok("-n t create serviceaccount ci").await;
    let token =
        "{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token, metadata:
        {name: ci, namespace: t, annotations: {kubernetes.io/service-account.name: ci}}}";
    apply(&kubectl, token).await;
    let read = "-n t get secret ci -o jsonpath={.data}";
    kubectl.until(read, "token").await;
    let before = kubectl.ok(read).await;
    for (object, gone) in [("sa/ci", "secret/ci"), ("priorityclass/tenant", "ns/t")] {
        kubectl.ok(&format!("-n t delete {object}")).await;
        kubectl.until(&format!("-n t get {gone}"), "not found").await;
        shell.ok(&format!("past -n t undelete {object} --yes")).await;
        assert_eq!(kubectl.ok(read).await, before);
    }
    assert_lines(&kubectl.ok("get namespace t -o yaml").await, &[&uid]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_rejected_deployment_starts_no_pods() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    for line in [
        "create namespace shop",
        "create deployment a --image=web",
        "create deployment b --image=web",
        "rollout status deployment",
        "create quota limit --hard=count/deployments.apps=1",
        "delete namespace shop",
    ] {
        kubectl.ok(&format!("-n shop {line}")).await;
    }
    shell.fails("past undelete ns shop --yes", "exceeded quota").await;
    assert_eq!(kubectl.ok("-n shop get replicasets -o name").await.lines().count(), 1);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_deadline_of_an_unfinished_job_starts_again() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    // No controller overwrites the status of a Job that another one manages.
    let job = "{apiVersion: batch/v1, kind: Job, metadata: {name: j},
        spec: {managedBy: example.com/queue, activeDeadlineSeconds: 60,
        template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}";
    apply(&kubectl, job).await;
    let status = r#"{"status":{"startTime":"2020-01-01T00:00:00Z","failed":2,"active":1}}"#;
    kubectl.ok(&format!("patch job j --subresource=status -p {status}")).await;
    kubectl.ok("delete job j").await;
    assert_lines(&shell.ok("past undelete job/j --yes").await, &["runs again"]);
    let read = "get job j -o jsonpath={.status.failed}{.status.startTime}{.status.active}";
    assert_eq!(kubectl.ok(read).await, "2");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_service_without_a_selector_gets_its_endpoints_back() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    let service = "{apiVersion: v1, kind: Service, metadata: {name: db},
        spec: {ports: [{port: 5432}]}}\n---
        {apiVersion: v1, kind: Endpoints, metadata: {name: db},
        subsets: [{addresses: [{ip: 192.0.2.7}], ports: [{port: 5432}]}]}";
    apply(&kubectl, service).await;
    kubectl.until("get endpointslices", "192.0.2.7").await;
    kubectl.ok("delete service db").await;
    kubectl.until("get endpoints db", "not found").await;
    shell.ok("past undelete service/db --yes").await;
    assert_lines(&kubectl.ok("get endpoints db").await, &["192.0.2.7:5432"]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn no_other_workload_adopts_a_replica_set() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    kubectl.ok("create namespace shop").await;
    for (name, labels) in [("web", "{app: shop}"), ("worker", "{app: shop, role: worker}")] {
        let deployment = format!(
            "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: {name}, namespace: shop}},
            spec: {{selector: {{matchLabels: {labels}}}, template: {{metadata: {{labels: {labels}}},
            spec: {{containers: [{{name: a, image: {name}}}]}}}}}}}}"
        );
        apply(&kubectl, &deployment).await;
    }
    let owners = "-n shop get replicasets -o jsonpath=[{..ownerReferences[*].name}]";
    for object in ["deployment/worker", "namespace/shop"] {
        kubectl.until(owners, "[web worker]").await;
        kubectl.ok(&format!("-n shop delete {object}")).await;
        kubectl.until(owners, if object == "namespace/shop" { "[]" } else { "[web]" }).await;
        let output = shell.ok(&format!("past -n shop undelete {object} --yes")).await;
        assert_lines(&output, &["skip*replicasets.apps/worker*would adopt it"]);
    }
    kubectl.until(owners, "[web worker]").await;

    let set = kubectl.ok("-n shop get replicasets -l role!=worker -o name").await;
    kubectl.ok("-n shop delete deployment/web").await;
    kubectl.until(owners, "[worker]").await;
    let output = shell.ok(&format!("past -n shop undelete {set} --yes")).await;
    assert_lines(&output, &["Restored 1", "without an owner"]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_stateful_set_brings_back_the_claims_that_were_deleted_after_it() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    create_volume(&kubectl).await;
    let fields = format!("volumeClaimTemplates: [{{metadata: {{name: data}}, spec: {CLAIM}}}]");
    create_set(&kubectl, &fields).await;
    let kind = "apiVersion: v1, kind: PersistentVolumeClaim";
    apply(&kubectl, &format!("{{{kind}, metadata: {{name: data-db-old}}, spec: {CLAIM}}}")).await;
    kubectl.ok("delete statefulset/db pvc/data-db-0 pvc/data-db-old").await;
    assert_lines(
        &shell.ok("past undelete statefulset/db --yes").await,
        &["restore*claims/data-db-0*with its contents", "restore*statefulsets"],
    );
    assert!(!kubectl.ok("get pvc").await.contains("data-db-old"));
    kubectl.ok("rollout status statefulset/db").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_job_counts_neither_its_orphans_twice_nor_its_deleted_pods_as_failed() {
    let shell = Shell::new();
    let (_dev, kubectl) = shell.dev().await;
    let job = "{apiVersion: batch/v1, kind: Job, metadata: {name: j}, spec: {completions: 3,
        template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}}}";
    apply(&kubectl, job).await;
    let running = "get pods --field-selector=status.phase=Running -o name";
    kubectl.until(running, "pod/").await;
    let (pod, end) = (kubectl.ok(running).await, r#"{"status":{"phase":"Succeeded"}}"#);
    kubectl.ok(&format!("patch {pod} --subresource=status -p {end}")).await;
    let counts = "get job j -o jsonpath=[{.status.succeeded},{.status.ready}]";
    kubectl.until(counts, "[1,1]").await;
    kubectl.ok("delete job j --cascade=orphan").await;
    shell.ok("past undelete job/j --yes").await;
    let finished = format!("get {pod} -o jsonpath=[{{..ownerReferences[*].name}}{{..finalizers}}]");
    kubectl.until(&finished, "[j]").await;
    let uncounted = "get job j -o jsonpath=[{.status.uncountedTerminatedPods.succeeded}]";
    kubectl.until(uncounted, "[]").await;
    kubectl.until(counts, ",1]").await;
    assert_eq!(kubectl.ok(counts).await, "[1,1]");

    let hold = r#"{"metadata":{"finalizers":["example.com/hold"]}}"#;
    kubectl.ok(&format!("patch {} -p {hold}", kubectl.ok(running).await)).await;
    kubectl.ok("delete job j").await;
    kubectl.until("get pods -o yaml", "deletionTimestamp").await;
    shell.fails("past undelete job/j --yes", "is still being deleted").await;
}
