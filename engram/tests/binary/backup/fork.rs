//! Tests `engram dev --from`.

use rustix::process::Signal;

use super::*;
use crate::cluster::rig::start_cluster;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_fork_runs_the_workloads_but_calls_no_server_and_accepts_no_credential_of_the_original() {
    let (shell, [mut original]) = (Shell::new(), start_cluster("").await);
    let (kubectl, trap) = (original.kubectl(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let port = trap.local_addr().unwrap().port();
    let node = |name| {
        format!(
        "{{apiVersion: v1, kind: Node, metadata: {{name: {name}}}, status: {{addresses: [{{type: InternalIP,
        address: 127.0.0.1}}], daemonEndpoints: {{kubeletEndpoint: {{Port: {port}}}}}}}}}"
    )
    };
    let webhook = format!(
        "{{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {{name: w}},
        webhooks: [{{name: w.example.com, clientConfig: {{url: 'https://127.0.0.1:{port}'}}, sideEffects: None,
        admissionReviewVersions: [v1], rules: [{{apiGroups: [''], apiVersions: [v1],
        operations: [CREATE], resources: [services]}}]}}]}}"
    );
    apply(&kubectl, &format!("{}\n---\n{webhook}", node("real"))).await;
    kubectl.ok("create deployment web --image=web").await;
    kubectl.ok("create secret generic vault --from-literal=key=abc").await;
    let token = format!("{{token: {}}}", kubectl.default_token().await.trim());
    let kubeconfig: serde_json::Value =
        serde_json::from_str(&kubectl.ok("config view --flatten -o json").await).unwrap();
    // kube-apiserver stores its `--service-node-port-range` like this.
    let allocation = r#"{"apiVersion":"v1","kind":"RangeAllocation","range":"20000-22767"}"#;
    original.ctl(&format!("put /registry/ranges/servicenodeports {allocation}")).await;
    original.ctl(&format!("snapshot save {}", shell.path("snapshot").display())).await;
    original.stop().await;

    let (archive, ports) =
        (format!("--from={}/archive", original.folder().display()), free_ports());
    for (round, flags) in [&[&*archive][..], &[]].into_iter().enumerate() {
        let (mut fork, _) = start_dev(&shell.path("fork"), ports, flags).await;
        let copy = Kubectl::new(&shell.path("fork/kubeconfig"));
        copy.ok("rollout status deployment/web").await;
        assert_eq!(copy.ok("get secret vault -o jsonpath={.data.key}").await, "YWJj");
        copy.ok(&format!("create service clusterip s{round} --tcp=80")).await;
        apply(&copy, &node("later")).await;
        copy.ok(&format!(
            "run p{round} --image=web --overrides={{\"spec\":{{\"nodeName\":\"later\"}}}}"
        ))
        .await;
        assert_lines(
            &copy.run(&format!("logs p{round}")).await.1,
            &["a fork calls no other server"],
        );
        for user in [&token, &kubeconfig["users"][0]["user"].to_string()] {
            let (code, text) = copy.as_user(ports + 300, "old", user).run("get --raw /api").await;
            assert!(
                code != 0 && (text.contains("logged in") || text.contains("anonymous")),
                "{text}"
            );
        }
        fork.stop(Signal::TERM).await;
    }
    shell.fails("dev --from=snapshot --data-dir=fork", "holds a cluster").await;
    let _fork = start_dev(
        &shell.path("second"),
        ports,
        &[&format!("--from={}", shell.path("snapshot").display())],
    )
    .await;
    let copy = Kubectl::new(&shell.path("second/kubeconfig"));
    copy.ok("rollout status deployment/web").await;
    copy.ok("create service nodeport low --tcp=80 --node-port=20081").await;
    assert!(trap.set_nonblocking(true).and_then(|()| trap.accept()).is_err());
}
