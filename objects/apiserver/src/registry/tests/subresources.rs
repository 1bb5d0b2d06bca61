//! Tests of the scale, binding and eviction subresources, and of the allocation of cluster IPs and
//! node ports.

use super::*;

#[tokio::test]
async fn a_scale_is_read_and_written() {
    let api = Api::new().await;
    let mut object = deployment("web");
    object["spec"]["selector"]["matchExpressions"] =
        json!([{"key": "x", "operator": "NotIn", "values": ["b", "a"]}]);
    api.create("apps/deployments", object).await.expect("it is created");
    let scale = api.get("apps/deployments web scale").await.expect("a scale");
    assert_eq!(scale["kind"], "Scale");
    assert_eq!(scale["apiVersion"], "autoscaling/v1");
    assert_eq!(scale["spec"], json!({"replicas": 1}));
    assert_eq!(scale["status"], json!({"replicas": 0, "selector": "app=web,x notin (a,b)"}));
    let wanted = json!({"metadata": {"name": "web"}, "spec": {"replicas": 5}});
    let scaled = api.update("apps/deployments web scale", wanted).await.expect("it is scaled");
    assert_eq!(scaled["spec"]["replicas"], 5);
    let whole = api.get("apps/deployments web").await.expect("the object exists");
    assert_eq!(
        (&whole["spec"]["replicas"], &whole["metadata"]["generation"]),
        (&json!(5), &json!(2))
    );
    let patched = api.merge("apps/deployments web scale", json!({"spec": {"replicas": 3}})).await;
    assert_eq!(patched.expect("it is scaled")["spec"]["replicas"], 3);
    let refused = api.merge("apps/deployments web scale", json!({"spec": {"replicas": -1}})).await;
    let words = "Scale.autoscaling \"web\" is invalid: spec.replicas: Invalid value: -1: must be \
                 greater than or equal to 0";
    assert_eq!(message(refused), (422, words.to_owned()));
}

#[tokio::test]
async fn a_pod_is_bound_once() {
    let api = Api::new().await;
    api.create("pods", pod("p")).await.expect("it is created");
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    let bound = api.create("pods p binding", binding.clone()).await.expect("it is bound");
    assert_eq!((&bound["status"], &bound["code"]), (&json!("Success"), &json!(201)));
    let there = api.get("pods p").await.expect("the object exists");
    assert_eq!(there["spec"]["nodeName"], "n");
    assert_eq!(there["metadata"]["generation"], 1);
    let condition = &there["status"]["conditions"][0];
    assert_eq!(
        (&condition["type"], &condition["status"]),
        (&json!("PodScheduled"), &json!("True"))
    );
    let refused = api.create("pods p binding", binding).await;
    let words = "Operation cannot be fulfilled on pods/binding \"p\": pod p is already assigned \
                 to node \"n\"";
    assert_eq!(message(refused), (409, words.to_owned()));
    let nameless = json!({"metadata": {"name": "p"}, "target": {"kind": "Node"}});
    let refused = api.create("pods p binding", nameless).await;
    assert_eq!(message(refused), (500, "target.name: Required value".to_owned()));
}

