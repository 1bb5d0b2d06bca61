//! Tests LimitRanges and ResourceQuotas through kubectl.

use crate::support::*;

const LIMITS: &str = "apiVersion: v1\nkind: LimitRange\nmetadata: {name: limits}\nspec: {limits: \
                      [{type: Container, default: {cpu: 500m, memory: 1Gi}, max: {cpu: '1'}}]}\n";

#[tokio::test]
#[ignore = "needs kubectl"]
async fn namespace_enforces_its_limit_range_and_resource_quota() {
    let (_folder, _dev, kubectl) = dev_cluster(&["--sim-nodes", "1"]).await;
    check_limit_range(&kubectl).await;
    check_resource_quota(&kubectl).await;
}

async fn assert_rejected(kubectl: &Kubectl, line: &str, message: &str) {
    let (code, text) = kubectl.run(line).await;
    assert_ne!(code, 0, "{text}");
    assert!(text.contains(message), "{text}");
}

async fn check_limit_range(kubectl: &Kubectl) {
    apply(kubectl, LIMITS).await;
    kubectl.ok("run plain --image=x").await;
    let limits = "get pod plain -o jsonpath={.spec.containers[0].resources.limits}";
    assert_eq!(kubectl.ok(limits).await, r#"{"cpu":"500m","memory":"1Gi"}"#);
    let container = r#"{"name":"big","image":"x","resources":{"limits":{"cpu":"2"}}}"#;
    let line =
        format!(r#"run big --image=x --overrides={{"spec":{{"containers":[{container}]}}}}"#);
    assert_rejected(kubectl, &line, "maximum cpu usage per Container is 1, but limit is 2").await;
}

async fn check_resource_quota(kubectl: &Kubectl) {
    let used = "get quota all -n team -o jsonpath={.status.used}";
    kubectl.ok("create namespace team").await;
    kubectl.ok("create deployment web -n team --image=x").await;
    kubectl.ok("create quota all -n team --hard=pods=2,count/deployments.apps=1").await;
    kubectl.until(used, r#"{"count/deployments.apps":"1","pods":"1"}"#).await;
    let message = "exceeded quota: all, requested: count/deployments.apps=1, used: \
                 count/deployments.apps=1, limited: count/deployments.apps=1";
    assert_rejected(kubectl, "create deployment more -n team --image=x", message).await;
    kubectl.ok("run one -n team --image=x").await;
    let message = "exceeded quota: all, requested: pods=1, used: pods=2, limited: pods=2";
    assert_rejected(kubectl, "run two -n team --image=x", message).await;
    kubectl.ok("delete pod one -n team").await;
    kubectl.until(used, r#""pods":"1""#).await;
    kubectl.ok("run two -n team --image=x").await;
}
