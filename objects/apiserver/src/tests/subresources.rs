//! Tests of the scale, binding and eviction subresources, and of the allocation of cluster IPs and
//! node ports.

use super::*;

#[tokio::test]
async fn scale_subresource_can_be_read_and_written() {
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
    let desired = json!({"metadata": {"name": "web"}, "spec": {"replicas": 5}});
    let scaled = api.update("apps/deployments web scale", desired).await.expect("it is scaled");
    assert_eq!(scaled["spec"]["replicas"], 5);
    let whole = api.get("apps/deployments web").await.expect("the object exists");
    assert_eq!(
        (&whole["spec"]["replicas"], &whole["metadata"]["generation"]),
        (&json!(5), &json!(2))
    );
    let patched = api.merge("apps/deployments web scale", json!({"spec": {"replicas": 3}})).await;
    assert_eq!(patched.expect("it is scaled")["spec"]["replicas"], 3);
    let rejected = api.merge("apps/deployments web scale", json!({"spec": {"replicas": -1}})).await;
    let message = "Scale.autoscaling \"web\" is invalid: spec.replicas: Invalid value: -1: must be \
                 greater than or equal to 0";
    assert_eq!(code_and_message(rejected), (422, message.to_owned()));
}

#[tokio::test]
async fn pod_can_be_bound_to_a_node_only_once() {
    let api = Api::new().await;
    api.create("pods", pod("p")).await.expect("it is created");
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    let bound = api.create("pods p binding", binding.clone()).await.expect("it is bound");
    assert_eq!((&bound["status"], &bound["code"]), (&json!("Success"), &json!(201)));
    let stored_pod = api.get("pods p").await.expect("the object exists");
    assert_eq!(stored_pod["spec"]["nodeName"], "n");
    assert_eq!(stored_pod["metadata"]["generation"], 1);
    let condition = &stored_pod["status"]["conditions"][0];
    assert_eq!(
        (&condition["type"], &condition["status"]),
        (&json!("PodScheduled"), &json!("True"))
    );
    let rejected = api.create("pods p binding", binding).await;
    let message = "Operation cannot be fulfilled on pods/binding \"p\": pod p is already assigned \
                 to node \"n\"";
    assert_eq!(code_and_message(rejected), (409, message.to_owned()));
    let nameless = json!({"metadata": {"name": "p"}, "target": {"kind": "Node"}});
    let rejected = api.create("pods p binding", nameless).await;
    assert_eq!(code_and_message(rejected), (500, "target.name: Required value".to_owned()));
}

#[tokio::test]
async fn eviction_respects_the_pod_disruption_budget() {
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
    let rejected =
        api.create("pods p eviction", eviction.clone()).await.expect_err("the budget forbids it");
    assert_eq!(rejected.code, 429);
    assert!(rejected.has_cause("DisruptionBudget"));
    assert_eq!(
        rejected.message,
        "Cannot evict pod as it would violate the pod's disruption budget."
    );
    assert!(!registry::object::is_deleting(&api.get("pods p").await.expect("there")));

    api.merge(path, status(1)).await.expect("a status");
    api.create("pods p eviction", eviction).await.expect("it is evicted");
    assert!(registry::object::is_deleting(&api.get("pods p").await.expect("there")));
    let updated_budget = api.get("policy/poddisruptionbudgets b").await.expect("the object exists");
    assert_eq!(updated_budget["status"]["disruptionsAllowed"], 0);
    assert!(updated_budget["status"]["disruptedPods"]["p"].is_string());
}

#[tokio::test]
async fn unready_pod_can_be_evicted_while_its_disruption_budget_is_met() {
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
    for (conditions, message) in table {
        api.merge(path, status(0, conditions)).await.expect("a status");
        let rejected =
            api.create("pods p eviction", named("p")).await.expect_err("the budget forbids it");
        let causes = rejected.details.expect("details").causes;
        assert_eq!((rejected.code, causes[0].message.as_str()), (429, message));
    }
    api.merge(path, status(1, Value::Null)).await.expect("a status");
    let wrong_uid = json!({"metadata": {"name": "p"},
        "deleteOptions": {"preconditions": {"uid": "another"}}});
    assert_eq!(code_and_message(api.create("pods p eviction", wrong_uid).await).0, 409);
    api.create("pods p eviction", named("p")).await.expect("it is evicted");
    let updated_budget = api.get("policy/poddisruptionbudgets b").await.expect("the object exists");
    assert_eq!(
        updated_budget["status"]["disruptedPods"],
        Value::Null,
        "an unready pod is not counted"
    );
}

