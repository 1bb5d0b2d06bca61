//! Tests that each object of a history or an undeletion is handled like an ordinary request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use super::*;

const POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived],
    rules: [{level: Metadata, resources: [{resources: [secrets]}]}, {level: RequestResponse}]}";
/// RBAC, followed by a webhook whose match condition fails for LimitRanges, and is otherwise false.
const AUTHORIZERS: &str = r#"{apiVersion: apiserver.config.k8s.io/v1,
    kind: AuthorizationConfiguration, authorizers: [{name: rbac, type: RBAC},
    {name: broken, type: Webhook, webhook: {timeout: 1s, failurePolicy: NoOpinion,
    subjectAccessReviewVersion: v1, matchConditionSubjectAccessReviewVersion: v1,
    connectionInfo: {type: KubeConfigFile, kubeConfigFile: 'FILE'}, matchConditions: [
    {expression: 'has(request.resourceAttributes)'}, {expression: 'int(request.user) > 0'},
    {expression: 'request.resourceAttributes.resource == "limitranges"'}]}}]}"#;
const WEBHOOK: &str = "{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}],
    clusters: [{name: a, cluster: {server: 'http://127.0.0.1:PORT'}}],
    users: [{name: a, user: {}}]}";
const AS_ANN: &str = "past --kubeconfig=api/ann";
const AS_ADMIN: &str = "past --kubeconfig=api/admin.kubeconfig";
const MARKER: &str = "lost-on-the-way";

/// A store and an audited API server, without controllers. `ann` is an impersonated user.
struct AuditedCluster {
    _processes: [Server; 2],
    shell: Shell,
    kubectl: Kubectl,
    /// While it is set, a connection to the store breaks when it carries [`MARKER`].
    is_lossy: Arc<AtomicBool>,
}

impl AuditedCluster {
    async fn start() -> Self {
        let (shell, port) = (Shell::new(), free_ports());
        let store = shell.member(&[port], 0, "--backup-url=archive").await;
        shell.until("backup list archive", "TIMELINE").await;
        let is_lossy = Arc::<AtomicBool>::default();
        let is_armed = Arc::clone(&is_lossy);
        let link = Link::with_filter(port, move |direction, bytes| {
            let is_lost = direction == Direction::Request
                && is_armed.load(Ordering::Relaxed)
                && String::from_utf8_lossy(bytes).contains(MARKER);
            if is_lost { LinkAction::Close } else { LinkAction::Forward }
        });
        for (name, text) in [
            ("policy", POLICY.to_owned()),
            ("webhook", WEBHOOK.replace("PORT", &port.to_string())),
            ("authorizers", AUTHORIZERS.replace("FILE", &shell.path("webhook").to_string_lossy())),
        ] {
            std::fs::write(shell.path(name), text).expect("written");
        }
        let flags = "--audit-policy-file=policy --audit-log-path=audit \
                     --authorization-config=authorizers";
        let (api, kubectl) = shell.apiserver(link.await.port, port + 300, flags).await;
        kubectl.until("get namespace default", "Active").await;
        let config = kubectl.ok("config view --raw -o json").await;
        let mut config: Value = serde_json::from_str(&config).expect("JSON");
        config["users"][0]["user"]["as"] = "ann".into();
        std::fs::write(shell.path("api/ann"), config.to_string()).expect("written");
        Self { _processes: [api, store], shell, kubectl, is_lossy }
    }

