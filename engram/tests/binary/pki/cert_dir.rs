//! Tests which files the API server creates, keeps, renews and trusts in `--cert-dir`.

use credentials::Certificate;
use rig::x509::{DAY, Issuer, Pair, cn, now, org};
use serde_json::{Value, json};

use crate::support::*;

const ADMIN: &str = "engram-admin system:masters";

/// Starts a server, and checks that it did not change the existing files in the certificate folder.
async fn start_without_changes(rig: &Rig, flags: &str) -> Server {
    let before = rig.cert_dir();
    let server = rig.apiserver(flags).await;
    let after = rig.cert_dir();
    for (name, text) in &before {
        assert!(after.get(name) == Some(text), "{name} was replaced");
    }
    server
}

#[tokio::test]
async fn nothing_is_generated_or_trusted_when_the_flags_provide_everything() {
    let (rig, ca) = (Rig::start().await, Issuer::new("cluster"));
    rig.write_pair("ca", &ca.pair);
    rig.write_pair("server", &ca.issue(&[cn("api")]));
    let flags = "--tls-cert-file=server.crt --tls-private-key-file=server.key \
                 --client-ca-file=ca.crt --service-account-signing-key-file=server.key";
    rig.apiserver(flags).await.kill().await;
    assert!(!rig.path("pki").exists());

    rig.apiserver("").await.kill().await;
    let (_, generated_admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    let _server = start_without_changes(&rig, flags).await;
    for (user, wanted) in [(generated_admin, "401"), (ca.issue(&[cn("joe")]), "joe")] {
        let mut client = Client::connect(rig.port, Some(&ca.pair.certificate), Some(&user)).await;
        assert_eq!(client.whoami(&[]).await, wanted);
    }
}

#[tokio::test]
async fn operator_ca_near_expiry_is_kept_and_issues_missing_certificates() {
    let rig = Rig::start().await;
    let ca = Issuer::valid_during("cluster", now() - DAY..now() + 20 * DAY);
    rig.write_pair("pki/ca", &ca.pair);
    rig.write("pki/sa.key", &ca.issue(&[]).key);
    start_without_changes(&rig, "").await.kill().await;
    start_without_changes(&rig, "").await.kill().await;
    let first = rig.cert_dir();
    let _server = rig.apiserver("--external-hostname=api.example").await;
    assert_ne!(rig.cert_dir()["apiserver.crt"], first["apiserver.crt"], "it has a new name");
    let (_, admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    let mut client = Client::connect(rig.port, Some(&ca.pair.certificate), Some(&admin)).await;
    assert_eq!(client.whoami(&[]).await, ADMIN);
}

#[tokio::test]
async fn a_ca_that_cannot_sign_is_kept_and_named_in_the_error() {
    let rig = Rig::start().await;
    let expired = Issuer::valid_during("engram-ca", 0..now() - 60);
    rig.write_pair("pki/ca", &expired.pair);
    let (started, text) = rig.run(&rig.apiserver_line("")).await;
    assert!(!started && text.contains("pki/ca.crt: the signer has expired"), "{text}");
    assert_eq!(rig.cert_dir()["ca.crt"], expired.pair.certificate);

    let ca = Issuer::new("cluster");
    rig.write("pki/ca.crt", &ca.pair.certificate);
    std::fs::remove_file(rig.path("pki/ca.key")).expect("removed");
    let (started, text) = rig.run(&rig.apiserver_line("")).await;
    assert!(!started && text.contains("cannot be created without pki/ca.key"), "{text}");

    // With a serving certificate the CA's key is not needed. No flag makes the server trust this CA
    // for clients.
    rig.write_pair("pki/apiserver", &ca.issue(&[cn("api")]));
    let _server = start_without_changes(&rig, "").await;
    let user = ca.issue(&[org("system:masters"), cn("joe")]);
    let mut client = Client::connect(rig.port, Some(&ca.pair.certificate), Some(&user)).await;
    assert_ne!(client.get("/api/v1/secrets").await.0, 200);
}

#[tokio::test]
async fn an_operators_certificates_and_kubeconfigs_are_never_replaced() {
    // The operator has signed these certificates with the CA that Engram generated.
    let (rig, ca) = (Rig::start().await, Issuer::new("engram-ca"));
    rig.write_pair("pki/ca", &ca.pair);
    let expiring = || ((now() - DAY) | 1)..now() + DAY;
    rig.write_pair("pki/apiserver", &ca.issue_during(&[cn("kube-apiserver")], expiring()));
    rig.write_pair("pki/admin", &ca.issue_during(&[cn("ann")], expiring()));
    rig.write("pki/controller-manager.key", &ca.issue(&[]).key);
    rig.write_pair("pki/apiserver-kubelet-client", &Issuer::new("other").issue(&[cn("api")]));
    rig.write_pair("pki/front-proxy-ca", &Issuer::new("proxies").pair);
    rig.write("pki/admin.kubeconfig", "users: [{name: engram-admin, user: {token: mine}}]\n");
    rig.write("pki/controllers.kubeconfig", "not: [YAML");
    start_without_changes(&rig, "--generate-kubelet-certs --generate-front-proxy-certs").await;
}

#[tokio::test]
async fn the_generated_certificate_for_kubelets_may_only_call_kubelets() {
    let (rig, ca) = (Rig::start().await, Issuer::new("engram-ca"));
    let midnight = now() / DAY * DAY;
    let subject = [org("system:masters"), cn("kube-apiserver-kubelet-client")];
    let released = ca.issue_during(&subject, midnight - DAY..midnight + 364 * DAY);
    rig.write_pair("pki/ca", &ca.pair);
    rig.write_pair("pki/apiserver-kubelet-client", &released);
    let _server = rig.apiserver("--generate-kubelet-certs --authorization-mode=Node,RBAC").await;

    let file = |ending: &str| rig.cert_dir()[&format!("apiserver-kubelet-client.{ending}")].clone();
    let pair = Pair { certificate: file("crt"), key: file("key") };
    let mut client = Client::connect(rig.port, Some(&ca.pair.certificate), Some(&pair)).await;
    assert_eq!(client.get("/api/v1/secrets").await.0, 403);
    let exec = json!({"verb": "create", "resource": "nodes", "subresource": "proxy"});
    let review = json!({"spec": {"resourceAttributes": exec}});
    let line = "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    wait_until("the certificate may call kubelets", async || {
        client.send(line, &[], &review).await.1["status"]["allowed"] == true
    })
    .await;
}