#[tokio::test]
async fn service_is_allocated_a_cluster_ip_and_releases_it_on_delete() {
    let api = Api::new().await;
    let created = api.create("services", service("a", "ClusterIP")).await.expect("it is created");
    let address = created["spec"]["clusterIP"].as_str().expect("an address").to_owned();
    assert!(address.starts_with("10.0.0."), "{address}");
    assert_eq!(created["spec"]["clusterIPs"], json!([address]));
    assert_eq!(created["spec"]["ipFamilies"], json!(["IPv4"]));
    let path = format!("networking.k8s.io/ipaddresses {address}");
    let ip_object = api.get(&path).await.expect("the address has an object");
    assert_eq!(ip_object["spec"]["parentRef"]["name"], "a");

    let mut second = service("b", "ClusterIP");
    second["spec"]["clusterIP"] = json!(address);
    let rejected = api.create("services", second).await;
    let message = format!(
        "Service \"b\" is invalid: spec.clusterIPs: Invalid value: [\"{address}\"]: failed to \
         allocate IP {address}: provided IP is already allocated"
    );
    assert_eq!(code_and_message(rejected), (422, message));

    let kept = api.update("services a", service("a", "ClusterIP")).await.expect("an update");
    assert_eq!(kept["spec"]["clusterIP"], json!(address));
    api.delete("services a", DeleteOptions::default()).await.expect("it is deleted");
    assert_eq!(code_and_message(api.get(&path).await).0, 404);
}

#[tokio::test]
async fn node_ports_are_allocated_exclusively_and_released() {
    let api = Api::new().await;
    let created = api.create("services", service("a", "NodePort")).await.expect("it is created");
    let port = created["spec"]["ports"][0]["nodePort"].as_u64().expect("a port");
    assert!((30_000..=32_767).contains(&port));
    let mut second = service("b", "NodePort");
    second["spec"]["ports"][0]["nodePort"] = json!(port);
    let rejected = api.create("services", second.clone()).await;
    let message = format!(
        "Service \"b\" is invalid: spec.ports[0].nodePort: Invalid value: {port}: provided port \
         is already allocated"
    );
    assert_eq!(code_and_message(rejected), (422, message));
    let kept = api.update("services a", service("a", "NodePort")).await.expect("an update");
    assert_eq!(kept["spec"]["ports"][0]["nodePort"], json!(port));
    let plain = api.update("services a", service("a", "ClusterIP")).await.expect("an update");
    assert_eq!(plain["spec"]["ports"][0]["nodePort"], Value::Null);
    api.create("services", second).await.expect("the port is free again");
}

#[tokio::test]
async fn rejected_service_leaves_no_ip_allocated() {
    let api = Api::new().await;
    api.create("services", service("a", "ClusterIP")).await.expect("it is created");
    assert_eq!(code_and_message(api.create("services", service("a", "NodePort")).await).0, 409);
    let mut wrong = service("b", "NodePort");
    wrong["spec"]["ports"][0]["port"] = json!(70_000);
    assert_eq!(code_and_message(api.create("services", wrong).await).0, 422);
    let addresses = api.list_names("networking.k8s.io/ipaddresses", ListOptions::default()).await;
    assert_eq!(addresses.expect("a list").len(), 1);
}

#[tokio::test]
async fn changing_the_service_type_drops_fields_that_no_longer_apply() {
    let api = Api::new().await;
    let mut object = service("a", "LoadBalancer");
    object["spec"]["externalTrafficPolicy"] = json!("Local");
    let created = api.create("services", object).await.expect("it is created");
    let health = created["spec"]["healthCheckNodePort"].as_u64().expect("a port");
    assert!((30_000..=32_767).contains(&health));
    assert_eq!(created["spec"]["allocateLoadBalancerNodePorts"], true);
    let plain = api.merge("services a", json!({"spec": {"type": "ClusterIP"}})).await;
    let plain = plain.expect("it is changed");
    assert_eq!(plain["spec"]["clusterIP"], created["spec"]["clusterIP"]);
    for gone in ["healthCheckNodePort", "allocateLoadBalancerNodePorts", "externalTrafficPolicy"] {
        assert_eq!(plain["spec"][gone], Value::Null, "{gone}");
    }
    assert_eq!(plain["spec"]["ports"][0]["nodePort"], Value::Null);
    let alias = json!({"spec": {"type": "ExternalName", "externalName": "foo.bar"}});
    let alias = api.merge("services a", alias).await.expect("it is changed");
    for gone in ["clusterIP", "clusterIPs", "ipFamilies", "internalTrafficPolicy"] {
        assert_eq!(alias["spec"][gone], Value::Null, "{gone}");
    }
    let left = api.list_names("networking.k8s.io/ipaddresses", ListOptions::default()).await;
    assert!(left.expect("a list").is_empty());
}

