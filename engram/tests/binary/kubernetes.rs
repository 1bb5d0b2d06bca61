//! Tests the binary's Kubernetes API over HTTPS, with kubectl and with invalid requests.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tokio::process::Command;

use crate::support::{Process, TIMEOUT, command, engram, free_ports};

const END_WITHIN: Duration = Duration::from_millis(1500);

/// A wrapper that runs kubectl with a specific kubeconfig.
pub(crate) struct Kubectl {
    program: PathBuf,
    kubeconfig: PathBuf,
}

impl Kubectl {
    /// Locates the pinned kubectl, and panics if it is missing. Mark tests that call this `#[ignore
    /// = "needs kubectl"]`.
    pub(crate) fn find(kubeconfig: &Path) -> Self {
        Kubectl { program: rig::kubectl(), kubeconfig: kubeconfig.to_owned() }
    }

    /// Returns a kubectl for the same server as a different user. `user` is the user section of a
    /// kubeconfig.
    pub(crate) fn as_user(&self, port: u16, name: &str, user: &str) -> Self {
        let kubeconfig = self.kubeconfig.with_file_name(name);
        let text = format!(
            "{{clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{port}', \
             insecure-skip-tls-verify: true}}}}], users: [{{name: u, user: {user}}}], \
             contexts: [{{name: x, context: {{cluster: c, user: u}}}}], current-context: x}}"
        );
        std::fs::write(&kubeconfig, text).expect("written");
        Kubectl { kubeconfig, program: self.program.clone() }
    }

    /// Applies a manifest.
    pub(crate) async fn apply(&self, manifest: &str) -> (i32, String) {
        let file = self.kubeconfig.with_file_name("manifest.yaml");
        std::fs::write(&file, format!("---\n{manifest}")).expect("written");
        self.run(&format!("apply -f {}", file.display())).await
    }

    /// Runs a kubectl command line, and returns its exit code and combined output.
    pub(crate) async fn run(&self, line: &str) -> (i32, String) {
        self.run_args(&line.split_whitespace().collect::<Vec<_>>()).await
    }

    async fn run_args(&self, args: &[&str]) -> (i32, String) {
        let home = self.kubeconfig.parent().expect("in a folder");
        let output = Command::new(&self.program)
            .args(args)
            .env_clear()
            .env("KUBECONFIG", &self.kubeconfig)
            .env("HOME", home)
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(TIMEOUT, output).await;
        let output = output.unwrap_or_else(|_| panic!("kubectl {args:?} hangs")).expect("it runs");
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.push_str(&String::from_utf8_lossy(&output.stderr));
        (output.status.code().unwrap_or(-1), text)
    }

    /// Runs a kubectl command line, asserts that it succeeds, and returns its output.
    pub(crate) async fn ok(&self, line: &str) -> String {
        let (code, text) = self.run(line).await;
        assert_eq!(code, 0, "kubectl {line}:\n{text}");
        text
    }

    /// Repeats a kubectl command line until its output contains `wanted`.
    pub(crate) async fn until(&self, line: &str, wanted: &str) {
        self.until_matches(line, wanted, |text| text.contains(wanted)).await;
    }

