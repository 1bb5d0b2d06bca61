//! The lifecycle scenario of a kind, which sends the same sequence of requests for every kind.
//!
//! Must not know: what a kind means; `kinds.yaml` defines the objects that are sent.

use serde_json::{Value, json};

use super::kinds::ComparedKind;
use super::steps::{
    APPLY, CONTINUE, JSON_PATCH, LIST_VERSION, MERGE, PARTIAL, PARTIAL_LIST, STRATEGIC, Scenario,
    TABLE, uid_of, version_of,
};

/// Returns the dedicated namespace of a kind's lifecycle scenario.
#[must_use]
pub fn namespace_of(kind: &ComparedKind) -> String {
    format!("life-{}-{}", kind.plural, kind.kind().len())
}

/// Adds the request that creates a scenario's namespace, which is its first step.
pub fn create_namespace(scenario: &mut Scenario, namespace: &str) {
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    scenario.post("/api/v1/namespaces", &body);
}

/// Returns the lifecycle scenario of a kind.
#[must_use]
pub fn scenario_for(kind: &ComparedKind) -> Scenario {
    let mut scenario = Scenario::new(format!("life of {}.{}", kind.plural, kind.api_version()));
    let namespace = namespace_of(kind);
    create_namespace(&mut scenario, &namespace);
    let life = ObjectLifecycle {
        kind,
        all: kind.collection(&namespace),
        one: format!("{}/{}-a", kind.collection(&namespace), kind.plural),
        namespace,
    };
    if kind.is_custom() {
        super::widgets::define(&mut scenario, "None");
    }
    life.add_creates(&mut scenario);
    life.add_reads(&mut scenario);
    life.add_updates(&mut scenario);
    life.add_patches(&mut scenario);
    life.add_subresource_requests(&mut scenario);
    life.add_watches(&mut scenario);
    life.add_deletes(&mut scenario);
    life.add_applies(&mut scenario);
    if kind.is_custom() {
        super::widgets::undefine(&mut scenario);
    }
    scenario
}

struct ObjectLifecycle<'a> {
    kind: &'a ComparedKind,
    namespace: String,
    all: String,
    one: String,
}

