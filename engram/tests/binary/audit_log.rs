//! Tests the audit logs of the Kubernetes API and of the store.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request as Operation;
use serde_json::Value;
use services::admin::admin_client::AdminClient;

use crate::support::*;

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
    let rig = Rig::start().await;
    rig.write("policy", POLICY);
    let (_api, kubectl) = rig.serve("--audit-policy-file=policy --audit-log-path=audit.log").await;
    kubectl.ok("create secret generic s --from-literal=password=hunter2").await;
    kubectl.ok("create configmap c --from-literal=colour=blue").await;
    kubectl.ok("get configmap c").await;
    kubectl.as_user(rig.port, "wrong", "{token: wrong}").run("delete configmap c").await;
    let text = std::fs::read_to_string(rig.path("audit.log")).expect("a log");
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

#[tokio::test]
async fn nested_transactions_that_write_nothing_hide_no_write() {
    let shell = Shell::new();
    let member = shell.member(&[free_ports()], 0, "--audit-log-path=audit").await;
    let wrap = |operation| pb::RequestOp { request: Some(operation) };
    let delete = pb::DeleteRangeRequest { key: vec![1; 1024].into(), ..Default::default() };
    let failure = vec![wrap(Operation::RequestDeleteRange(delete)); 100];
    let nested = pb::TxnRequest { failure, ..Default::default() };
    let put = pb::PutRequest { key: "/applied".into(), ..Default::default() };
    let empty = (0..3).fold(pb::TxnRequest::default(), |inner, _| pb::TxnRequest {
        success: vec![wrap(Operation::RequestTxn(inner)); 24],
        ..Default::default()
    });
    let [nested, empty] = [nested, empty].map(Operation::RequestTxn);
    let success = [nested, empty, Operation::RequestPut(put)].map(wrap).into();
    member.kv().await.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    let read_log = || std::fs::read_to_string(shell.path("audit")).expect("a log");
    wait_until("the line", async || read_log().ends_with('\n')).await;
    let txn: Value = serde_json::from_str(&read_log()).unwrap();
    assert_eq!(txn["success"].as_array().unwrap().last().unwrap()["key"], "/applied");
    assert!(txn["omitted_writes"].is_u64() && txn["revision"].is_u64());
}

#[tokio::test]
async fn store_logs_one_short_line_for_each_denied_change_and_none_for_a_read() {
    let (shell, port) = (Shell::new(), free_ports());
    let member = shell.member(&[port], 0, "--audit-log-path=audit --bcrypt-cost=4").await;
    for line in ["user add root:sesame", "user grant-role root root", "auth enable"] {
        shell.ok(&format!("ctl --endpoints=127.0.0.1:{port} {line}")).await;
    }
    let mut admin = AdminClient::new(member.channel().await);
    admin.replay(proto::admin::ReplayRequest::default()).await.unwrap_err();
    admin.repair_reset(proto::admin::RepairResetRequest {}).await.unwrap_err();
    admin.load(proto::admin::LoadRequest::default()).await.unwrap_err();
    let repeat = |operation| {
        let success = vec![pb::RequestOp { request: Some(operation) }; 60];
        pb::TxnRequest { success, ..Default::default() }
    };
    let read = pb::RangeRequest { key: "a".into(), ..Default::default() };
    member.kv().await.txn(repeat(Operation::RequestRange(read))).await.unwrap_err();
    let delete = pb::DeleteRangeRequest { key: "a".into(), ..Default::default() };
    let nested = repeat(Operation::RequestTxn(repeat(Operation::RequestDeleteRange(delete))));
    member.kv().await.txn(nested).await.unwrap_err();
    let read_log = || std::fs::read_to_string(shell.path("audit")).expect("a log");
    wait_until("the line", async || read_log().contains("delete") && read_log().ends_with('\n'))
        .await;
    let log = read_log();
    let denied = Vec::from_iter(log.lines().filter(|it| it.contains("user name is empty")));
    assert_eq!(denied.len(), 3, "{log:.2000}");
    assert_lines(&denied[..2].join("\n"), &[r#"action":"replay"#, r#"action":"repair-reset"#]);
    let txn: Value = serde_json::from_str(denied[2]).unwrap();
    assert_eq!(txn["omitted_writes"], 3600 - denied[2].matches("delete").count());
    assert!(denied[2].len() < 10 << 10);
}