    /// Repeats a kubectl command line until its output satisfies a predicate.
    pub(crate) async fn until_matches(
        &self,
        line: &str,
        wanted: &str,
        predicate: impl Fn(&str) -> bool,
    ) {
        let deadline = Instant::now() + TIMEOUT;
        let mut pulse = tokio::time::interval(Duration::from_millis(100));
        loop {
            let (_, text) = self.run(line).await;
            if predicate(&text) {
                return;
            }
            assert!(Instant::now() < deadline, "kubectl {line} has no {wanted:?}:\n{text}");
            pulse.tick().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn deployment_is_created_scaled_recovers_deleted_pods_and_is_deleted() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut dev, text) = Process::dev(folder.path(), free_ports(), &[]).await;
    assert!(text.contains("3 simulated nodes"), "{text}");
    assert!(text.contains("export KUBECONFIG="), "{text}");
    let kubectl = Kubectl::find(&folder.path().join("kubeconfig"));
    kubectl.ok("create deployment web --image=demo --replicas=3").await;
    kubectl.ok("rollout status deployment/web --timeout=20s").await;
    kubectl.ok("scale deployment/web --replicas=2").await;
    kubectl.until("get deployment web", "2/2").await;
    kubectl.ok("delete pod -l app=web").await;
    kubectl.ok("rollout status deployment/web --timeout=20s").await;
    kubectl.ok("delete deployment web --cascade=foreground --timeout=20s").await;
    kubectl.until("get pods", "No resources found").await;
    let (status, took) = dev.stop(Signal::INT).await;
    assert!(status.success(), "{status}");
    assert!(took < END_WITHIN, "{took:?}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn kubectl_explains_applies_describes_and_watches() {
    let folder = tempfile::tempdir().expect("a folder");
    let (_dev, _) = Process::dev(folder.path(), free_ports(), &["--sim-nodes", "1"]).await;
    let kubectl = Kubectl::find(&folder.path().join("kubeconfig"));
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
    let folder = tempfile::tempdir().expect("a folder");
    let (_dev, _) = Process::dev(folder.path(), free_ports(), &[]).await;
    let kubectl = Kubectl::find(&folder.path().join("kubeconfig"));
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
    let folder = tempfile::tempdir().expect("a folder");
    let port = free_ports();
    let (_dev, _) = Process::dev(&folder.path().join("store"), port, &["--no-kubernetes"]).await;
    let first = ApiServer::start(folder.path(), "first", port, port + 100).await;
    let second = ApiServer::start(folder.path(), "second", port, port + 200).await;
    let (one, other) = (Kubectl::find(&first.kubeconfig), Kubectl::find(&second.kubeconfig));
    for at in 0..10 {
        one.ok(&format!("create configmap c{at} --from-literal=a=b")).await;
        other.ok(&format!("get configmap c{at}")).await;
        assert!(other.ok("get configmaps").await.contains(&format!("c{at}")));
        other.ok(&format!("delete configmap c{at}")).await;
        let (code, _) = one.run(&format!("get configmap c{at}")).await;
        assert_eq!(code, 1, "c{at} was deleted on the other server");
    }
}

/// A running `engram apiserver` process.
pub(crate) struct ApiServer {
    pub(crate) process: Process,
    pub(crate) kubeconfig: PathBuf,
}

impl ApiServer {
    pub(crate) async fn start(folder: &Path, name: &str, store: u16, port: u16) -> Self {
        Self::start_with(folder, name, store, port, &[]).await
    }

    pub(crate) async fn start_with(
        folder: &Path,
        name: &str,
        store: u16,
        port: u16,
        more: &[String],
    ) -> Self {
        let cert_dir = folder.join(name);
        let flags = [
            "apiserver".to_owned(),
            format!("--etcd-servers=http://127.0.0.1:{store}"),
            "--bind-address=127.0.0.1".to_owned(),
            format!("--secure-port={port}"),
            format!("--cert-dir={}", cert_dir.display()),
        ];
        let args: Vec<&str> = flags.iter().chain(more).map(String::as_str).collect();
        let child = command(engram(), &args).spawn().expect("it starts");
        let process = Process::once_logged(child, port, "ready to serve").await;
        ApiServer { process, kubeconfig: cert_dir.join("admin.kubeconfig") }
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn anonymous_user_can_read_only_health_and_version() {
    let folder = tempfile::tempdir().expect("a folder");
    let (dev, _) = Process::dev(folder.path(), free_ports(), &[]).await;
    let kubectl = Kubectl::find(&folder.path().join("kubeconfig"));
    let port = dev.port + 300;
    // kubectl prompts for a user name if it has no credential, so give it a password, which the
    // server ignores.
    let anonymous = kubectl.as_user(port, "nobody", "{username: nobody, password: x}");
    let get_raw = async |path: &str| anonymous.run_args(&["get", "--raw", path]).await;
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
    let (dev, text) = Process::dev_allowing_failures(folder.path(), port, &[]).await;
    assert!(text.contains("Kubernetes  not served: cannot listen on 127.0.0.1"), "{text}");
    dev.put("greeting", "hello").await;
    drop(taken);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn three_member_dev_cluster_serves_kubernetes_and_stops_cleanly() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut dev, text) = Process::dev(folder.path(), free_ports(), &["--nodes", "3"]).await;
    assert!(text.lines().count() <= 22, "{text}");
    let kubectl = Kubectl::find(&folder.path().join("kubeconfig"));
    kubectl.ok("create deployment web --image=demo --replicas=2").await;
    kubectl.ok("rollout status deployment/web --timeout=20s").await;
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
        let (code, _, error) = crate::support::run(args).await;
        assert_eq!(code, 1, "{args:?}");
        assert!(error.contains(wanted), "{args:?}: {error}");
    }
}
