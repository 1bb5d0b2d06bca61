//! Tests the binary's Kubernetes API over HTTPS, with kubectl and with invalid requests.

use std::time::Duration;

use rustix::process::Signal;

use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn kubectl_explains_applies_describes_and_watches() {
    let (folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let file = folder.path().join("config.yaml");
    let object = |value: &str| {
        format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: one\ndata:\n  key: {value}\n")
    };
    std::fs::write(&file, object("first")).expect("written");
    let apply = format!("apply -f {}", file.display());
    assert!(kubectl.ok(&apply).await.contains("created"));
    assert!(kubectl.ok(&apply).await.contains("unchanged"));
    std::fs::write(&file, object("second")).expect("written");
    assert!(kubectl.ok(&apply).await.contains("configured"));
    assert!(kubectl.ok("get configmap one -o yaml").await.contains("key: second"));
    assert!(kubectl.ok("get configmap one").await.contains("DATA"));
    assert!(kubectl.ok("explain deployment.spec").await.contains("replicas"));
    assert!(kubectl.ok("explain pod.spec.restartPolicy").await.contains("starts again"));
    assert!(kubectl.ok("api-resources").await.contains("deployments"));
    assert!(kubectl.ok("describe node node-1").await.contains("Allocatable:"));
    assert!(kubectl.ok("auth whoami").await.contains("engram-admin"));
    assert!(kubectl.ok("get --raw /readyz?verbose").await.contains("readyz check passed"));
    let (_, text) = kubectl.run("get configmaps -w --request-timeout=2s").await;
    assert!(text.contains("one"), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn invalid_kubectl_requests_fail_with_the_kubernetes_error_messages() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    let table = [
        ("get deployment nope", "(NotFound): deployments.apps \"nope\" not found"),
        ("get nonsense", "the server doesn't have a resource type \"nonsense\""),
        ("create namespace Bad_Name", "is invalid: metadata.name: Invalid value: \"Bad_Name\""),
        ("create namespace default", "(AlreadyExists): namespaces \"default\" already exists"),
        ("get pods -l a===b", "unable to parse requirement"),
        ("get pods --field-selector a=b", "field label not supported: a"),
        ("delete pod nope", "(NotFound): pods \"nope\" not found"),
        ("run x --image=demo -n nope", "namespaces \"nope\" not found"),
        ("get --raw /nope", "the server could not find the requested resource"),
    ];
    for (line, wanted) in table {
        let (code, text) = kubectl.run(line).await;
        assert_ne!(code, 0, "kubectl {line}:\n{text}");
        assert!(text.contains(wanted), "kubectl {line}:\n{text}");
    }
}

/// Runs two API servers against one store that runs in a separate process.
#[tokio::test]
#[ignore = "needs kubectl"]
async fn two_api_servers_on_one_store_behave_as_one() {
    let rig = Rig::start().await;
    let (_first, one) = rig.serve("").await;
    let port = rig.port + 100;
    let line = rig.apiserver_line(&format!("--cert-dir=second --secure-port={port}"));
    let _second = rig.start_until(&line, port, "ready to serve").await;
    let other = Kubectl::new(&rig.path("second/admin.kubeconfig"));
    for at in 0..10 {
        one.ok(&format!("create configmap c{at} --from-literal=a=b")).await;
        other.ok(&format!("get configmap c{at}")).await;
        assert!(other.ok("get configmaps").await.contains(&format!("c{at}")));
        other.ok(&format!("delete configmap c{at}")).await;
        let (code, _) = one.run(&format!("get configmap c{at}")).await;
        assert_eq!(code, 1, "c{at} was deleted on the other server");
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn anonymous_user_can_read_only_health_and_version() {
    let (_folder, dev, kubectl) = dev_cluster(&[]).await;
    let port = dev.port + 300;
    // kubectl prompts for a user name if it has no credential, so give it a password, which the
    // server ignores.
    let anonymous = kubectl.as_user(port, "nobody", "{username: nobody, password: x}");
    let get_raw = async |path: &str| anonymous.run(&format!("get --raw {path}")).await;
    assert_eq!(get_raw("/healthz").await, (0, "ok".to_owned()));
    assert_eq!(get_raw("/version").await.0, 0);
    for path in ["/api", "/api/v1/pods", "/metrics", "/openapi/v3", "/nope"] {
        let (code, text) = get_raw(path).await;
        assert_eq!(code, 1, "{path}: {text}");
        assert!(text.contains("User \"system:anonymous\" cannot"), "{text}");
    }
    let wrong = kubectl.as_user(port, "wrong", "{token: wrong}");
    let (code, text) = wrong.run("get --raw /healthz").await;
    assert_eq!(code, 1, "a wrong token is rejected on every path: {text}");
}

#[tokio::test]
async fn store_keeps_serving_when_the_kubernetes_port_is_in_use() {
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let taken = std::net::TcpListener::bind(("127.0.0.1", port + 300)).expect("free");
    let (dev, text) = start_dev_allowing_failures(folder.path(), port, &[]).await;
    assert!(text.contains("Kubernetes  not served: cannot listen on 127.0.0.1"), "{text}");
    dev.put("greeting", "hello").await;
    drop(taken);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn three_member_dev_cluster_serves_kubernetes_and_stops_cleanly() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut dev, text) = start_dev(folder.path(), free_ports(), &["--nodes", "3"]).await;
    assert!(text.lines().count() <= 22, "{text}");
    let kubectl = Kubectl::new(&folder.path().join("kubeconfig"));
    kubectl.ok("create deployment web --image=demo --replicas=2").await;
    kubectl.ok("rollout status deployment/web").await;
    let (status, _) = dev.stop(Signal::TERM).await;
    assert!(status.success(), "{status}");
}

#[tokio::test]
async fn missing_or_invalid_flags_are_reported() {
    let table: [(&[&str], &str); 4] = [
        (&["apiserver"], "--etcd-servers must be specified"),
        (&["apiserver", "--etcd-server=x"], "did you mean --etcd-servers?"),
        (&["apiserver", "--etcd-servers=a", "--tls-sni-cert-key=x"], "expected comma separated"),
        (&["controllers"], "--kubeconfig or --master must be specified"),
    ];
    for (args, wanted) in table {
        let (code, _, error) = run(args).await;
        assert_eq!(code, 1, "{args:?}");
        assert!(error.contains(wanted), "{args:?}: {error}");
    }
}

mod alone {
    use super::*;

    const END_WITHIN: Duration = Duration::from_millis(1500);

    #[tokio::test]
    #[ignore = "needs kubectl"]
    async fn deployment_is_created_scaled_recovers_deleted_pods_and_is_deleted() {
        let folder = tempfile::tempdir().expect("a folder");
        let (mut dev, text) = start_dev(folder.path(), free_ports(), &[]).await;
        assert!(text.contains("3 simulated nodes"), "{text}");
        assert!(text.contains("export KUBECONFIG="), "{text}");
        let kubectl = Kubectl::new(&folder.path().join("kubeconfig"));
        kubectl.ok("create deployment web --image=demo --replicas=3").await;
        kubectl.ok("rollout status deployment/web").await;
        kubectl.ok("scale deployment/web --replicas=2").await;
        kubectl.until("get deployment web", "2/2").await;
        kubectl.ok("delete pod -l app=web").await;
        kubectl.ok("rollout status deployment/web").await;
        kubectl.ok("delete deployment web --cascade=foreground").await;
        kubectl.until("get pods", "No resources found").await;
        let (status, took) = dev.stop(Signal::INT).await;
        assert!(status.success(), "{status}");
        assert!(took < END_WITHIN, "{took:?}");
    }
}
