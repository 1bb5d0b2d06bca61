//! Tests that a kind does not build a warning for every item of a long list.

use api_base::validation::at::At;

use super::*;

/// Returns an object with many copies of `item` at `path`, in which `0` stands for a list.
fn with_long_list(path: &str, item: Value) -> Value {
    path.rsplit('.').fold(vec![item; 5 * WARNINGS_MAX].into(), |inner: Value, step| match step {
        "0" => json!([inner]),
        field => json!({field: inner}),
    })
}

#[tokio::test]
async fn warnings_about_a_long_list_end_at_the_limit() {
    let api = Api::new().await;
    let address = || json!({"ip": "::A"});
    let terms = "spec.affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution";
    let exceptions = "spec.ingress.0.from.0.ipBlock.except";
    let table = [
        ("pods", "spec.imagePullSecrets", json!({})),
        ("pods", "spec.hostAliases", address()),
        ("pods", "spec.volumes", json!({"gitRepo": {"repository": "r"}})),
        ("pods", "spec.containers", json!({})),
        ("pods", "spec.containers.0.env", json!({"name": "a"})),
        ("pods", "spec.containers.0.ports", json!({"name": "a", "hostIP": "::1"})),
        ("pods", terms, json!({"topologyKey": "a"})),
        ("services", "spec.externalIPs", json!("::A")),
        ("services", "status.loadBalancer.ingress", address()),
        ("endpoints", "subsets.0.addresses", address()),
        ("discovery.k8s.io/endpointslices", "endpoints.0.addresses", json!("::A")),
        ("networking.k8s.io/ingresses", "status.loadBalancer.ingress", address()),
        ("networking.k8s.io/networkpolicies", exceptions, json!("A::/16")),
    ];
    let mut wrong = Vec::new();
    for (resource, path, item) in table {
        let (hooks, mut object) = (api.resource(resource).hooks, with_long_list(path, item));
        // This annotation applies to every container without a name.
        object["metadata"] = json!({"name": "a", "annotations":
            {"container.apparmor.security.beta.kubernetes.io/": "unconfined"}});
        let count = (hooks.early_warnings)(&object).len()
            + (hooks.warnings)(&object, None).len()
            + (hooks.status_warnings)(&At::root(&object)).len();
        // Ports have three kinds of warnings, which are limited separately.
        if !(WARNINGS_MAX..=3 * WARNINGS_MAX).contains(&count) {
            wrong.push((resource, path, count));
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}
