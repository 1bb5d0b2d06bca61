//! The scheduler under its own account and with a configuration file: extenders, preemption,
//! volumes and devices.

use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::support::*;

const CONFIG: &str = "
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
extenders:
- {urlPrefix: URL, filterVerb: broken, ignorable: true}
- {urlPrefix: URL, filterVerb: filter, prioritizeVerb: score, preemptVerb: preempt, weight: 100,
   nodeCacheCapable: true, managedResources: [{name: a.test/licence, ignoredByScheduler: true}]}
- {urlPrefix: URL, bindVerb: bind,
   managedResources: [{name: a.test/bind, ignoredByScheduler: true}]}
";

const OBJECTS: &str = "
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 9}
---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: late},
 provisioner: disk.test, volumeBindingMode: WaitForFirstConsumer}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec:
 {storageClassName: late, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu}, spec: {}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: s}, spec: {driver: gpu.test,
 nodeName: node-2, pool: {name: p, generation: 1, resourceSliceCount: 1}, devices: [{name: a}]}}
---
{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: gpu},
 spec: {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}}}
";

const TAINT: &str = "{apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, metadata: {name: hot},
 spec: {deviceSelector: {}, taint: {key: hot, effect: NoExecute}}}";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn the_scheduler_calls_extenders_preempts_and_reserves_under_its_own_account() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("--authorization-mode=Node,RBAC").await;
    let (url, bindings) = extender().await;
    let config = CONFIG.replace("URL", &format!("{url:?}"));
    rig.write("config", &config);
    let flags = "--use-service-account-credentials --kubeconfig=pki/controllers.kubeconfig \
                 --scheduler-config=config";
    let _controllers = rig.controllers(flags, "leading").await;
    kubectl.until("get serviceaccounts -o name", "default").await;
    apply(&kubectl, OBJECTS).await;
    // Once all three nodes are rejected for lack of CPU, the scheduler is known to see them as
    // ready.
    pod(&kubectl, "huge", "cpu: 99", "").await;
    kubectl.until("get pod huge -o jsonpath={.status}", "3 Insufficient cpu").await;

    let large = "cpu: 20, a.test/licence: 1";
    for (name, node) in [("first", "node-3"), ("second", "node-2")] {
        pod(&kubectl, name, large, "").await;
        kubectl.until(&format!("get pod {name} -o jsonpath={{.spec.nodeName}}"), node).await;
    }
    pod(&kubectl, "third", large, "").await;
    kubectl.until("describe pod third", "1 no licence, 2 Insufficient cpu.").await;
    pod(&kubectl, "urgent", large, "priorityClassName: high").await;
    kubectl.until("get pod urgent -o jsonpath={.spec.nodeName}", "node-3").await;
    kubectl.until("get events --field-selector reason=Preempted", "pod/first").await;
    pod(&kubectl, "delegated", "a.test/bind: 1", "").await;
    kubectl.until("get pod delegated -o jsonpath={.status}", "the binder is closed").await;
    assert_eq!(bindings.lock().expect("not poisoned")[0]["PodName"], "delegated");

    pod(&kubectl, "db", "", "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]").await;
    kubectl.until("get pvc data -o jsonpath={.metadata.annotations}", "selected-node").await;
    pod(&kubectl, "model", "", "resourceClaims: [{name: g, resourceClaimTemplateName: gpu}]").await;
    kubectl.until("get pod model -o jsonpath={.spec.nodeName}", "node-2").await;
    apply(&kubectl, TAINT).await;
    kubectl.until("get resourceclaims", "No resources found").await;
    kubectl.until("get devicetaintrule hot -o jsonpath={.status}", "1 pod evicted").await;
    assert_eq!(kubectl.ok("get pod db -o jsonpath={.spec.nodeName}").await, "", "no volume yet");
}

#[tokio::test]
async fn an_invalid_scheduler_configuration_fails_at_startup() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, CONFIG).expect("written");
    let flag = format!("--scheduler-config={}", file.path().display());
    let (code, _, error) = run(&["controllers", &flag]).await;
    assert!(code == 1 && error.contains("extenders[0].urlPrefix"), "{error}");
}

pub(crate) async fn pod(kubectl: &Kubectl, name: &str, limits: &str, spec: &str) {
    let container = format!("{{name: c, image: demo, resources: {{limits: {{{limits}}}}}}}");
    let head = format!("apiVersion: v1, kind: Pod, metadata: {{name: {name}}}");
    apply(kubectl, &format!("{{{head}, spec: {{containers: [{container}], {spec}}}}}")).await;
}

/// Starts an extender that rejects `node-1`, prefers `node-3` and allows preemption only there.
/// Returns its URL and the bind requests that it receives.
async fn extender() -> (String, Arc<Mutex<Vec<Value>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}/x", listener.local_addr().expect("an address"));
    let bindings = Arc::<Mutex<Vec<Value>>>::default();
    let log = bindings.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle_extender_request(BufReader::new(stream), log.clone()));
        }
    });
    (url, bindings)
}

async fn handle_extender_request(
    mut stream: BufReader<TcpStream>,
    bindings: Arc<Mutex<Vec<Value>>>,
) -> Option<()> {
    let mut head = String::new();
    while stream.read_line(&mut head).await.ok()? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "))?;
    let mut body = vec![0; length.parse().ok()?];
    stream.read_exact(&mut body).await.ok()?;
    let mut request: Value = serde_json::from_slice(&body).ok()?;
    let reply = match head.split(' ').nth(1)? {
        "/x/filter" => {
            request["NodeNames"].as_array_mut()?.retain(|name| name != "node-1");
            let rejected = json!({ "node-1": "no licence" });
            json!({ "nodenames": request["NodeNames"], "failedAndUnresolvableNodes": rejected })
        }
        "/x/score" => json!([{ "Host": "node-3", "Score": 10 }]),
        "/x/preempt" => {
            request["NodeNameToMetaVictims"].as_object_mut()?.retain(|name, _| name == "node-3");
            request
        }
        "/x/bind" => {
            bindings.lock().ok()?.push(request);
            json!({ "Error": "the binder is closed" })
        }
        _ => return None,
    };
    let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{reply}");
    stream.write_all(response.as_bytes()).await.ok()
}
