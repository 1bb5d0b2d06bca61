//! Tests the configuration file, how settings last across starts, and their effects.

use std::fs;

use super::rig::{TestServer, start_cluster};
use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn lease_of_the_controllers_grows_after_it_was_lost_twice() {
    let [server] = start_cluster("--controllers-arg=leader-elect-lease-duration=6s").await;
    let (kubectl, lease) = (server.kubectl(), "-n kube-system lease kube-controller-manager");
    let other = r#"{"spec":{"holderIdentity":"other","leaseDurationSeconds":1}}"#;
    for _ in 0..2 {
        kubectl.ok(&format!("patch {lease} -p {other}")).await;
        kubectl.until(&format!("get {lease}"), "s1_").await;
    }
    let seconds =
        kubectl.ok(&format!("get {lease} -o jsonpath={{.spec.leaseDurationSeconds}}")).await;
    // On a loaded machine, the lease may have been lost more often.
    assert!(matches!(&*seconds, "12" | "24" | "48"), "{seconds}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn sole_server_rarely_writes_its_lease_and_shortens_it_when_a_second_joins() {
    let [first] = start_cluster("").await;
    let kubectl = first.kubectl();
    let count = |page: &str, verb| sum_series(page, &["apiserver_request_total{", "leases", verb]);
    let identity = "-n kube-system get leases -l apiserver.kubernetes.io/identity -o yaml";
    kubectl.until(identity, "renewTime").await;
    let announced = kubectl.ok(identity).await;
    let metrics = "get --raw /metrics";
    kubectl.until_matches(metrics, "30 checks", |page| count(page, "GET") >= 30.0).await;
    let page = kubectl.ok(metrics).await;
    let [checks, writes] = ["GET", "PUT"].map(|verb| count(&page, verb));
    assert!(writes * 4.0 < checks, "{writes} writes in {checks} checks");
    assert_eq!(kubectl.ok(identity).await, announced);

    // The base duration doubles on a loaded machine.
    let is_short = |seconds: &str| matches!(seconds, "6" | "12" | "24" | "48");
    let duration = "-n kube-system get lease kube-controller-manager \
                    -o jsonpath={.spec.leaseDurationSeconds}";
    assert!(!is_short(&kubectl.ok(duration).await));
    let mut second = TestServer::new("s2");
    second.start(&format!("{} {}", first.invite().await, second.flags())).await;
    kubectl.until_matches(duration, "a short lease", is_short).await;
}

#[tokio::test]
async fn joined_server_whose_api_server_cannot_start_keeps_the_quorum() {
    let ([first], mut second) = (start_cluster("").await, TestServer::new("s2"));
    let join = first.invite().await;
    second.spawn(&format!("{join} {} --apiserver-arg=token-auth-file=missing.csv", second.flags()));
    wait_until("the error", async || second.read("stderr").contains("engram: cannot start")).await;
    assert_eq!(second.count_members().await, (2, 0));
    first.ctl("put key value").await;
    second.stop().await;
}

#[tokio::test]
async fn configuration_file_is_read_at_each_start_and_flags_take_precedence() {
    let mut server = TestServer::new("flag");
    let path = server.home.path().join("c.yaml");
    let write = |quota: u32| {
        let text = format!(
            "\u{feff}name: file\r\nstore-only: true\r\nstore-arg:\r\n- quota-backend-bytes={quota}"
        );
        fs::write(&path, text).expect("written");
    };
    write(111_000_000);
    let banner = server.start(&format!("init --config c.yaml {}", server.flags())).await;
    assert!(banner.contains(r#"server "flag""#) && !banner.contains("Kubernetes"), "{banner}");
    assert!(server.ctl("endpoint status -w json").await.contains("111000000"));
    server.stop().await;
    let saved = server.read("cluster/server.json");
    server.fails("init --name other", "--name is flag, and cannot be changed to other").await;
    assert_eq!(server.read("cluster/server.json"), saved);
    write(222_000_000);
    server.start("run").await;
    assert!(server.ctl("endpoint status -w json").await.contains("222000000"));
    server.stop().await;
    server.start("init").await;
    let log = server.read("stderr");
    let notices: Vec<_> = log.lines().filter(|line| line.contains("no longer applies")).collect();
    assert_eq!(notices, ["engram: --config was given before, and no longer applies"]);
}

#[tokio::test]
async fn mistakes_in_the_configuration_file_are_named() {
    let server = TestServer::new("s1");
    for (text, message) in [
        ("Store_Only: true", "did you mean store-only?"),
        ("token: abc", "pass it on the command line"),
        ("store-arg: peer-cert-allowed-cn=x", "manages --peer-cert-allowed-cn"),
        ("node: maybe", "node must be true or false"),
        ("tls-san:", r#"the key "tls-san" has an empty value"#),
        ("name: 010", "quote its value"),
        ("api-port: 70000", "70000"),
        ("name: a\nname: b", "duplicate"),
        ("name: a\n---\nnode: true", "one YAML map"),
    ] {
        fs::write(server.home.path().join("c.yaml"), text).expect("written");
        server.fails(&format!("init --config c.yaml {}", server.flags()), message).await;
    }
}

#[tokio::test]
async fn mistake_in_the_file_of_a_running_server_is_reported_and_allows_a_backup() {
    let mut server = TestServer::new("s1");
    let path = server.home.path().join("c.yaml");
    fs::write(&path, "store-only: true").expect("written");
    server.start(&format!("init --config c.yaml {}", server.flags())).await;
    fs::write(&path, "tls-sann: [a]").expect("written");
    server.fails("status", "s1 would not start again").await;
    server.fails("status -o json", r#""upgrade_next": null"#).await;
    assert!(server.ok("backup saved").await.contains("lacks the configuration file"));
}

#[tokio::test]
async fn server_keeps_running_if_its_machine_cannot_be_a_node() {
    let mut server = TestServer::new("s1");
    let (path, init) =
        (server.home.path().join("c.yaml"), format!("init --config c.yaml {}", server.flags()));
    fs::write(&path, "").expect("written");
    server.start(&init).await;
    server.stop().await;
    // No node can have the server's loopback address, whatever is installed.
    fs::write(&path, "node: true").expect("written");
    assert_eq!(server.run(&init).await.0, 1);
    server.spawn("run");
    wait_until("the error", async || {
        assert!(!server.has_exited());
        server.read("stderr").contains("its node must start again")
    })
    .await;
    server.ctl("put key value").await;
    server.stop().await;
}
