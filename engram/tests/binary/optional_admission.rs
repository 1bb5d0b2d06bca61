//! Tests the admission plugins that are off by default. Engram and kube-apiserver must both give
//! the responses in [`STEPS`].

use std::path::Path;

use serde_json::json;

use crate::support::*;

const PLUGINS: &str = "AlwaysPullImages,DenyServiceExternalIPs,EventRateLimit,\
    ExtendedResourceToleration,LimitPodHardAntiAffinityTopology,\
    OwnerReferencesPermissionEnforcement,PodNodeSelector,PodTolerationRestriction";

const CONFIGURATION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: EventRateLimit
  configuration:
    apiVersion: eventratelimit.admission.k8s.io/v1alpha1
    kind: Configuration
    limits: [{type: Namespace, qps: 1, burst: 1}, {type: SourceAndObject, qps: 1, burst: 1}]
- name: PodNodeSelector
  configuration:
    podNodeSelectorPluginConfig: {clusterDefaultNodeSelector: pool=all, own: 'pool=own,disk=ssd'}
- name: PodTolerationRestriction
  configuration:
    apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1
    kind: Configuration
    default: [{key: all, operator: Exists}]
    whitelist: [{key: all, operator: Exists}, {operator: Exists, effect: NoSchedule}]
";

/// The objects that exist before the plugins are enabled.
const OBJECTS: &str = r#"
apiVersion: v1
kind: List
items:
- apiVersion: v1
  kind: Namespace
  metadata:
    name: own
    annotations:
      scheduler.alpha.kubernetes.io/node-selector: ' pool = own '
      scheduler.alpha.kubernetes.io/defaultTolerations: '[{"Key": "own", "operator": "Exists"}]'
      scheduler.alpha.kubernetes.io/tolerationsWhitelist: '[{"key": "own", "operator": "Exists"}]'
- apiVersion: v1
  kind: Namespace
  metadata:
    name: free
    annotations:
      scheduler.alpha.kubernetes.io/node-selector: ''
      scheduler.alpha.kubernetes.io/defaultTolerations: ''
      scheduler.alpha.kubernetes.io/tolerationsWhitelist: ''
- apiVersion: v1
  kind: Namespace
  metadata: {name: odd, annotations: {scheduler.alpha.kubernetes.io/node-selector: 'a=b=c'}}
- {apiVersion: v1, kind: Pod, metadata: {name: old}, spec: {containers: [{name: c, image: 'a:1'}]}}
- apiVersion: v1
  kind: Service
  metadata: {name: old}
  spec: {ports: [{port: 80}], externalIPs: [192.0.2.1, 192.0.2.2]}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: kept}}
- {apiVersion: v1, kind: ConfigMap, metadata: {name: deletable}}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: Role
  metadata: {name: user}
  rules:
  - {apiGroups: [''], resources: [configmaps, pods], verbs: [get, create, patch]}
  - {apiGroups: [''], resources: [configmaps], resourceNames: [deletable], verbs: [delete]}
  - {apiGroups: [apps], resources: [deployments/finalizers], resourceNames: [own], verbs: [update]}
- apiVersion: rbac.authorization.k8s.io/v1
  kind: RoleBinding
  metadata: {name: user}
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: user}
  subjects: [{kind: User, name: user}]
"#;