#[tokio::test]
async fn leaked_cluster_ip_is_released_on_the_third_repair_pass() {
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
    let mut unused = crate::controllers::service_leaks::UnusedAddresses::default();
    for _ in 0..3 {
        assert_eq!(
            api.list_names(addresses, ListOptions::default()).await.expect("listed").len(),
            3
        );
        unused.pass(&api.registry).await.expect("the pass succeeds");
    }
    let left = api.list_names(addresses, ListOptions::default()).await.expect("listed");
    assert!(left.len() == 2 && !left.iter().any(|name| name == "192.0.2.1"), "{left:?}");
}

#[tokio::test]
async fn leaked_node_port_is_released_after_three_repair_passes_without_changes() {
    let api = Api::new().await;
    let with_port = |name: &str, port: u16| {
        let mut service = service(name, "NodePort");
        service["spec"]["ports"][0]["nodePort"] = port.into();
        service
    };
    api.create("services", with_port("lost", 30_001)).await.expect("it is created");
    let resource = api.registry.resource("", "v1", "services").expect("it is served");
    let stored =
        api.registry.get_latest(&resource, "default", "lost").await.expect("read").expect("stored");
    let key = resource.key("default", "lost");
    api.registry.storage().delete_if(&key, stored.revision).await.expect("it is removed");
    api.list_names("services", ListOptions::default()).await.expect("the cache has caught up");

    let mut unused = crate::controllers::service_leaks::UnusedPorts::default();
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

#[tokio::test]
async fn repair_restores_node_ports_but_frees_nothing_while_a_service_is_unreadable() {
    use resources::core::service::node_ports::{replace_ports_at, taken_ports};

    use crate::controllers::service_leaks::{UnusedAddresses, UnusedPorts};

    let api = Api::new().await;
    for (name, port) in [("damaged", 30_001), ("intact", 30_002)] {
        let mut service = service(name, "NodePort");
        service["spec"]["ports"][0]["nodePort"] = port.into();
        api.create("services", service).await.expect("it is created");
    }
    let (addresses, registry) = ("networking.k8s.io/ipaddresses", &api.registry);
    let address = json!({
        "metadata": {
            "name": "192.0.2.1",
            "labels": {"ipaddress.kubernetes.io/managed-by": "ipallocator.k8s.io"},
        },
        "spec": {"parentRef": {"resource": "services", "namespace": "default", "name": "gone"}},
    });
    api.create(addresses, address).await.expect("it is created");
    let resource = registry.resource("", "v1", "services").expect("it is served");
    let (_, revision) = taken_ports(registry, &resource).await.expect("read");
    let replaced = replace_ports_at(registry, &resource, [30_001].into(), revision).await;
    assert!(replaced.expect("written"));
    let stored = registry.get_latest(&resource, "default", "damaged").await.expect("read");
    let (key, revision) = (resource.key("default", "damaged"), stored.expect("stored").revision);
    registry.storage().replace(&key, revision, "damaged".into(), None).await.expect("written");
    api.list_names("services", ListOptions::default()).await.expect_err("one is unreadable");
    let before = api.list_names(addresses, ListOptions::default()).await.expect("listed");

    let (mut unused_addresses, mut unused_ports) =
        (UnusedAddresses::default(), UnusedPorts::default());
    for _ in 0..5 {
        unused_addresses.pass(registry).await.expect("the pass succeeds");
        unused_ports.pass(registry).await.expect("the pass succeeds");
    }
    assert_eq!(api.list_names(addresses, ListOptions::default()).await.expect("listed"), before);
    assert_eq!(taken_ports(registry, &resource).await.expect("read").0, [30_001, 30_002].into());
}
