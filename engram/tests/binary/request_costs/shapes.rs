//! Requests whose size grows with a count, each designed to expose quadratic scans or repeated
//! copies.

use serde_json::{Value, json};

pub(super) const JSON: &str = "application/json";
pub(super) const YAML: &str = "application/yaml";
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const WIDGETS: &str = "/apis/example.com/v1/widgets";
const ENDPOINTS: &str = "/api/v1/namespaces/default/endpoints";
const NODES: &str = "/api/v1/nodes";

pub(super) struct Request {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) media: &'static str,
    pub(super) accept: &'static str,
    pub(super) body: Vec<u8>,
}

impl Request {
    pub(super) fn new(
        method: &'static str,
        path: &str,
        media: &'static str,
        body: impl Into<Vec<u8>>,
    ) -> Self {
        Self { method, path: path.to_owned(), media, accept: JSON, body: body.into() }
    }

    pub(super) fn get(path: &str) -> Self {
        Self::new("GET", path, JSON, "")
    }
}

/// One way in which a request can grow.
pub(super) struct Shape {
    pub(super) name: &'static str,
    /// The smaller of the two counts that are compared.
    pub(super) count: usize,
    /// The acceptable status codes for the last request.
    pub(super) codes: &'static [u16],
    /// Returns the requests that prepare a stored object, followed by the request that is measured.
    pub(super) requests: Box<dyn Fn(usize) -> Vec<Request>>,
}

fn shape(
    name: &'static str,
    count: usize,
    codes: &'static [u16],
    requests: impl Fn(usize) -> Vec<Request> + 'static,
) -> Shape {
    Shape { name, count, codes, requests: Box::new(requests) }
}

pub(super) fn list(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}

fn named(count: usize, prefix: &str) -> Value {
    list(count, |at| json!({"name": format!("{prefix}{at}")}))
}

/// Returns a pod with one container.
pub(super) fn pod(mut container: Value, mut spec: Value) -> Value {
    container["name"] = "c".into();
    container["image"] = "i".into();
    spec["containers"] = Value::Array(vec![container]);
    json!({"metadata": {"name": "p"}, "spec": spec})
}

/// Returns a dry-run create request.
pub(super) fn create(path: &str, object: &Value) -> Request {
    Request::new("POST", &format!("{path}?dryRun=All"), JSON, object.to_string())
}

fn store(path: &str, name: &str, mut object: Value) -> Request {
    object["metadata"]["name"] = name.into();
    Request::new("POST", path, JSON, object.to_string())
}

fn patch(path: &str, name: &str, media: &'static str, patch: &Value) -> Request {
    Request::new("PATCH", &format!("{path}/{name}?dryRun=All"), media, patch.to_string())
}

pub(super) fn merge_patch(path: &str, name: &str, change: &Value) -> Request {
    patch(path, name, "application/merge-patch+json", change)
}

