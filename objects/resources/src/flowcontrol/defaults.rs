//! The default priority levels and flow schemas of every cluster. Compat: the values of Kubernetes
//! 1.37.

use std::sync::{Arc, LazyLock};

use api_base::access::user::{AUTHENTICATED, MASTERS, UNAUTHENTICATED};
use api_storage::cache::ByName;
use schema::Value;
use serde_json::json;

/// The name of the flow schema for requests that match no other schema.
pub const CATCH_ALL: &str = "catch-all";
/// The annotation that is `true` on objects whose spec the server resets to the default.
pub const AUTO_UPDATE: &str = "apf.kubernetes.io/autoupdate-spec";
pub(super) const EXEMPT: &str = "exempt";
/// The names of the flow schemas and priority levels that cannot be changed.
pub const MANDATORY: [&str; 2] = [EXEMPT, CATCH_ALL];

/// The default priority levels.
pub static LEVELS: LazyLock<ByName<Value>> = LazyLock::new(levels);
/// The default flow schemas.
pub static SCHEMAS: LazyLock<ByName<Value>> = LazyLock::new(schemas);

fn object((name, spec): (&str, Value)) -> (String, Arc<Value>) {
    let metadata = json!({"name": name, "annotations": {AUTO_UPDATE: "true"}});
    (name.to_owned(), Arc::new(json!({"metadata": metadata, "spec": spec})))
}

fn levels() -> ByName<Value> {
    let limited = |shares: u32, lendable: u32, response: Value| {
        json!({"type": "Limited", "limited": {"nominalConcurrencyShares": shares,
            "lendablePercent": lendable, "limitResponse": response}})
    };
    let queues = |count: u32, hand: u32| {
        let queuing = json!({"queues": count, "handSize": hand, "queueLengthLimit": 50});
        json!({"type": "Queue", "queuing": queuing})
    };
    let no_shares = json!({"nominalConcurrencyShares": 0, "lendablePercent": 0});
    let all = [
        (EXEMPT, json!({"type": "Exempt", "exempt": no_shares})),
        ("leader-election", limited(10, 0, queues(16, 4))),
        ("node-high", limited(40, 25, queues(64, 6))),
        ("system", limited(30, 33, queues(64, 6))),
        ("workload-high", limited(40, 50, queues(128, 6))),
        ("workload-low", limited(100, 90, queues(128, 6))),
        ("global-default", limited(20, 50, queues(128, 6))),
        (CATCH_ALL, limited(5, 0, json!({"type": "Reject"}))),
    ];
    all.map(object).into()
}

fn schemas() -> ByName<Value> {
    let group = |name: &str| json!({"kind": "Group", "group": {"name": name}});
    let user = |name: &str| json!({"kind": "User", "user": {"name": name}});
    let everybody = [&group(UNAUTHENTICATED), &group(AUTHENTICATED)];
    let (nodes, accounts) = (&group("system:nodes"), &group("system:serviceaccounts"));
    let manager = &user("system:kube-controller-manager");
    let scheduler = &user("system:kube-scheduler");
    let system = json!({"namespace": "kube-system", "name": "*"});
    let system = &json!({"kind": "ServiceAccount", "serviceAccount": system});

    let anywhere = |group: &str, resources: &[&str]| {
        json!({"verbs": ["*"], "apiGroups": [group], "resources": resources,
            "namespaces": ["*"], "clusterScope": true})
    };
    let leases = |verbs: &[&str]| {
        json!({"verbs": verbs, "apiGroups": ["coordination.k8s.io"], "resources": ["leases"],
            "namespaces": ["*"]})
    };
    let pages = |verb: &str, paths: &[&str]| json!([{"verbs": [verb], "nonResourceURLs": paths}]);
    let all = &json!({"resourceRules": [anywhere("*", &["*"])],
        "nonResourceRules": pages("*", &["*"])});
    let probes = &json!({"nonResourceRules": pages("get", &["/healthz", "/readyz", "/livez"])});
    let election = &json!({"resourceRules": [leases(&["get", "create", "update"])]});
    let pulse =
        &json!({"resourceRules": [anywhere("", &["nodes", "nodes/status"]), leases(&["*"])]});
    let leaders = [manager, scheduler, system];
    let of_controller = |at, who| schema(at, "workload-high", "ByNamespace", &[who], all);
    let all = [
        (EXEMPT, schema(1, EXEMPT, "", &[&group(MASTERS)], all)),
        ("probes", schema(2, EXEMPT, "", &everybody, probes)),
        ("system-leader-election", schema(100, "leader-election", "ByUser", &leaders, election)),
        ("system-node-high", schema(400, "node-high", "ByUser", &[nodes], pulse)),
        ("system-nodes", schema(500, "system", "ByUser", &[nodes], all)),
        ("kube-controller-manager", of_controller(800, manager)),
        ("kube-scheduler", of_controller(800, scheduler)),
        ("kube-system-service-accounts", of_controller(900, system)),
        ("service-accounts", schema(9000, "workload-low", "ByUser", &[accounts], all)),
        ("global-default", schema(9900, "global-default", "ByUser", &everybody, all)),
        (CATCH_ALL, schema(10_000, CATCH_ALL, "ByUser", &everybody, all)),
    ];
    all.map(object).into()
}

fn schema(precedence: u32, level: &str, flows: &str, subjects: &[&Value], rule: &Value) -> Value {
    let mut spec = json!({"matchingPrecedence": precedence, "rules": [rule],
        "priorityLevelConfiguration": {"name": level}});
    spec["rules"][0]["subjects"] = json!(subjects);
    if !flows.is_empty() {
        spec["distinguisherMethod"] = json!({"type": flows});
    }
    spec
}

/// Returns the spec that a default object must have. The user's values in `spec.exempt` are
/// preserved.
pub fn spec_for(default: &Value, object: &Value) -> Value {
    let mut spec = default["spec"].clone();
    if let Some(map) = spec.as_object_mut()
        && map.remove(EXEMPT).is_some()
    {
        map.extend(object["spec"].get(EXEMPT).map(|own| (EXEMPT.to_owned(), own.clone())));
    }
    spec
}