/// Pairs of a kubectl command, which runs as a dry run, and the end of a line that it prints. `RUN`
/// creates a pod with the spec that follows, and `OWNER(KIND,NAME,BLOCKS)` is a metadata patch.
const STEPS: &str = r#"
RUN {"initContainers":[{"name":"i","image":"a:1"}]} -o jsonpath={..imagePullPolicy}
Always Always
RUN {"volumes":[{"name":"v","image":{"reference":"a:1"}}]} -o jsonpath={..pullPolicy}
Always
label pod old a=b -o jsonpath={.spec.containers[0].imagePullPolicy}
IfNotPresent
create service clusterip new --tcp=80
service/new created (server dry run)
expose pod old --name=new --port=80 --selector=a=b --external-ip=192.0.2.1
(Forbidden): services "new" is forbidden: Use of external IPs is denied by admission control
patch service old -p {"spec":{"externalIPs":["192.0.2.2"]}}
service/old patched
patch service old -p {"spec":{"externalIPs":["192.0.2.3"]}}
(Forbidden): services "old" is forbidden: Use of external IPs is denied by admission control
RUN {} -o jsonpath={.spec.nodeSelector}{.spec.tolerations}
{"pool":"all"}[{"key":"all","operator":"Exists"}]
RUN {"nodeSelector":{"disk":"ssd"}} -n own -o jsonpath={.spec.nodeSelector}{.spec.tolerations}
{"disk":"ssd","pool":"own"}[{"key":"own","operator":"Exists"}]
RUN {"tolerations":[{"operator":"Exists"}]} -n free -o jsonpath={.kind}{..nodeSelector}{..key}
Pod
RUN {"nodeSelector":{"pool":"own"}}
"p" is forbidden: pod node label selector conflicts with its namespace node label selector
RUN {"nodeSelector":{"disk":"hdd"}} -n own
"p" is forbidden: pod node label selector labels conflict with its namespace whitelist
RUN {} -n odd
Error from server: invalid selector: [a b c]
RUN {"tolerations":[{"key":"other","operator":"Exists"}]}
merged with namespace default tolerations) conflict with its cluster whitelist
RUN {"tolerations":[{"key":"all","operator":"Exists"}]} -n own
merged with namespace default tolerations) conflict with its namespace whitelist
RUN {"tolerations":[{"key":"all","operator":"Equal","value":"a"}]} -o jsonpath={.spec.tolerations}
[{"key":"all","operator":"Exists"}]
RUN {"resources":{"requests":{"cpu":"1"}}} -o jsonpath={.spec.tolerations[*].key}
all node.kubernetes.io/memory-pressure
RUN {"containers":[{"name":"c","image":"a","resources":{"limits":{"a.io/gpu":1}}}]} -n free KEYS
a.io/gpu
RUN {"affinity":{"podAntiAffinity":{"REQUIRED":[{"topologyKey":"zone"}]}}}
RequiredDuringScheduling has TopologyKey zone but only key kubernetes.io/hostname is allowed
RUN {"affinity":{"podAntiAffinity":{"REQUIRED":[{"topologyKey":"kubernetes.io/hostname"}]}}}
pod/p created (server dry run)
--as=user patch configmap kept -p {"data":{"a":"b"}}
configmap/kept patched
--as=user patch configmap kept -p OWNER(Deployment,own,false)
configmaps "kept" is forbidden: cannot set an ownerRef on a resource you can't delete: , <nil>
--as=user patch configmap deletable -p OWNER(Deployment,other,false)
configmap/deletable patched
--as=user patch configmap deletable -p OWNER(Deployment,own,true)
configmap/deletable patched
--as=user patch configmap deletable -p OWNER(Deployment,other,true)
Deletion if an ownerReference refers to a resource you can't set finalizers on: , <nil>
--as=user patch configmap deletable -p OWNER(Odd,own,true)
RESTMapping for APIVersion apps/v1 Kind Odd: no matches for kind "Odd" in version "apps/v1"
patch configmap deletable -p OWNER(Odd,own,true)
configmap/deletable patched
--as=user run p --image=a --overrides OWNER(Deployment,own,true)
pod/p created (server dry run)
"#;

