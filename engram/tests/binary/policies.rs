//! Admission policies, with the controller that checks their types.

use crate::support::*;

const POLICY: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: small}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules:
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}
  validations:
  - {expression: "object.spec.replicas < 3", messageExpression: "string(params.colour)"}
  - {expression: "object.spec.replicas != 'many'"}
  - {expression: "object.spec.strategy.rollingUpdate.maxSurge != object.metadata.labels.app"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: all}
spec: {policyName: small, validationActions: [Deny]}
"#;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_policy_is_enforced_counted_in_metrics_and_type_checked() {
    let (_folder, _dev, kubectl) = dev_cluster(&[]).await;
    apply(&kubectl, POLICY).await;
    let create = "create deployment web --image=demo --dry-run=server";
    kubectl.until(&format!("{create} --replicas=3"), "denied request: failed expression").await;
    kubectl.ok(create).await;
    let counter = "apiserver_validating_admission_policy_check_total{enforcement_action=\"deny\"";
    kubectl.until("get --raw /metrics", counter).await;

    let get = "get validatingadmissionpolicy small -o jsonpath=";
    kubectl.until(&format!("{get}{{.status}}"), "\"observedGeneration\":1").await;
    let places = kubectl.ok(&format!("{get}{{..fieldRef}}")).await;
    assert_eq!(places, "spec.validations[0].messageExpression spec.validations[1].expression");
    let warnings = kubectl.ok(&format!("{get}{{..warning}}")).await;
    let first = "apps/v1, Kind=Deployment: ERROR: <input>:1:14: undefined field 'colour'\n";
    assert!(warnings.starts_with(first) && warnings.contains("'(int, string)'"), "{warnings}");

    kubectl.apply(&POLICY.replace("colour", "data.colour").replace("'many'", "9")).await;
    let fixed = r#"{"observedGeneration":2,"typeChecking":{}}"#;
    kubectl.until(&format!("{get}{{.status}}"), fixed).await;
}

const RETIRED_VERSION: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: things.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: things, kind: Thing}
  versions:
  - {name: v1, served: false, storage: false, schema: {openAPIV3Schema: {type: object}}}
  - {name: v2, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: old}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}
  validations:
  - {expression: "false", messageExpression: "'compilation of ' + string(object.apiVersion)"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: old}
spec: {policyName: old, validationActions: [Deny]}
"#;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_policy_for_a_version_that_is_not_served_covers_the_other_versions() {
    let rig = Rig::start().await;
    let (_api, kubectl) = rig.serve("").await;
    apply(&kubectl, RETIRED_VERSION).await;
    let file = rig.path("thing.json");
    let thing = r#"{"apiVersion":"example.com/v2","kind":"Thing","metadata":{"name":"a"}}"#;
    std::fs::write(&file, thing).expect("written");
    let path = "/apis/example.com/v2/things?dryRun=All";
    let create = format!("create --raw {path} -f {}", file.display());
    kubectl.until(&create, "denied request: compilation of example.com/v1").await;
    // The type of the error does not depend on the wording of the policy's message.
    let metrics = kubectl.ok("get --raw /metrics").await;
    assert!(metrics.contains("error_type=\"invalid_error\",policy=\"old\""));
}