impl ObjectLifecycle<'_> {
    fn labels(&self, tier: &str) -> Value {
        json!({"suite": self.namespace, "tier": tier})
    }

    fn object(&self, name: &str, tier: &str) -> Value {
        let name = format!("{}-{name}", self.kind.plural);
        self.kind.object(&self.namespace, &name, &self.labels(tier))
    }

    fn query(&self, query: &str) -> String {
        format!("{}?labelSelector=suite%3D{}{query}", self.all, self.namespace)
    }

    fn add_creates(&self, to: &mut Scenario) {
        let first = self.object("a", "one");
        to.post(format!("{}?dryRun=All", self.all), &first);
        to.get(&self.one);
        to.post(&self.all, &first);
        to.post(&self.all, &first);
        let mut unknown = self.object("u", "one");
        unknown["nonsense"] = json!({"a": 1});
        unknown["metadata"]["labelz"] = json!({"a": "b"});
        to.post(format!("{}?fieldValidation=Strict", self.all), &unknown);
        to.post(format!("{}?fieldValidation=Warn&dryRun=All", self.all), &unknown);
        to.post(format!("{}?fieldValidation=Ignore&dryRun=All", self.all), &unknown);
        to.post(format!("{}?fieldValidation=Perhaps", self.all), &unknown);
        let mut nameless = self.object("n", "one");
        nameless["metadata"].as_object_mut().expect("an object").remove("name");
        to.post(&self.all, &nameless);
        nameless["metadata"]["generateName"] = "made-".into();
        to.post(&self.all, &nameless);
        let mut other = self.object("o", "one");
        other["kind"] = "Nonsense".into();
        to.post(&self.all, &other);
        let mut bare = self.object("bare", "two");
        bare.as_object_mut()
            .expect("an object")
            .retain(|name, _| matches!(name.as_str(), "kind" | "apiVersion" | "metadata"));
        to.post(&self.all, &bare);
        for (name, tier) in [("b", "one"), ("c", "two"), ("d", "two")] {
            to.post(&self.all, &self.object(name, tier));
        }
        let mut named = self.object("x", "one");
        named["metadata"]["name"] = "Bad_Name!".into();
        to.post(&self.all, &named);
        named["metadata"]["name"] = "y".repeat(254).into();
        to.post(&self.all, &named);
    }

    fn add_reads(&self, to: &mut Scenario) {
        to.get(&self.one);
        to.get(format!("{}-missing", self.one));
        for accept in [TABLE, PARTIAL, "application/yaml", "application/nonsense", "*/*"] {
            to.get_as(&self.one, accept);
        }
        to.get(self.query(""));
        to.get(self.query("&resourceVersion=0"));
        to.get(self.query("&limit=2"));
        to.get(format!("{}&continue={CONTINUE}", self.query("&limit=2")));
        to.get(format!("{}&continue={CONTINUE}", self.query("&limit=5")));
        to.get(self.query("%2Ctier%20in%20(two)"));
        to.get(self.query("%2C!tier"));
        to.get(self.query(&format!("&fieldSelector=metadata.name%3D{}-b", self.kind.plural)));
        to.get(self.query(&format!("&fieldSelector=metadata.name!%3D{}-b", self.kind.plural)));
        to.get(self.query("&fieldSelector=spec.nonsense%3Dx"));
        for accept in [TABLE, PARTIAL_LIST, "application/yaml"] {
            to.get_as(self.query(""), accept);
        }
        to.get_as(self.query("&includeObject=None"), TABLE);
    }

    fn add_updates(&self, to: &mut Scenario) {
        let mut update = self.object("a", "three");
        merge(&mut update, &self.kind.change);
        update["metadata"]["resourceVersion"] = "1".into();
        to.put(&self.one, &update);
        update["metadata"]["resourceVersion"] = "nonsense".into();
        to.put(&self.one, &update);
        update["metadata"]["resourceVersion"] = version_of(&self.one).into();
        to.put(format!("{}?dryRun=All", self.one), &update);
        to.put(&self.one, &update);
        // Repeating the same update changes nothing.
        to.put(&self.one, &update);
        update["metadata"].as_object_mut().expect("an object").remove("resourceVersion");
        update["metadata"]["annotations"] = json!({"put": "without a version"});
        to.put(&self.one, &update);
        update["metadata"]["uid"] = "01234567-89ab-cdef-0123-456789abcdef".into();
        to.put(&self.one, &update);
        update["metadata"]["uid"] = uid_of(&self.one).into();
        update["metadata"]["name"] = "other".into();
        to.put(&self.one, &update);
        to.put(format!("{}-absent", self.one), &self.object("a-absent", "three"));
        let mut wrong = self.object("a", "three");
        merge(&mut wrong, &self.kind.wrong);
        wrong["metadata"]["resourceVersion"] = version_of(&self.one).into();
        to.put(&self.one, &wrong);
        to.get(&self.one);
    }

    fn add_patches(&self, to: &mut Scenario) {
        to.patch(&self.one, MERGE, &self.kind.change);
        to.patch(
            &self.one,
            STRATEGIC,
            &json!({"metadata": {"labels": {"tier": "four", "new": "x"}}}),
        );
        to.patch(&self.one, STRATEGIC, &json!({"metadata": {"labels": {"new": null}}}));
        to.patch(&self.one, MERGE, &json!({"metadata": {"annotations": {"note": "merged"}}}));
        to.patch(&self.one, MERGE, &json!({"metadata": {"annotations": {"note": "merged"}}}));
        let add = json!([{"op": "add", "path": "/metadata/labels/more", "value": "y"}]);
        to.patch(&self.one, JSON_PATCH, &add);
        let test = json!([{"op": "test", "path": "/metadata/labels/more", "value": "z"}]);
        to.patch(&self.one, JSON_PATCH, &test);
        to.patch(&self.one, JSON_PATCH, &json!([{"op": "remove", "path": "/metadata/nothing/x"}]));
        to.patch(&self.one, MERGE, &self.kind.wrong);
        to.patch(&self.one, STRATEGIC, &self.kind.wrong);
        to.patch(&self.one, "application/json", &json!({}));
        to.patch(&self.one, MERGE, &json!({"metadata": {"resourceVersion": "1"}}));
        to.patch(&self.one, MERGE, &json!({"metadata": {"uid": "other", "name": "other"}}));
        to.patch(&self.one, MERGE, &json!({"nonsense": 1}));
        to.patch(format!("{}?fieldValidation=Strict", self.one), MERGE, &json!({"nonsense": 1}));
        to.patch(format!("{}-missing", self.one), MERGE, &json!({}));
        to.get(&self.one);
    }

    fn add_subresource_requests(&self, to: &mut Scenario) {
        let status = format!("{}/status", self.one);
        to.get(&status);
        if self.kind.status {
            let mut object = self.object("a", "status");
            object["metadata"]["annotations"] = json!({"by": "status"});
            merge(&mut object, &self.kind.change);
            to.put(&status, &object);
            let patch = json!({"metadata": {"labels": {"by": "patch"}}, "spec": {}, "status": {}});
            to.patch(&status, MERGE, &patch);
        }
        let scale = format!("{}/scale", self.one);
        to.get(&scale);
        if self.kind.scale {
            to.get_as(&scale, TABLE);
            to.patch(&scale, MERGE, &json!({"spec": {"replicas": 4}}));
            to.patch(&scale, MERGE, &json!({"spec": {"replicas": -1}}));
            let metadata =
                json!({"name": format!("{}-a", self.kind.plural), "namespace": self.namespace});
            let mut scaled = json!({"kind": "Scale", "apiVersion": "autoscaling/v1"});
            scaled["metadata"] = metadata;
            scaled["spec"] = json!({"replicas": 5});
            to.put(&scale, &scaled);
            to.get(&self.one);
        }
        to.get(format!("{}/nonsense", self.one));
        // kube-apiserver takes a POST to a custom object for a create, and Engram returns 405.
        if !self.kind.is_custom() {
            to.post(&self.one, &json!({}));
        }
    }

    /// Applies an object, and shows which metadata a create and a status update may set and own.
    fn add_applies(&self, to: &mut Scenario) {
        let one = format!("{}/{}-applied", self.all, self.kind.plural);
        let mut object = self.object("applied", "one");
        let mut copied = object.clone();
        let long_ago = "2001-02-03T04:05:06Z";
        let of_server = json!({"creationTimestamp": long_ago, "deletionTimestamp": long_ago,
            "deletionGracePeriodSeconds": 5, "generation": 7, "selfLink": "/old"});
        merge(&mut copied["metadata"], &of_server);
        to.patch(format!("{one}?fieldManager=a&dryRun=All"), APPLY, &copied);
        // kube-apiserver creates these kinds through their status, and Engram returns 404.
        if !["services", "validatingadmissionpolicies"].contains(&&*self.kind.plural) {
            to.patch(format!("{one}/status?fieldManager=a"), APPLY, &object);
        }
        to.patch(format!("{one}?fieldManager=a"), APPLY, &object);
        merge(&mut object, &self.kind.change);
        if self.kind.status {
            let status = format!("{one}/status?fieldManager=s&dryRun=All");
            let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "u"});
            let metadata = json!({"labels": {"s": "s"}, "annotations": {"s": "s"},
                "finalizers": ["example.com/s"], "ownerReferences": [owner], "generateName": "s"});
            let mut reported = object.clone();
            merge(&mut reported["metadata"], &metadata);
            to.patch(format!("{status}&force=true"), APPLY, &reported);
            to.patch(&status, MERGE, &reported);
            to.patch(&status, MERGE, &json!({"metadata": {"deletionTimestamp": long_ago}}));
            // kube-apiserver has no Tables for the statuses of this group.
            if !self.kind.at.contains("resource.k8s.io") {
                to.get_as(format!("{one}/status"), TABLE);
            }
        }
        to.patch(format!("{one}?fieldManager=b&force=true"), APPLY, &object);
        to.delete(format!("{one}?orphanDependents=false&dryRun=All"));
        to.delete(format!("{one}?propagationPolicy=Background"));
    }

    fn add_watches(&self, to: &mut Scenario) {
        to.get(self.query(""));
        let watch = |query: &str| self.query(&format!("&watch=true{query}"));
        to.open("from 0", watch("&resourceVersion=0"), super::steps::JSON);
        to.open("from now", watch(&format!("&resourceVersion={LIST_VERSION}")), super::steps::JSON);
        let initial =
            "&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
        to.open("initial", watch(initial), super::steps::JSON);
        to.open("selected", watch("%2Ctier%3Dtwo"), super::steps::JSON);
        to.open("table", watch(""), TABLE);
        to.open("partial", watch(""), PARTIAL);
        let b = format!("{}/{}-b", self.all, self.kind.plural);
        let c = format!("{}/{}-c", self.all, self.kind.plural);
        to.patch(&b, MERGE, &json!({"metadata": {"labels": {"tier": "two"}}}));
        to.patch(&c, MERGE, &json!({"metadata": {"labels": {"tier": "one"}}}));
        to.patch(&c, MERGE, &json!({"metadata": {"annotations": {"seen": "once"}}}));
        to.delete(&c);
        to.close();
    }

    fn add_deletes(&self, to: &mut Scenario) {
        let name = |name: &str| format!("{}/{}-{name}", self.all, self.kind.plural);
        let other = "01234567-89ab-cdef-0123-456789abcdef";
        to.delete_with(&self.one, &json!({"preconditions": {"uid": other}}));
        to.delete_with(&self.one, &json!({"preconditions": {"resourceVersion": "1"}}));
        to.delete(format!("{}?dryRun=All", self.one));
        to.patch(&self.one, MERGE, &json!({"metadata": {"finalizers": ["example.com/hold"]}}));
        let right = json!({"preconditions": {"uid": uid_of(&self.one)}});
        to.delete_with(&self.one, &right);
        to.get(&self.one);
        to.delete(&self.one);
        to.patch(
            &self.one,
            MERGE,
            &json!({"metadata": {"finalizers": ["a.b/c", "example.com/hold"]}}),
        );
        to.patch(&self.one, MERGE, &json!({"metadata": {"finalizers": null}}));
        to.get(&self.one);
        to.delete(&self.one);
        to.delete_with(name("b"), &json!({"propagationPolicy": "Foreground"}));
        to.get(name("b"));
        to.patch(name("b"), MERGE, &json!({"metadata": {"finalizers": null}}));
        to.delete_with(name("d"), &json!({"propagationPolicy": "Orphan"}));
        to.delete_with(name("d"), &json!({"propagationPolicy": "Nonsense"}));
        to.delete_with(name("d"), &json!({"kind": "Nonsense", "apiVersion": "v1"}));
        to.patch(name("d"), MERGE, &json!({"metadata": {"finalizers": null}}));
        to.raw("DELETE", self.query("&dryRun=All"), super::steps::JSON, "", "");
        to.get(self.query(""));
        to.raw("DELETE", self.query("%2Ctier%3Dtwo"), super::steps::JSON, "", "");
        to.raw("DELETE", self.query(""), super::steps::JSON, "", "");
        to.get(self.query(""));
    }
}

/// Applies a JSON merge patch. Implements as much of RFC 7386 as the changes in `kinds.yaml` need.
pub fn merge(into: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *into = patch.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    for (name, value) in patch {
        match value {
            Value::Null => {
                into.as_object_mut().expect("made an object above").remove(name);
            }
            value => merge(&mut into[name.as_str()], value),
        }
    }
}