#[tokio::test]
async fn certificates_of_the_first_releases_are_renewed_under_the_same_ca() {
    let (rig, ca) = (Rig::start().await, Issuer::new("engram-ca"));
    let midnight = now() / DAY * DAY;
    let old =
        |subject: &[Vec<u8>]| ca.issue_during(subject, midnight - 360 * DAY..midnight + 5 * DAY);
    let Pair { certificate, key } = old(&[org("system:masters"), cn("engram-admin")]);
    rig.write_pair("pki/ca", &ca.pair);
    rig.write_pair("pki/apiserver", &old(&[cn("kube-apiserver")]));
    rig.write_pair("pki/admin", &Pair { certificate: certificate.clone(), key: key.clone() });
    // A kubeconfig in the form in which `kubectl config set-context` writes it.
    let kubeconfig = format!(
        "clusters:\n- {{name: engram, cluster: {{server: 'https://127.0.0.1:1'}}}}\n\
         contexts:\n- {{name: engram, context: {{namespace: shop}}}}\n\
         users:\n- {{name: engram-admin, \
         user: {{client-certificate-data: {}, client-key-data: {}}}}}\n",
        to_base64(&certificate),
        to_base64(&key)
    );
    rig.write("pki/admin.kubeconfig", &kubeconfig);
    let _server = rig.apiserver("").await;
    let files = rig.cert_dir();
    assert_eq!((&files["ca.crt"], &files["ca.key"]), (&ca.pair.certificate, &ca.pair.key));
    let (_, admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    for renewed in [&files["apiserver.crt"], &files["admin.crt"], &admin.certificate] {
        assert!(Certificate::from_pem(renewed).expect("valid").validity.end > now() + 360 * DAY);
    }
    assert_eq!(rig.admin().await.whoami(&[]).await, ADMIN);
    let kubeconfig: Value = serde_json::from_str(&files["admin.kubeconfig"]).expect("JSON");
    assert_eq!(kubeconfig["contexts"][0]["context"], json!({"namespace": "shop"}));
}

#[tokio::test]
async fn generated_cert_dir_works_without_the_ca_key() {
    let rig = Rig::start().await;
    rig.apiserver("").await.kill().await;
    std::fs::remove_file(rig.path("pki/ca.key")).expect("removed");
    let _server = start_without_changes(&rig, "").await;
    assert_eq!(rig.admin().await.whoami(&[]).await, ADMIN);
}

/// The EC label matters because Java's fabric8 client reads a key with any other label as RSA.
#[tokio::test]
async fn kubeconfigs_label_their_keys_as_ec_and_trust_the_serving_certificate() {
    let rig = Rig::start().await;
    rig.write_pair("pki/apiserver", &Issuer::new("public").issue(&[cn("api")]));
    let _server = rig.apiserver("").await;
    for file in ["pki/admin.kubeconfig", "pki/controllers.kubeconfig"] {
        let (_, user) = read_kubeconfig(&rig.path(file));
        assert!(user.key.starts_with("-----BEGIN EC PRIVATE KEY-----\n"), "{file}");
    }
    assert_eq!(rig.admin().await.whoami(&[]).await, ADMIN);
}

#[tokio::test]
async fn servers_that_start_together_share_a_certificate_with_all_their_names() {
    let rig = Rig::start().await;
    let start = |number: u16| {
        let line = rig.apiserver_line(&format!("--external-hostname=api{number}.example"));
        let port = rig.port + number;
        let line = line.replace(&format!("port={}", rig.port), &format!("port={port}"));
        let child = rig.command(&line).spawn().expect("it starts");
        Server::once_logged(child, port, "ready to serve")
    };
    let _servers = tokio::join!(start(0), start(1), start(100));
    let pem = std::fs::read_to_string(rig.path("pki/apiserver.crt")).expect("a file");
    let names = Certificate::from_pem(&pem).expect("a certificate").names;
    for number in [0, 1, 100] {
        let name = credentials::names::AlternativeName::Dns(format!("api{number}.example"));
        assert!(names.contains(&name), "{name:?} is not in {names:?}");
    }
}
