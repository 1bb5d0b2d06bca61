//! Tests the controllers in a cluster with RBAC: each uses its own service account, which has only
//! the permissions that it needs.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::support::*;

const POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived, \
                      ResponseStarted], rules: [{level: Metadata}]}";

const WORKLOAD: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: team}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: demo, ports: [{containerPort: 80}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: team}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: team}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: team}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once, namespace: team}
spec:
  template:
    spec: {restartPolicy: Never, containers: [{name: c, image: demo, command: ['true']}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: often, namespace: team}
spec:
  schedule: '* * * * *'
  jobTemplate:
    spec:
      template:
        spec: {restartPolicy: Never, containers: [{name: c, image: demo, command: ['true']}]}
"#;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn controllers_work_with_least_privilege_service_accounts() {
    let rig = Rig::start().await;
    rig.write("policy", POLICY);
    let flags = "--authorization-mode=Node,RBAC --audit-policy-file=policy --audit-log-path=audit";
    let (_api, kubectl) = rig.serve(flags).await;
    let flags = "--use-service-account-credentials --kubeconfig=pki/controllers.kubeconfig \
                 --root-ca-file=pki/ca.crt --service-account-private-key-file=pki/sa.key \
                 --cluster-signing-cert-file=pki/ca.crt --cluster-signing-key-file=pki/ca.key";
    let _controllers = rig.controllers(flags, "leading").await;
    exercise_controllers(&kubectl).await;
    let events = std::fs::read_to_string(rig.path("audit")).expect("a log");
    let events: Vec<Value> =
        events.lines().map(|line| serde_json::from_str(line).expect("an event")).collect();
    assert_eq!(denied_requests(&events), BTreeSet::new());
    let by = |user: &str, verb: &str, resource: &str| {
        events.iter().any(|event| {
            let what = (&event["verb"], &event["objectRef"]["resource"]);
            event["user"]["username"] == user && what == (&verb.into(), &resource.into())
        })
    };
    let account = |name: &str| format!("system:serviceaccount:kube-system:{name}");
    assert!(by(&account("replicaset-controller"), "create", "pods"));
    assert!(by(&account("engram-scheduler"), "create", "pods"));
    assert!(by("system:kube-controller-manager", "update", "leases"));
    let masters = |event: &&Value| event["user"]["groups"].to_string().contains("system:masters");
    let masters: BTreeSet<_> =
        events.iter().filter(masters).map(|event| event["user"]["username"].to_string()).collect();
    assert!(masters.iter().all(|name| name == "\"engram-admin\""), "{masters:?}");
}

/// Gives nearly every controller work to do, and waits until that work is done.
async fn exercise_controllers(kubectl: &Kubectl) {
    kubectl.ok("create namespace team").await;
    kubectl.ok("create quota all -n team --hard=pods=9,count/jobs.batch=9").await;
    kubectl.until("get serviceaccounts -n team", "default").await;
    apply(kubectl, WORKLOAD).await;
    kubectl.ok("rollout status deployment/web -n team").await;
    kubectl.ok("wait job/once -n team --for=condition=complete").await;
    kubectl.until("get pdb web -n team -o jsonpath={.status.disruptionsAllowed}", "1").await;
    kubectl.until("get endpoints web -n team", ":80").await;
    kubectl.until("get endpointslices -n team", "80").await;
    kubectl.until("get quota all -n team -o jsonpath={.status.used}", "pods").await;
    kubectl.until("get clusterrole view -o jsonpath={.rules}", "pods").await;
    kubectl.ok("delete configmap kube-root-ca.crt -n team").await;
    kubectl.until("get configmaps -n team", "kube-root-ca.crt").await;
    kubectl.ok("taint node node-1 gone=yes:NoExecute").await;
    kubectl.until("get pods -n team --field-selector=spec.nodeName=node-1", "No resources").await;
    kubectl.ok("delete pvc data -n team").await;
    kubectl.ok("delete deployment web -n team --cascade=foreground").await;
    kubectl.ok("delete namespace team").await;
}

/// Returns the verb, user and resource of every request that the authorizer rejected.
fn denied_requests(events: &[Value]) -> BTreeSet<String> {
    let what = |event: &Value| {
        let object = &event["objectRef"];
        format!("{} {} {}", event["user"]["username"], object["resource"], object["subresource"])
    };

    events
        .iter()
        .filter(|event| event["annotations"]["authorization.k8s.io/decision"] == "forbid")
        .map(|event| format!("{} {}", event["verb"], what(event)))
        .collect()
}