pub(super) fn definition() -> Request {
    let item = json!({"type": "object", "required": ["name"],
        "properties": {"name": {"type": "string"}},
        "x-kubernetes-validations": [{"rule": "has(self.name)"}]});
    let schema = json!({"type": "object", "properties": {
        "numbers": {"type": "array", "items": {"type": "integer"}},
        "parts": {"type": "array", "items": item, "maxItems": 100_000,
            "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]},
    }});
    definition_with("Widget", &schema)
}

fn definition_with(kind: &str, schema: &Value) -> Request {
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": schema}});
    let plural = kind.to_lowercase() + "s";
    let spec = json!({"group": "example.com", "scope": "Cluster", "versions": [version],
        "names": {"plural": plural, "kind": kind}});
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    store(path, &format!("{plural}.example.com"), json!({"spec": spec}))
}

pub(super) fn of_definitions() -> Vec<Shape> {
    let of = |name, count, codes, part: fn(usize) -> Value| {
        shape(name, count, codes, move |count| {
            let schema = json!({"type": "object", "properties": {"spec": part(count)}});
            let request = definition_with("Gadget", &schema);
            vec![Request { path: format!("{}?dryRun=All", request.path), ..request }]
        })
    };
    fn objects(count: usize) -> Value {
        (0..count).map(|at| (format!("p{at}"), json!({"type": "object"}))).collect()
    }
    vec![
        of("unknown keys of a list", 300, &[422], |n| {
            json!({"type": "array", "items": {"type": "object"}, "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": list(n, |at| at.to_string().into())})
        }),
        of("rules for many required fields", 100, &[201], |n| {
            let rule = json!({"rule": "true", "fieldPath": ".p0"});
            json!({"type": "object", "properties": objects(n),
                "required": list(n, |at| format!("p{at}").into()),
                "x-kubernetes-validations": list(n, |_| rule.clone())})
        }),
        of("defaults that double at each level", 10, &[422], |_| {
            (0..25).fold(json!({"type": "string"}), |inner, _| {
                json!({"type": "array", "default": [{}, {}],
                    "items": {"type": "object", "properties": {"a": inner}}})
            })
        }),
        of("a rule above a long name with many fields", 400, &[422], |n| {
            let inner = json!({"type": "object", "properties": objects(n)});
            json!({"type": "object", "properties": {"x".repeat(250 * n): inner},
                "x-kubernetes-validations": [{"rule": "true"}]})
        }),
    ]
}

fn widget(field: &str, value: Value) -> Value {
    let mut widget =
        json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}});
    widget[field] = value;
    widget
}

pub(super) fn of_pods() -> Vec<Shape> {
    let of = |name, count, codes, parts: fn(usize) -> (Value, Value)| {
        shape(name, count, codes, move |count| {
            let (container, spec) = parts(count);
            vec![create(PODS, &pod(container, spec))]
        })
    };
    vec![
        of("equal ports", 25, &[201], |n| {
            (json!({"ports": list(n, |_| json!({"containerPort": 80}))}), json!({}))
        }),
        of("nested paths", 30, &[201], |n| {
            let items = list(n, |at| json!({"key": "k", "path": "a/".repeat(at) + "a"}));
            let volume = json!({"name": "v", "configMap": {"name": "m", "items": items}});
            (json!({}), json!({"volumes": [volume]}))
        }),
        of("variables", 300, &[201], |n| (json!({"env": named(n, "V")}), json!({}))),
        of("pull secrets", 300, &[201], |n| {
            (json!({}), json!({"imagePullSecrets": named(n, "s")}))
        }),
        of("volumes of claims", 200, &[201], |n| {
            let claim = json!({"claimName": "c"});
            let volume = |at| json!({"name": format!("v{at}"), "persistentVolumeClaim": claim});
            (json!({}), json!({"volumes": list(n, volume)}))
        }),
        of("mounts and devices", 150, &[422], |n| {
            (json!({"volumeMounts": named(n, "m"), "volumeDevices": named(n, "d")}), json!({}))
        }),
        of("spread constraints", 200, &[201], |n| {
            let constraint = |at| {
                json!({"maxSkew": 1, "topologyKey": format!("k{at}"),
                "whenUnsatisfiable": "DoNotSchedule"})
            };
            (json!({}), json!({"topologySpreadConstraints": list(n, constraint)}))
        }),
        of("unknown claims", 150, &[422], |n| {
            (
                json!({"resources": {"claims": named(n, "x")}}),
                json!({"resourceClaims": named(n, "c")}),
            )
        }),
        shape("empty containers in protobuf", 300, &[422], |n| {
            let spec = [0x12, 0].repeat(n);
            let body = [&b"k8s\0"[..], &second_field(&second_field(&spec))].concat();
            vec![Request::new("POST", PODS, "application/vnd.kubernetes.protobuf", body)]
        }),
    ]
}

/// Encodes a message of less than 16 KiB as field 2 of another.
fn second_field(message: &[u8]) -> Vec<u8> {
    let [low, high] = u16::try_from(message.len()).expect("short").to_le_bytes();
    [&[0x12, low | 0x80, high << 1 | low >> 7], message].concat()
}