    /// Gives Ann a right in a namespace, or everywhere if that is empty.
    async fn grant(&self, namespace: &str, verb: &str, resources: &str) {
        let kind = if namespace.is_empty() { "ClusterRole" } else { "Role" };
        let head = format!(
            "apiVersion: rbac.authorization.k8s.io/v1,
            metadata: {{name: {verb}, namespace: '{namespace}'}}"
        );
        let manifest = format!(
            "{{{head}, kind: {kind},
            rules: [{{apiGroups: ['*'], verbs: [{verb}], resources: [{resources}]}}]}}\n---
            {{{head}, kind: {kind}Binding, subjects: [{{kind: User, name: ann}}],
            roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: {kind}, name: {verb}}}}}"
        );
        apply(&self.kubectl, &manifest).await;
        let resource = resources.rsplit(',').next().unwrap_or_default();
        let question = format!("auth can-i --as=ann --namespace={namespace} {verb} {resource}");
        self.kubectl.until(&question, "yes").await;
    }

    /// Creates and deletes the ConfigMap `owner`, and an object `part` that it owns.
    async fn delete_owner_of(&self, kind: &str) {
        let create = format!("create configmap owner --from-literal=a={MARKER}");
        let uid = self.kubectl.ok(&format!("{create} -o jsonpath={{.metadata.uid}}")).await;
        let part = format!(
            "{{apiVersion: v1, kind: {kind}, data: {{key: c2VzYW1l}}, metadata: {{name: part,
            ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: owner, uid: {uid}}}]}}}}"
        );
        apply(&self.kubectl, &part).await;
        self.kubectl.ok(&format!("delete configmap/owner {kind}/part")).await;
    }

    /// Returns a line for each of Ann's audit events, with its fields in a fixed order.
    fn list_events(&self) -> String {
        let log = std::fs::read_to_string(self.shell.path("audit")).expect("a log");
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let fields = "/level /verb /requestURI /objectRef/name /responseStatus/code /user/username \
            /requestObject /responseObject /annotations";
        let describe = |event: Value| {
            let values = fields.split(' ').filter_map(|it| event.pointer(it));
            Vec::from_iter(values.map(Value::to_string)).join(" ").replace('"', "") + "\n"
        };
        events.filter(|it| it["impersonatedUser"]["username"] == "ann").map(describe).collect()
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn each_object_is_authorized_and_audited_by_the_rules_of_its_own_resource() {
    let cluster = AuditedCluster::start().await;
    let AuditedCluster { shell, kubectl, .. } = &cluster;
    cluster.delete_owner_of("Secret").await;
    for verb in ["get", "list", "create"] {
        cluster.grant("default", verb, "history,undeletions,configmaps,secrets").await;
    }
    shell.until(&format!("{AS_ANN} history -o json"), "c2VzYW1l").await;
    shell.fails(&format!("{AS_ANN} history role/get"), "forbidden").await;
    let events = cluster.list_events();
    assert!(!events.contains("c2VzYW1l"), "{events}");
    for event in [
        "Metadata get /past/*/api/v1/namespaces/default/secrets/part part 200 engram-admin*parent",
        "RequestResponse get /past/*/configmaps/owner owner 200*lost-on-the-way*decision:allow",
        "get /apis/rbac.authorization.k8s.io/v1/*/roles/get get 403*decision:forbid",
    ] {
        assert_lines(&events, &[event]);
    }

    let undelete = format!("{AS_ANN} undelete configmap/owner --yes");
    assert_lines(&shell.ok(&undelete).await, &["part comes back without an owner*cannot patch"]);
    cluster.grant("default", "patch", "secrets").await;
    shell.ok(&undelete).await;
    assert_eq!(kubectl.ok("get secret part -o jsonpath={..ownerReferences..name}").await, "owner");
    let events = cluster.list_events();
    assert!(!events.contains("c2VzYW1l"), "{events}");
    let expected = [
        "Metadata create */secrets?dryRun=All part 201",
        "Metadata create /api/v1/namespaces/default/secrets part 201",
        "RequestResponse create */configmaps owner 201*lost-on-the-way*lost-on-the-way",
        "Metadata patch */secrets/part part 403",
        "Metadata patch */secrets/part part 200",
    ];
    assert_lines(&events, &expected);

    // A history that omitted the object would pass for complete.
    apply(kubectl, "{apiVersion: v1, kind: LimitRange, metadata: {name: undecided}}").await;
    shell.until(&format!("{AS_ADMIN} history"), "undecided").await;
    shell.fails(&format!("{AS_ANN} history"), "Internal error").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_right_to_undelete_in_a_namespace_reaches_nothing_outside_it() {
    let cluster = AuditedCluster::start().await;
    let AuditedCluster { shell, kubectl, .. } = &cluster;
    kubectl.ok("create namespace bank").await;
    kubectl.ok("create priorityclass high").await;
    kubectl.ok("delete namespace/bank priorityclass/high --wait=false").await;
    let file = shell.path("finalized");
    std::fs::write(&file, r#"{"metadata": {"name": "bank"}}"#).expect("written");
    let finalize = "replace --raw /api/v1/namespaces/bank/finalize";
    kubectl.ok(&format!("{finalize} -f {}", file.display())).await;
    for verb in ["get", "list", "create"] {
        cluster.grant("", verb, "history,namespaces,priorityclasses").await;
    }
    cluster.grant("default", "create", "undeletions").await;
    let undelete = |object| format!("{AS_ANN} -n default undelete {object} --yes");
    shell.fails(&undelete("ns/bank"), r#""past.engram.dev" in the namespace "bank""#).await;
    shell.fails(&undelete("pc/high"), r#""past.engram.dev" at the cluster scope"#).await;
    assert_lines(&cluster.list_events(), &["create /api/v1/namespaces?dryRun=All bank 403"]);
    cluster.grant("", "create", "namespaces,undeletions,secrets").await;
    assert_lines(&shell.ok(&undelete("ns/bank")).await, &["Restored 1,"]);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_unknown_outcome_ends_an_undeletion_but_an_unreachable_webhook_does_not() {
    let cluster = AuditedCluster::start().await;
    let AuditedCluster { shell, kubectl, is_lossy, .. } = &cluster;
    cluster.delete_owner_of("ConfigMap").await;
    is_lossy.store(true, Ordering::Relaxed);
    let undelete = format!("{AS_ADMIN} undelete configmap/owner --yes");
    shell.fails(&undelete, "configmaps/owner may or may not have been written").await;
    is_lossy.store(false, Ordering::Relaxed);
    let webhook = r#"{apiVersion: admissionregistration.k8s.io/v1, metadata: {name: down},
        kind: ValidatingWebhookConfiguration, webhooks: [{name: down.example.com, sideEffects: None,
        admissionReviewVersions: [v1], clientConfig: {url: 'https://127.0.0.1:PORT'},
        matchConditions: [{name: part, expression: 'object.metadata.name == "part"'}], rules:
        [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}]}]}"#;
    let webhook = webhook.replace("PORT", &free_ports().to_string());
    wait_until("the webhook", async || kubectl.apply(&webhook).await.0 == 0).await;
    kubectl.until("create configmap part --dry-run=server", "failed calling webhook").await;
    shell.fails(&undelete, "Restored 1, kept 0 live, skipped 0, failed 1.").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_service_gives_up_only_the_port_that_is_taken() {
    let cluster = AuditedCluster::start().await;
    let AuditedCluster { shell, kubectl, .. } = &cluster;
    let service =
        "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer,
        externalTrafficPolicy: Local, healthCheckNodePort: 30001,
        ports: [{port: 80, nodePort: 30002}]}}";
    wait_until("the Service", async || kubectl.apply(service).await.0 == 0).await;
    kubectl.ok("delete service web").await;
    kubectl.ok("create service nodeport rival --tcp=80 --node-port=30001").await;
    shell.ok(&format!("{AS_ADMIN} undelete service/web --yes")).await;
    assert_eq!(kubectl.ok("get service web -o jsonpath={..nodePort}").await, "30002");
}
