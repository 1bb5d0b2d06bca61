//! Tests the audit log of the Kubernetes API.

use serde_json::Value;

use crate::kubernetes::{ApiServer, Kubectl};
use crate::support::{Process, free_ports};

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- {level: None, users: ['system:apiserver']}
- {level: None, nonResourceURLs: ['/*']}
- {level: Metadata, resources: [{group: '', resources: [secrets]}]}
- {level: RequestResponse, verbs: [create, patch, update, delete, watch]}
";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn audit_log_records_users_and_actions_but_not_secret_data() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let (_dev, _) = Process::dev(&folder.path().join("store"), port, &["--no-kubernetes"]).await;
    let (policy, log) = (folder.path().join("policy"), folder.path().join("audit.log"));
    std::fs::write(&policy, POLICY).expect("written");
    let flags = [
        format!("--audit-policy-file={}", policy.display()),
        format!("--audit-log-path={}", log.display()),
    ];
    let server = ApiServer::start_with(folder.path(), "api", port, port + 100, &flags).await;
    let kubectl = Kubectl::find(&server.kubeconfig);
    kubectl.ok("create secret generic s --from-literal=password=hunter2").await;
    kubectl.ok("create configmap c --from-literal=colour=blue").await;
    kubectl.ok("get configmap c").await;
    kubectl.as_user(port + 100, "wrong", "{token: wrong}").run("delete configmap c").await;
    let text = std::fs::read_to_string(&log).expect("a log");
    assert!(!text.contains("hunter2") && !text.contains("aHVudGVyMg"), "{text}");
    let events: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("an event")).collect();
    let of = |resource: &str, verb: &str| {
        let mut found = events
            .iter()
            .filter(|event| event["objectRef"]["resource"] == resource && event["verb"] == verb);
        found.next().unwrap_or_else(|| panic!("no {verb} of {resource}: {text}"))
    };
    let secret = of("secrets", "create");
    assert_eq!(secret["level"], "Metadata");
    assert_eq!(secret["objectRef"]["name"], "s");
    assert_eq!(secret["responseStatus"]["code"], 201);
    let config = of("configmaps", "create");
    assert_eq!(config["user"]["username"], "engram-admin");
    assert_eq!(config["sourceIPs"][0], "127.0.0.1");
    assert_eq!(config["requestObject"]["data"]["colour"], "blue");
    assert_eq!(config["responseObject"]["data"]["colour"], "blue");
    assert_eq!(config["annotations"]["authorization.k8s.io/decision"], "allow");
    let rejected = events.iter().find(|event| event["responseStatus"]["code"] == 401);
    let rejected = rejected.unwrap_or_else(|| panic!("no 401 was recorded: {text}"));
    assert_eq!(
        (&rejected["stage"], &rejected["user"]),
        (&"ResponseStarted".into(), &Value::Object(Default::default()))
    );
    assert!(!events.iter().any(|event| event["stage"] == "RequestReceived"), "{text}");
}
