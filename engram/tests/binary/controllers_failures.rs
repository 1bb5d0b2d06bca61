//! Tests how the controllers behave when they lose their lease or a response, and how they report
//! their health.

use std::path::Path;
use std::sync::{Arc, Mutex};

use controller_runtime::leader::{Election, lead};
use controllers::joining::ClusterApi;
use futures::StreamExt as _;
use http_body_util::{BodyExt as _, BodyStream, Either, Full, StreamBody};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{Notify, Semaphore};

use crate::controllers_isolation::workload;
use crate::support::*;

const LEASE: &str = "lease/kube-controller-manager -n kube-system";

static LOSE_RESPONSE: Notify = Notify::const_new();

/// A fault that the proxy injects, by replacing or changing the API server's response.
#[derive(Clone, Copy)]
pub(crate) enum ProxyFault {
    /// Returns this status code without forwarding the request.
    Fail(u16),
    /// Holds back the body of the response while the semaphore has no permit.
    Lag(&'static Semaphore),
    /// Returns 429 with `Retry-After`, without forwarding the request.
    Unavailable,
    /// Forwards the request, and returns 504 when [`LOSE_RESPONSE`] is notified.
    ResponseLost,
    /// Replaces the first text in the response with the second.
    Rewrite(&'static str, &'static str),
}

type FaultRule = Box<dyn FnMut(&Method, &str) -> Option<ProxyFault> + Send>;

/// A store, an API server, and a proxy without TLS in front of it.
pub(crate) struct Proxied {
    pub(crate) kubectl: Kubectl,
    rule: Arc<Mutex<FaultRule>>,
    url: String,
    port: u16,
    _processes: (Server, Rig),
}

impl Proxied {
    pub(crate) async fn start() -> Self {
        let rig = Rig::start().await;
        let (api, kubectl) = rig.serve("--disable-admission-plugins=ServiceAccount").await;
        let rule: FaultRule = Box::new(|_, _| None);
        let rule = Arc::new(Mutex::new(rule));
        let url = start_proxy(&rig.kubeconfig(), Arc::clone(&rule)).await;
        Self { kubectl, rule, url, port: rig.store.port, _processes: (api, rig) }
    }

    pub(crate) fn set_rule(
        &self,
        rule: impl FnMut(&Method, &str) -> Option<ProxyFault> + Send + 'static,
    ) {
        *self.rule.lock().expect("not poisoned") = Box::new(rule);
    }

    pub(crate) async fn start_controllers(&self, flags: &[&str]) -> Server {
        self.start_controllers_until(flags, "leading").await
    }

    /// Starts the controllers, and waits until they log the given text.
    async fn start_controllers_until(&self, flags: &[&str], logged: &str) -> Server {
        let (master, port) = (format!("--master={}", self.url), self.port + 200);
        let args = ["controllers", &master, &format!("--secure-port={port}")];
        let child = command(engram(), &[&args, flags].concat()).spawn().expect("it starts");
        Server::once_logged(child, port, logged).await
    }

    pub(crate) async fn create(&self, object: &Value) {
        apply(&self.kubectl, &object.to_string()).await;
    }