#[tokio::test]
async fn an_eviction_asks_the_budget() {
    let api = Api::new().await;
    let budget = json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1,
        "selector": {"matchLabels": {"app": "web"}}}});
    api.create("policy/poddisruptionbudgets", budget).await.expect("it is created");
    let status = |allowed: i64| {
        json!({"status": {"observedGeneration": 1, "disruptionsAllowed": allowed,
            "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}})
    };
    let path = "policy/poddisruptionbudgets b status";
    api.merge(path, status(0)).await.expect("a status");
    let mut object = pod("p");
    object["metadata"]["labels"] = json!({"app": "web"});
    object["spec"]["nodeName"] = json!("n");
    api.create("pods", object).await.expect("it is created");
    let ready = json!({"status": {"phase": "Running",
        "conditions": [{"type": "Ready", "status": "True"}]}});
    api.merge("pods p status", ready).await.expect("it runs");

    let eviction = named("p");
    let refused = api.create("pods p eviction", eviction.clone()).await.expect_err("the budget forbids it");
    assert_eq!(refused.code, 429);
    assert!(refused.has_cause("DisruptionBudget"));
    assert_eq!(
        refused.message,
        "Cannot evict pod as it would violate the pod's disruption budget."
    );
    assert!(!crate::registry::object::is_deleting(&api.get("pods p").await.expect("there")));

    api.merge(path, status(1)).await.expect("a status");
    api.create("pods p eviction", eviction).await.expect("it is evicted");
    assert!(crate::registry::object::is_deleting(&api.get("pods p").await.expect("there")));
    let counted = api.get("policy/poddisruptionbudgets b").await.expect("the object exists");
    assert_eq!(counted["status"]["disruptionsAllowed"], 0);
    assert!(counted["status"]["disruptedPods"]["p"].is_string());
}

#[tokio::test]
async fn a_pod_that_is_not_ready_goes_while_its_budget_is_met() {
    let api = Api::new().await;
    let budget = json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1,
        "selector": {"matchLabels": {"app": "web"}}}});
    api.create("policy/poddisruptionbudgets", budget).await.expect("it is created");
    let mut object = pod("p");
    object["metadata"]["labels"] = json!({"app": "web"});
    object["spec"]["nodeName"] = json!("n");
    api.create("pods", object).await.expect("it is created");
    api.merge("pods p status", json!({"status": {"phase": "Running"}})).await.expect("it runs");
    let status = |healthy: i64, conditions: Value| {
        json!({"status": {"observedGeneration": 1, "disruptionsAllowed": 0, "expectedPods": 2,
            "currentHealthy": healthy, "desiredHealthy": 1, "conditions": conditions}})
    };
    let path = "policy/poddisruptionbudgets b status";
    let failed = json!([{"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed",
        "message": "no scale", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    let table = [
        (Value::Null, "The disruption budget b needs 1 healthy pods and has 0 currently"),
        (
            failed,
            "The disruption budget b does not allow evicting pods currently because it failed \
             sync: no scale",
        ),
    ];
    for (conditions, words) in table {
        api.merge(path, status(0, conditions)).await.expect("a status");
        let refused = api.create("pods p eviction", named("p")).await.expect_err("the budget forbids it");
        let causes = refused.details.expect("details").causes;
        assert_eq!((refused.code, causes[0].message.as_str()), (429, words));
    }
    api.merge(path, status(1, Value::Null)).await.expect("a status");
    let elsewhere = json!({"metadata": {"name": "p"},
        "deleteOptions": {"preconditions": {"uid": "another"}}});
    assert_eq!(message(api.create("pods p eviction", elsewhere).await).0, 409);
    api.create("pods p eviction", named("p")).await.expect("it is evicted");
    let counted = api.get("policy/poddisruptionbudgets b").await.expect("the object exists");
    assert_eq!(counted["status"]["disruptedPods"], Value::Null, "an unready pod is not counted");
}

#[tokio::test]
async fn a_service_gets_an_address_and_gives_it_back() {
    let api = Api::new().await;
    let made = api.create("services", service("a", "ClusterIP")).await.expect("it is created");
    let address = made["spec"]["clusterIP"].as_str().expect("an address").to_owned();
    assert!(address.starts_with("10.0.0."), "{address}");
    assert_eq!(made["spec"]["clusterIPs"], json!([address]));
    assert_eq!(made["spec"]["ipFamilies"], json!(["IPv4"]));
    let path = format!("networking.k8s.io/ipaddresses {address}");
    let held = api.get(&path).await.expect("the address has an object");
    assert_eq!(held["spec"]["parentRef"]["name"], "a");

    let mut second = service("b", "ClusterIP");
    second["spec"]["clusterIP"] = json!(address);
    let refused = api.create("services", second).await;
    let words = format!(
        "Service \"b\" is invalid: spec.clusterIPs: Invalid value: [\"{address}\"]: failed to \
         allocate IP {address}: provided IP is already allocated"
    );
    assert_eq!(message(refused), (422, words));

    let kept = api.update("services a", service("a", "ClusterIP")).await.expect("an update");
    assert_eq!(kept["spec"]["clusterIP"], json!(address));
    api.delete("services a", DeleteOptions::default()).await.expect("it is deleted");
    assert_eq!(message(api.get(&path).await).0, 404);
}

#[tokio::test]
async fn node_ports_are_given_once_and_given_back() {
    let api = Api::new().await;
    let made = api.create("services", service("a", "NodePort")).await.expect("it is created");
    let port = made["spec"]["ports"][0]["nodePort"].as_u64().expect("a port");
    assert!((30_000..=32_767).contains(&port));
    let mut second = service("b", "NodePort");
    second["spec"]["ports"][0]["nodePort"] = json!(port);
    let refused = api.create("services", second.clone()).await;
    let words = format!(
        "Service \"b\" is invalid: spec.ports[0].nodePort: Invalid value: {port}: provided port \
         is already allocated"
    );
    assert_eq!(message(refused), (422, words));
    let kept = api.update("services a", service("a", "NodePort")).await.expect("an update");
    assert_eq!(kept["spec"]["ports"][0]["nodePort"], json!(port));
    let plain = api.update("services a", service("a", "ClusterIP")).await.expect("an update");
    assert_eq!(plain["spec"]["ports"][0]["nodePort"], Value::Null);
    api.create("services", second).await.expect("the port is free again");
}

#[tokio::test]
async fn a_refused_service_leaves_nothing_taken() {
    let api = Api::new().await;
    api.create("services", service("a", "ClusterIP")).await.expect("it is created");
    assert_eq!(message(api.create("services", service("a", "NodePort")).await).0, 409);
    let mut wrong = service("b", "NodePort");
    wrong["spec"]["ports"][0]["port"] = json!(70_000);
    assert_eq!(message(api.create("services", wrong).await).0, 422);
    let addresses = api.names("networking.k8s.io/ipaddresses", ListOptions::default()).await;
    assert_eq!(addresses.expect("a list").len(), 1);
}

#[tokio::test]
async fn what_a_type_has_no_use_for_goes_with_the_type() {
    let api = Api::new().await;
    let mut object = service("a", "LoadBalancer");
    object["spec"]["externalTrafficPolicy"] = json!("Local");
    let made = api.create("services", object).await.expect("it is created");
    let health = made["spec"]["healthCheckNodePort"].as_u64().expect("a port");
    assert!((30_000..=32_767).contains(&health));
    assert_eq!(made["spec"]["allocateLoadBalancerNodePorts"], true);
    let plain = api.merge("services a", json!({"spec": {"type": "ClusterIP"}})).await;
    let plain = plain.expect("it is changed");
    assert_eq!(plain["spec"]["clusterIP"], made["spec"]["clusterIP"]);
    for gone in ["healthCheckNodePort", "allocateLoadBalancerNodePorts", "externalTrafficPolicy"] {
        assert_eq!(plain["spec"][gone], Value::Null, "{gone}");
    }
    assert_eq!(plain["spec"]["ports"][0]["nodePort"], Value::Null);
    let alias = json!({"spec": {"type": "ExternalName", "externalName": "foo.bar"}});
    let alias = api.merge("services a", alias).await.expect("it is changed");
    for gone in ["clusterIP", "clusterIPs", "ipFamilies", "internalTrafficPolicy"] {
        assert_eq!(alias["spec"][gone], Value::Null, "{gone}");
    }
    let left = api.names("networking.k8s.io/ipaddresses", ListOptions::default()).await;
    assert!(left.expect("a list").is_empty());
}

#[tokio::test]
async fn an_address_without_a_service_is_freed_at_the_third_pass() {
    let api = Api::new().await;
    let addresses = "networking.k8s.io/ipaddresses";
    api.create("services", service("web", "ClusterIP")).await.expect("it is created");
    for (name, manager) in [("192.0.2.1", "ipallocator.k8s.io"), ("192.0.2.2", "another")] {
        let address = json!({
            "metadata": {"name": name, "labels": {"ipaddress.kubernetes.io/managed-by": manager}},
            "spec": {"parentRef": {"resource": "services", "namespace": "default", "name": "gone"}},
        });
        api.create(addresses, address).await.expect("it is created");
    }
    let mut unused = crate::resources::UnusedAddresses::default();
    for _ in 0..3 {
        assert_eq!(api.names(addresses, ListOptions::default()).await.expect("listed").len(), 3);
        unused.pass(&api.registry).await.expect("the pass succeeds");
    }
    let left = api.names(addresses, ListOptions::default()).await.expect("listed");
    assert!(left.len() == 2 && !left.iter().any(|name| name == "192.0.2.1"), "{left:?}");
}

#[tokio::test]
async fn a_node_port_without_a_service_is_freed_after_three_passes_without_a_change() {
    let api = Api::new().await;
    let with_port = |name: &str, port: u16| {
        let mut service = service(name, "NodePort");
        service["spec"]["ports"][0]["nodePort"] = port.into();
        service
    };
    api.create("services", with_port("lost", 30_001)).await.expect("it is created");
    let row = api.registry.resource("", "v1", "services").expect("it is served");
    let stored = api.registry.newest(&row, "default", "lost").await.expect("read").expect("stored");
    let key = row.key("default", "lost");
    api.registry.storage().delete_if(&key, stored.revision).await.expect("it is removed");
    api.names("services", ListOptions::default()).await.expect("the cache has caught up");

    let mut unused = crate::resources::UnusedPorts::default();
    for pass in 0..5 {
        if pass == 2 {
            api.create("services", with_port("kept", 30_002)).await.expect("it is created");
        }
        api.create("services", with_port("new", 30_001)).await.expect_err("the port is taken");
        unused.pass(&api.registry).await.expect("the pass succeeds");
    }
    api.create("services", with_port("new", 30_001)).await.expect("the port is free");
    api.create("services", with_port("other", 30_002)).await.expect_err("a Service has the port");
}