pub(super) fn of_other_kinds() -> Vec<Shape> {
    let with_metadata = |field: &str, value: Value| {
        vec![create(CONFIG_MAPS, &json!({"metadata": {"name": "m", field: value}}))]
    };
    let owner = |at: usize, is_controller: bool| {
        json!({"apiVersion": "v1", "kind": "K", "name": "o",
        "uid": at.to_string(), "controller": is_controller})
    };
    vec![
        shape("invalid labels", 1500, &[422], move |n| {
            with_metadata("labels", (0..n).map(|at| (format!("!{at}"), "v")).collect())
        }),
        shape("owners", 300, &[201], move |n| {
            with_metadata("ownerReferences", list(n, |at| owner(at, false)))
        }),
        shape("controlling owners", 50, &[422], move |n| {
            with_metadata("ownerReferences", list(n, |at| owner(at, true)))
        }),
        shape("unknown scopes", 200, &[422], |n| {
            let spec = json!({"scopes": list(n, |at| at.to_string().into())});
            let quota = json!({"metadata": {"name": "q"}, "spec": spec});
            vec![create("/api/v1/namespaces/default/resourcequotas", &quota)]
        }),
        shape("invalid items of a custom object", 1500, &[422], |n| {
            vec![create(WIDGETS, &widget("numbers", list(n, |_| true.into())))]
        }),
        shape("a table of endpoints", 200, &[200], |n| {
            let addresses = list(n, |at| json!({"ip": format!("10.1.{}.{}", at / 256, at % 256)}));
            let ports = list(n, |at| json!({"name": format!("p{at}"), "port": at + 1}));
            let (name, subset) = (format!("e{n}"), json!({"addresses": addresses, "ports": ports}));
            let accept = "application/json;as=Table;g=meta.k8s.io;v=v1";
            let table = Request { accept, ..Request::get(&format!("{ENDPOINTS}/{name}")) };
            vec![store(ENDPOINTS, &name, json!({"subsets": [subset]})), table]
        }),
    ]
}

pub(super) fn of_changes() -> Vec<Shape> {
    let labeled = |n| json!({"metadata": {"labels": {"count": format!("{n}")}}});
    vec![
        shape("a list map of a custom object", 150, &[200], move |n| {
            let name = format!("w{n}");
            vec![
                store(WIDGETS, &name, widget("parts", named(n, "p"))),
                merge_patch(WIDGETS, &name, &labeled(n)),
            ]
        }),
        shape("tolerations of a stored pod", 300, &[200], move |n| {
            let (name, tolerations) =
                (format!("t{n}"), list(n, |at| json!({"key": format!("k{at}")})));
            let stored = pod(json!({}), json!({"tolerations": tolerations}));
            vec![store(PODS, &name, stored), merge_patch(PODS, &name, &labeled(n))]
        }),
        shape("addresses of a stored node", 300, &[200], move |n| {
            let addresses = list(n, |at| json!({"type": "Hostname", "address": at.to_string()}));
            let (name, node) = (format!("n{n}"), json!({"status": {"addresses": addresses}}));
            vec![store(NODES, &name, node), merge_patch(NODES, &name, &labeled(n))]
        }),
        shape("moves of a long list", 1000, &[200], |n| {
            let add = json!({"op": "add", "path": "/x0", "value": vec![1; n]});
            let moves = (0..n / 2).map(|at| {
                json!({"op": "move", "from": format!("/x{at}"),
                "path": format!("/x{}", at + 1)})
            });
            let operations: Value = std::iter::once(add).chain(moves).collect();
            let moved = patch(CONFIG_MAPS, "moved", "application/json-patch+json", &operations);
            vec![store(CONFIG_MAPS, "moved", json!({})), moved]
        }),
        shape("a container repeated in a patch", 333, &[422, 413], |n| {
            let container = |at| json!({"name": "c", "env": [{"name": format!("V{at}")}]});
            let change = json!({"spec": {"containers": list(n, container)}});
            let repeated = patch(PODS, "p", "application/strategic-merge-patch+json", &change);
            vec![store(PODS, "p", pod(json!({}), json!({}))), repeated]
        }),
    ]
}