    async fn count_pods(&self, app: &str) -> usize {
        self.kubectl.ok(&format!("get pods -l app={app} -o name")).await.matches("pod/").count()
    }
}

async fn start_proxy(kubeconfig: &Path, rule: Arc<Mutex<FaultRule>>) -> String {
    let kubeconfig = std::fs::read_to_string(kubeconfig).expect("a kubeconfig");
    let client = controller_runtime::connect::connect(&kubeconfig, None).await.expect("a client");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let service = service_fn(move |request: Request<Incoming>| {
        let fault = rule.lock().expect("not poisoned")(request.method(), request.uri().path());
        let client = client.clone();
        async move {
            let empty = || Either::Left(Full::<Bytes>::default());
            if let Some(ProxyFault::Unavailable) = fault {
                return Ok(Response::builder()
                    .status(429)
                    .header("retry-after", 5)
                    .body(empty())?);
            }
            if let Some(ProxyFault::Fail(code)) = fault {
                return Ok(Response::builder().status(code).body(empty())?);
            }
            let (mut head, body) = request.into_parts();
            head.headers.remove("host");
            let body = body.collect().await?.to_bytes();
            let (mut head, body) =
                client.send(Request::from_parts(head, body.into())).await?.into_parts();
            if let Some(ProxyFault::ResponseLost) = fault {
                LOSE_RESPONSE.notified().await;
                return Ok(Response::builder().status(504).body(empty())?);
            }
            head.headers.remove("content-length");
            let rewrite = move |data: Bytes| match fault {
                Some(ProxyFault::Rewrite(from, to)) => {
                    String::from_utf8_lossy(&data).replace(from, to).into()
                }
                _ => data,
            };
            let body = body.map_frame(move |frame| frame.map_data(rewrite));
            let body = StreamBody::new(BodyStream::new(body).then(move |frame| async move {
                if let Some(ProxyFault::Lag(gate)) = fault {
                    drop(gate.acquire().await);
                }
                frame
            }));
            anyhow::Ok(Response::from_parts(head, Either::Right(body)))
        }
    });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let builder = hyper::server::conn::http1::Builder::new();
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service.clone()));
        }
    });
    url
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn controllers_that_lose_their_lease_exit_without_finishing_their_requests() {
    let cluster = Proxied::start().await;
    let mut controllers = cluster.start_controllers(&["--controllers=replicaset"]).await;
    let (sender, mut attempts) = tokio::sync::mpsc::unbounded_channel();
    cluster.set_rule(move |method, path| {
        let is_creation = method == Method::POST && path.ends_with("/pods");
        is_creation
            .then_some(ProxyFault::Unavailable)
            .inspect(|_| sender.send(()).expect("the test waits"))
    });
    cluster.create(&workload("ReplicaSet", "web")).await;
    attempts.recv().await;
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").expect("a host name");
    let line = "get lease/engram-controllers -n kube-system -o jsonpath={.spec.holderIdentity}";
    let holder = cluster.kubectl.ok(line).await;
    assert!(holder.starts_with(&format!("{}_", host.trim())), "{holder} names its machine");
    let taken = json!({"spec": {"holderIdentity": "other", "leaseDurationSeconds": 600}});
    cluster.kubectl.ok(&format!("patch lease/engram-controllers -n kube-system -p {taken}")).await;
    assert_eq!(controllers.wait_for_exit().await.code(), Some(1));
    let status = cluster.kubectl.ok("get replicaset web -o jsonpath={.status.conditions}").await;
    assert_eq!(status, "", "the failed creation is not reported after the loss");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn dev_stays_ready_without_the_controller_lease_and_resumes_on_regaining_it() {
    let (_folder, dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    let give_to = |holder| json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": 600}});
    kubectl.ok(&format!("patch {LEASE} -p {}", give_to("other"))).await;
    kubectl.until("get --raw /metrics", "engram_controllers_leading 0").await;
    kubectl.ok("create deployment web --image=demo").await;
    assert!(kubectl.ok("get --raw /readyz?verbose").await.contains("[+]controllers ok"));
    dev.put("greeting", "hello").await;
    assert_eq!(kubectl.ok("get replicasets -o name").await, "");
    kubectl.ok(&format!("patch {LEASE} -p {}", give_to(""))).await;
    kubectl.until("get deployment web", "1/1").await;
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_creation_whose_response_is_lost_is_not_repeated() {
    let cluster = Proxied::start().await;
    let _controllers = cluster.start_controllers(&["--controllers=job,scheduler"]).await;
    let creations = Arc::new(Mutex::new(0));
    let counter = Arc::clone(&creations);
    cluster.set_rule(move |method, path| {
        (method == Method::POST && path.ends_with("/pods")).then_some(())?;
        let mut count = counter.lock().expect("not poisoned");
        *count += 1;
        (*count == 1).then_some(ProxyFault::ResponseLost)
    });
    cluster.create(&workload("Job", "once")).await;
    // The scheduler shares the pod cache, so its status update shows that the pod has reached that
    // cache.
    cluster.kubectl.until("get pods -o jsonpath={.items[*].status}", "Unschedulable").await;
    LOSE_RESPONSE.notify_one();
    before_recheck(cluster.kubectl.until("get job once -o jsonpath={.status.active}", "1")).await;
    assert_eq!(*creations.lock().expect("not poisoned"), 1);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn an_unreadable_pod_is_logged_is_not_replaced_and_does_not_stop_other_replica_sets() {
    let cluster = Proxied::start().await;
    cluster.set_rule(|_, _| Some(ProxyFault::Rewrite(r#""image":"odd""#, r#""image":12345"#)));
    let flags = ["--controllers=replicaset"];
    let mut controllers = cluster.start_controllers(&flags).await;
    cluster.create(&workload("ReplicaSet", "odd")).await;
    cluster.kubectl.until("get replicaset odd -o jsonpath={.status.replicas}", "1").await;
    cluster.kubectl.ok("set image pods -l app=odd c=odd").await;
    // After a restart the cache has no earlier, readable version of the pod.
    controllers.stop(rustix::process::Signal::TERM).await;
    let _controllers = cluster.start_controllers_until(&flags, "default/odd-").await;
    cluster.create(&workload("ReplicaSet", "other")).await;
    cluster.kubectl.until("get replicaset other -o jsonpath={.status.replicas}", "1").await;
    assert_eq!(cluster.count_pods("odd").await, 1);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn controller_that_has_used_up_its_rate_delays_neither_the_lease_nor_other_controllers() {
    let cluster = Proxied::start().await;
    let flags = [
        "--controllers=replicaset,job",
        "--kube-api-qps=0.001",
        "--kube-api-burst=3",
        "--leader-elect-lease-duration=120s",
        "--leader-elect-retry-period=2s",
    ];
    let _controllers = cluster.start_controllers(&flags).await;
    let mut set = workload("ReplicaSet", "web");
    set["spec"]["replicas"] = json!(20);
    cluster.create(&set).await;
    cluster.kubectl.until("get pods -o name", "pod/web-").await;
    cluster.create(&workload("Job", "once")).await;
    cluster.kubectl.until("get pods -o name", "pod/once-").await;
    let line = "get lease/engram-controllers -n kube-system -o jsonpath={.spec.renewTime}";
    let renewed = cluster.kubectl.ok(line).await;
    wait_until("a renewal", async || cluster.kubectl.ok(line).await != renewed).await;
    assert!(cluster.count_pods("web").await <= 3);
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn replica_set_whose_pods_keep_failing_is_slowed_down() {
    let cluster = Proxied::start().await;
    cluster.set_rule(|_, _| Some(ProxyFault::Rewrite(r#""Pending""#, r#""Failed""#)));
    let _controllers = cluster
        .start_controllers(&["--controllers=replicaset", "--leader-elect-lease-duration=120s"])
        .await;
    let began = std::time::Instant::now();
    cluster.create(&workload("ReplicaSet", "web")).await;
    wait_until("replacements", async || cluster.count_pods("web").await >= 28).await;
    assert!(cluster.count_pods("web").await as u64 <= 23 + began.elapsed().as_secs());
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn probes_need_no_token_and_metrics_need_an_authorized_one() {
    let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports());
    let (_dev, _) = start_dev(folder.path(), port, &["--sim-nodes", "0"]).await;
    let kubectl = Kubectl::new(&folder.path().join("kubeconfig"));
    let kubeconfig = format!("--kubeconfig={}", folder.path().join("kubeconfig").display());
    let args =
        ["controllers", &kubeconfig, "--controllers=ttl", &format!("--secure-port={}", port + 200)];
    let child = command(engram(), &args).spawn().expect("it starts");
    let _controllers = Server::once_logged(child, port, "leading").await;
    let anonymous = kubectl.as_user(port + 200, "nobody", "{username: nobody, password: x}");
    anonymous.until("get --raw /healthz?verbose", "[+]ttl-controller ok\n[+]watches ok").await;
    assert_eq!(anonymous.ok("get --raw /livez").await, "ok");
    assert!(anonymous.run("get --raw /metrics").await.1.contains("Forbidden"));
    let forged = kubectl.as_user(port + 200, "forged", "{token: wrong}");
    assert!(forged.run("get --raw /metrics").await.1.contains("logged in"));
    let token = kubectl.default_token().await;
    let reader = kubectl.as_user(port + 200, "reader", &format!("{{token: {}}}", token.trim()));
    assert!(reader.run("get --raw /metrics").await.1.contains("Forbidden"));
    let binding = "--clusterrole=system:monitoring --serviceaccount=default:default";
    kubectl.ok(&format!("create clusterrolebinding monitor {binding}")).await;
    reader
        .until("get --raw /metrics", "engram_controllers_up{controller=\"ttl-controller\"} 1")
        .await;
}

#[tokio::test]
async fn suspended_leader_holds_its_writes_and_resumes_unless_another_process_had_the_lease() {
    let (folder, dev, _) = dev_cluster(&["--sim-nodes", "0"]).await;
    let api = ClusterApi::open(&folder.path().join("kubeconfig"), None).await.expect("a client");
    let mut election = Election::new("test", "me", Duration::from_secs(3));
    election.suspension_max = TIMEOUT * 10;
    let (sender, term) = tokio::sync::oneshot::channel();
    let leading = tokio::spawn(lead(api.0.clone(), election, Default::default(), |term| {
        drop(sender.send(term));
        std::future::pending()
    }));
    let reply = |_| async { std::io::Result::Ok(hyper::Response::new(String::new())) };
    let mock = controller_runtime::Client::new(tower::service_fn(reply), "default");
    let fenced = ClusterApi(term.await.expect("a term").fence(&mock));
    let write = async |limit| tokio::time::timeout(limit, fenced.annotate("a", "b", "c")).await;

    dev.signal(Signal::STOP);
    wait_until("writes are held", async || write(Duration::from_secs(1)).await.is_err()).await;
    fenced.get("/version").await.expect("reads go on");
    dev.signal(Signal::CONT);
    write(TIMEOUT).await.expect("the term resumes").expect("the write is sent");

    // An empty holder shows that another process has held and released the Lease.
    let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/test";
    let patch = hyper::Request::patch(path).header("content-type", "application/merge-patch+json");
    let patch = patch.body(br#"{"spec": {"holderIdentity": ""}}"#.to_vec()).expect("a request");
    api.0.request_text(patch).await.expect("patched");
    in_time("the term ends", leading).await.expect("no panic");
    assert!(write(TIMEOUT).await.expect("not held").is_err());
}
