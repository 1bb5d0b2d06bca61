//! Tests of admission plugins that mutate or reject objects based on other objects.

use super::*;

fn plain_claim(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

fn class(name: &str, expandable: bool) -> Value {
    json!({"metadata": {"name": name, "annotations": {
            "storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "example.com/disk", "allowVolumeExpansion": expandable})
}

#[tokio::test]
async fn claim_without_a_storage_class_gets_the_newest_default_class() {
    let api = Api::new().await;
    let classes = "storage.k8s.io/storageclasses";
    let created =
        api.create("persistentvolumeclaims", plain_claim("early")).await.expect("created");
    assert_eq!(created["spec"]["storageClassName"], Value::Null);
    api.create(classes, class("old", false)).await.expect("created");
    api.advance_clock(10);
    api.create(classes, class("new", false)).await.expect("created");
    let created = api.create("persistentvolumeclaims", plain_claim("a")).await.expect("created");
    assert_eq!(created["spec"]["storageClassName"], "new");
    // A claim that explicitly requests no storage class does not get the default.
    let mut none = plain_claim("b");
    none["spec"]["storageClassName"] = json!("");
    let created = api.create("persistentvolumeclaims", none).await.expect("created");
    assert_eq!(created["spec"]["storageClassName"], "");
}

#[tokio::test]
async fn claim_can_be_expanded_only_if_its_storage_class_allows_it() {
    let api = Api::new().await;
    let classes = "storage.k8s.io/storageclasses";
    let more = json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}});
    for (name, expandable) in [("fixed", false), ("elastic", true)] {
        api.create(classes, class(name, expandable)).await.expect("created");
        let mut claim = plain_claim(name);
        claim["spec"]["storageClassName"] = json!(name);
        api.create("persistentvolumeclaims", claim).await.expect("created");
        let bound = json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
        let path = format!("persistentvolumeclaims {name}");
        api.merge(&format!("{path} status"), bound).await.expect("bound");
        let grown = api.merge(&path, more.clone()).await;
        if expandable {
            assert_eq!(grown.expect("grown")["spec"]["resources"]["requests"]["storage"], "2Gi");
        } else {
            let text = "persistentvolumeclaims \"fixed\" is forbidden: only dynamically \
                         provisioned pvc can be resized and the storageclass that provisions the \
                         pvc must support resize";
            assert_eq!(code_and_message(grown), (403, text.to_owned()));
        }
    }
}

#[tokio::test]
async fn ingress_without_a_class_gets_the_default_class() {
    let api = Api::new().await;
    let ingress = |name: &str| {
        json!({"metadata": {"name": name}, "spec": {"defaultBackend": {
            "service": {"name": "web", "port": {"number": 80}}}}})
    };
    let default = json!({"metadata": {"name": "outer", "annotations": {
        "ingressclass.kubernetes.io/is-default-class": "true"}}, "spec": {"controller": "a.io/b"}});
    api.create("networking.k8s.io/ingressclasses", default).await.expect("created");
    let path = "networking.k8s.io/ingresses";
    let created = api.create(path, ingress("a")).await.expect("created");
    assert_eq!(created["spec"]["ingressClassName"], "outer");
    let mut annotated = ingress("b");
    annotated["metadata"]["annotations"] = json!({"kubernetes.io/ingress.class": "inner"});
    let created = api.create(path, annotated).await.expect("created");
    assert_eq!(created["spec"]["ingressClassName"], Value::Null);
}

#[tokio::test]
async fn pod_gets_the_overhead_and_node_selector_of_its_runtime_class() {
    let api = Api::new().await;
    let runtime = json!({"metadata": {"name": "gvisor"}, "handler": "runsc",
        "overhead": {"podFixed": {"cpu": "250m"}},
        "scheduling": {"nodeSelector": {"runtime": "gvisor"}}});
    api.create("node.k8s.io/runtimeclasses", runtime).await.expect("created");
    let with = |name: &str, field: &str, value: Value| {
        let mut pod = pod(name);
        pod["spec"][field] = value;
        pod
    };
    let created = api.create("pods", with("a", "runtimeClassName", json!("gvisor"))).await;
    let created = created.expect("created");
    assert_eq!(created["spec"]["overhead"], json!({"cpu": "250m"}));
    assert_eq!(created["spec"]["nodeSelector"], json!({"runtime": "gvisor"}));
    let rejected = api.create("pods", with("b", "runtimeClassName", json!("kata"))).await;
    let text = "pods \"b\" is forbidden: pod rejected: RuntimeClass \"kata\" not found";
    assert_eq!(code_and_message(rejected), (403, text.to_owned()));
    let (code, text) =
        code_and_message(api.create("pods", with("c", "overhead", json!({"cpu": 1}))).await);
    assert_eq!(code, 403);
    assert!(text.ends_with("Overhead set without corresponding RuntimeClass defined Overhead"));
}

#[tokio::test]
async fn bound_pod_gets_its_node_zone_label_and_cannot_resize_beyond_the_node() {
    let api = Api::new().await;
    let labels = json!({"topology.kubernetes.io/zone": "z1", "disk": "ssd"});
    let node = json!({"metadata": {"name": "n", "labels": labels}});
    api.create("nodes", node).await.expect("created");
    let allocatable = json!({"status": {"allocatable": {"cpu": "2", "memory": "1Gi"}}});
    api.merge("nodes n status", allocatable).await.expect("status patched");
    // A consistent list waits until the cache has the node.
    api.list_names("nodes", ListOptions::default()).await.expect("a list");
    let mut object = pod("p");
    object["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    api.create("pods", object).await.expect("created");
    let binding = json!({"metadata": {"name": "p"}, "target": {"kind": "Node", "name": "n"}});
    api.create("pods p binding", binding).await.expect("bound");
    let bound = api.get("pods p").await.expect("there");
    assert_eq!(bound["metadata"]["labels"], json!({"topology.kubernetes.io/zone": "z1"}));
    let sized = |cpu: &str| {
        let container = json!({"name": "c", "resources": {"requests": {"cpu": cpu}}});
        api.patch(
            "pods p resize",
            PatchKind::Strategic,
            json!({"spec": {"containers": [container]}}),
        )
    };
    sized("2").await.expect("fits on the node");
    let rejected = sized("3").await.expect_err("too large for the node");
    assert!(rejected.has_cause("NodeCapacity"), "{rejected:?}");
    let text = "node didn't have enough allocatable resources: cpu, requested: 3000, allocatable: \
                 2000";
    assert!(rejected.message.ends_with(text), "{}", rejected.message);
}

#[tokio::test]
async fn cluster_trust_bundle_for_a_signer_requires_the_attest_permission() {
    let mut api = Api::new().await;
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut params = rcgen::CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key).expect("signed").pem();
    let bundle = json!({"metadata": {"name": "example.com:signer:a"},
        "spec": {"signerName": "example.com/signer", "trustBundle": certificate}});
    let path = "certificates.k8s.io/clustertrustbundles";
    api.create(path, bundle.clone()).await.expect("a master may do everything");
    api.set_user(User::named("ann", "staff"));
    let rejected = api.create(path, bundle).await;
    let text = "clustertrustbundles.certificates.k8s.io \"example.com:signer:a\" is forbidden: \
                 user not permitted to attest for signerName \"example.com/signer\"";
    assert_eq!(code_and_message(rejected), (403, text.to_owned()));
}
