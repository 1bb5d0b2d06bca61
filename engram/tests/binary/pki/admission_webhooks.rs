//! The admission plugins use the kubeconfigs in their settings.

use serde_json::{Value, json};

use super::login::{LoginRig, MockCall, review_response};
use crate::support::*;

const FLAGS: &str =
    "--admission-control-config-file=admission.yaml --disable-admission-plugins=ServiceAccount";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn write_plugins(login: &LoginRig, plugins: &Value) {
    let version = "apiserver.config.k8s.io/v1";
    let file = json!({"apiVersion": version, "kind": "AdmissionConfiguration", "plugins": plugins});
    login.rig.write("admission.yaml", &file.to_string());
}

async fn start_with_image_policy(default_allow: bool) -> LoginRig {
    let mut login =
        LoginRig::new(|call| match call.body["spec"]["containers"][0]["image"].as_str() {
            Some("good") => review_response(call, json!({"allowed": true})),
            Some("bad") => review_response(call, json!({"allowed": false, "reason": "unsigned"})),
            Some("undecided") => review_response(call, Value::Null),
            _ => (503, Value::Null),
        })
        .await;
    let policy =
        json!({"kubeConfigFile": "hook.yaml", "denyTTL": -1, "defaultAllow": default_allow});
    let plugin = json!({"name": "ImagePolicyWebhook", "configuration": {"imagePolicy": policy}});
    write_plugins(&login, &json!([plugin]));
    login.start(&format!("{FLAGS} --enable-admission-plugins=ImagePolicyWebhook")).await;
    login
}

async fn create_pod(login: &LoginRig, image: &str) -> (u16, Value) {
    let annotations = json!({"a.image-policy.k8s.io/ticket": "7", "private": "x"});
    let pod = json!({
        "metadata": {"generateName": "p", "annotations": annotations},
        "spec": {
            "containers": [{"name": "a", "image": image}],
            "initContainers": [{"name": "b", "image": "init"}],
        },
    });
    login.send("admin", &format!("POST {PODS}"), &pod).await
}

#[tokio::test]
async fn image_policy_admits_only_the_images_that_its_backend_allows() {
    let login = start_with_image_policy(false).await;
    for image in ["bad", "bad", "undecided", "unavailable"] {
        assert_eq!(create_pod(&login, image).await.0, 403, "{image}");
        assert_eq!(login.take_calls().len(), 1, "{image}");
    }
    assert_eq!(create_pod(&login, "good").await.0, 201);
    let (_, pod) = create_pod(&login, "good").await;
    let [call] = &login.take_calls()[..] else { panic!("an approval is cached") };
    let spec = json!({
        "containers": [{"image": "good"}, {"image": "init"}],
        "annotations": {"a.image-policy.k8s.io/ticket": "7"},
        "namespace": "default",
    });
    assert_eq!((&call.body["spec"], &*call.authorization), (&spec, "Bearer secret"));

    let (mut changed, mut debugged) = (pod.clone(), pod.clone());
    changed["spec"]["containers"][0]["image"] = "bad".into();
    debugged["spec"]["ephemeralContainers"] = json!([{"name": "c", "image": "bad"}]);
    let name = pod["metadata"]["name"].as_str().expect("created");
    for (path, pod) in [("", changed), ("/ephemeralcontainers", debugged)] {
        let (code, status) = login.send("admin", &format!("PUT {PODS}/{name}{path}"), &pod).await;
        assert!(code == 403 && status.to_string().contains("images: unsigned"), "{status}");
    }
}

#[tokio::test]
async fn default_allow_applies_only_if_the_image_backend_fails() {
    let login = start_with_image_policy(true).await;
    assert_eq!(create_pod(&login, "unavailable").await.0, 201);
    assert_eq!(create_pod(&login, "bad").await.0, 403);
}

fn allow(call: &MockCall) -> (u16, Value) {
    let response = json!({"uid": call.body["request"]["uid"], "allowed": true});
    let version = "admission.k8s.io/v1";
    (200, json!({"apiVersion": version, "kind": "AdmissionReview", "response": response}))
}

#[tokio::test]
async fn admission_webhooks_receive_the_credentials_for_their_host() {
    let mut login = LoginRig::new(allow).await;
    let users = json!({"users": [
        {"name": "*", "user": {"token": "others"}},
        {"name": login.url.strip_prefix("https://"), "user": {"token": "own"}},
    ]});
    login.rig.write("users.yaml", &users.to_string());
    let plugins = [("Mutating", "hook.yaml"), ("Validating", "users.yaml")].map(|(phase, file)| {
        json!({"name": format!("{phase}AdmissionWebhook"), "configuration": {
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "WebhookAdmissionConfiguration",
            "kubeConfigFile": login.rig.path(file),
        }})
    });
    write_plugins(&login, &json!(plugins));
    login.start(FLAGS).await;
    let ca = to_base64(&std::fs::read_to_string(login.rig.path("ca.crt")).expect("a file"));
    let configuration = json!({"metadata": {"name": "a"}, "webhooks": [{
        "name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"url": login.url, "caBundle": ca},
        "rules": [{
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["pods"],
        }],
    }]});
    for phase in ["mutating", "validating"] {
        let line =
            format!("POST /apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations");
        assert_eq!(login.send("admin", &line, &configuration).await.0, 201);
    }
    let call_both = async || {
        create_pod(&login, "good").await;
        let calls: [MockCall; 2] = login.take_calls().try_into().ok()?;
        Some(calls.map(|call| format!("{} {}", call.authorization, call.has_certificate)))
    };
    let received = eventually("both webhooks are called", &call_both).await;
    assert_eq!(received, ["Bearer secret true", "Bearer own false"]);

    login.write_kubeconfig("users.yaml", "");
    let is_reloaded = async || call_both().await.filter(|it| it[1] == "Bearer secret true");
    eventually("the new credentials are used", is_reloaded).await;
}