fn expand(line: &str) -> String {
    let expand_word = |word: &str| {
        let Some(owner) = word.strip_prefix("OWNER(") else { return word.to_owned() };
        let parts: Vec<_> = owner.split([',', ')']).collect();
        let owner = json!({
            "apiVersion": "apps/v1",
            "kind": parts[0],
            "name": parts[1],
            "uid": "a",
            "blockOwnerDeletion": parts[2] == "true",
        });
        json!({"metadata": {"ownerReferences": [owner]}}).to_string()
    };
    let line = match line.strip_prefix("RUN ") {
        Some(rest) => {
            let (spec, flags) = rest.split_once(' ').unwrap_or((rest, ""));
            format!(r#"run p --image=a:1 --overrides={{"spec":{spec}}} {flags}"#)
        }
        None => Vec::from_iter(line.split(' ').map(expand_word)).join(" "),
    };
    line.replace("REQUIRED", "requiredDuringSchedulingIgnoredDuringExecution")
        .replace("KEYS", "-o jsonpath={.spec.tolerations[*].key}")
        + " --dry-run=server"
}

/// Starts an API server on the store at `port`, and waits until it is ready.
async fn start_server(
    program: &Path,
    folder: &Path,
    port: u16,
    plugins: &str,
) -> (rig::Process, Kubectl) {
    let line = format!(
        "--etcd-servers=http://127.0.0.1:{port} --bind-address=127.0.0.1 --secure-port={} \
         --advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir=certificates \
         --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer=https://a.example \
         --service-account-signing-key-file=sa.key --service-account-key-file=sa.pub \
         --token-auth-file=tokens --authorization-mode=RBAC --enable-admission-plugins={plugins} \
         --disable-admission-plugins=ServiceAccount,DefaultTolerationSeconds \
         --admission-control-config-file=admission.yaml",
        port + 100
    );
    let mut command = rig::with_this_thread(program);
    command.args(line.split(' ')).current_dir(folder);
    let server = rig::Process::start("api", command, &folder.join("log")).expect("it starts");
    let kubectl = Kubectl::new(&folder.join("none")).as_user(port + 100, "admin", "{token: a}");
    let is_ready = async || match kubectl.run("get --raw /readyz").await {
        (0, _) => Ok(()),
        _ => Err(anyhow::anyhow!(server.tail())),
    };
    retry("readiness", is_ready).await;
    (server, kubectl)
}

async fn check_responses(program: &Path, folder: &Path) {
    let port = free_ports();
    let (_store, _) = start_dev(&folder.join("store"), port, &["--no-kubernetes"]).await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let tokens = "a,admin,admin,system:masters\n";
    for (file, text) in [
        ("sa.key", key.serialize_pem().as_str()),
        ("sa.pub", &key.public_key_pem()),
        ("tokens", tokens),
        ("admission.yaml", CONFIGURATION),
    ] {
        std::fs::write(folder.join(file), text).expect("written");
    }
    let (server, kubectl) = start_server(program, folder, port, "NodeRestriction").await;
    apply(&kubectl, OBJECTS).await;
    drop(server);

    let (_server, kubectl) = start_server(program, folder, port, PLUGINS).await;
    let lines: Vec<&str> = STEPS.trim().lines().collect();
    for step in lines.chunks(2) {
        let has_ending = |text: &str| text.lines().any(|line| line.ends_with(step[1]));
        kubectl.until_matches(&expand(step[0]), step[1], has_ending).await;
    }

    let event = |number: u8| {
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": format!("e{number}"), "namespace": "own"},
            "source": {"component": "test"},
            "involvedObject": {"kind": "Pod", "namespace": "own", "name": "p"},
        })
    };
    let items = Vec::from_iter((0..20).map(event));
    let events = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let (_, text) = kubectl.apply(&events.to_string()).await;
    let rejection = "Too many requests: [limit reached on type Namespace for key own, \
                     limit reached on type SourceAndObject for key testPodownp]";
    assert!(text.contains("event/e0 created") && text.contains(rejection), "{text}");
    assert!(text.contains("Error from server (TooManyRequests)"), "{text}");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn optional_plugins_change_and_reject_objects() {
    let folder = tempfile::tempdir().expect("a folder");
    let program = folder.path().join("kube-apiserver");
    std::os::unix::fs::symlink(engram(), &program).expect("linked");
    check_responses(&program, folder.path()).await;
}

#[tokio::test]
#[ignore = "needs kubectl, kubernetes"]
async fn kube_apiserver_gives_the_same_responses() {
    let program = rig::peers_with(&["kube-apiserver"]).join("kube-apiserver");
    check_responses(&program, tempfile::tempdir().expect("a folder").path()).await;
}
