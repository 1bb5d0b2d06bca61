//! Tests that every flag for a key file accepts the common encodings, curves and certificates.

use credentials::{SigningKey, pem};
use rcgen::KeyPair;
use rig::x509::{DAY, Issuer, cn, der, now, org};
use serde_json::json;

use crate::support::*;

/// The `ctl` command with longer timeouts, because the defaults are too short on a busy machine.
const CTL: &str = "ctl --dial-timeout=30s --command-timeout=30s";
const RSA: &str = include_str!("../../../../platform/credentials/tests/rsa.pem");

fn p521_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).expect("a key")
}

/// Returns files that hold a key and its certificate, each with the signing method of its JWTs.
fn encodings(ca: &Issuer) -> Vec<(&'static str, String)> {
    let certify = |key: &str| {
        let key = SigningKey::from_pem(key).expect("a key").public().to_der();
        ca.issue_for(&[org("system:masters"), cn("joe")], &key, now() - DAY..now() + DAY)
    };
    let pkcs1 = pem::private_key(RSA.as_bytes()).expect("a key");
    let algorithm = b"\x30\x0d\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
    let rsa_pkcs8 = der(0x30, &[b"\x02\x01\x00", algorithm, &der(4, &[pkcs1.secret_der()])]);
    let rsa_pkcs8 = pem::encode("PRIVATE KEY", &rsa_pkcs8);
    let pkcs8 =
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem();
    let sec1 = pem::encode_private_key(&pem::private_key(pkcs8.as_bytes()).expect("a key"));
    let parameters = pem::encode("EC PARAMETERS", b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07");
    let (of_rsa, of_ec) = (certify(RSA), certify(&pkcs8));
    let p521 = p521_key().serialize_pem();
    vec![
        ("ES512", format!("{}{p521}", certify(&p521))),
        ("RS256", format!("{of_rsa}{RSA}")),
        ("RS256", format!("\u{feff}{rsa_pkcs8}\u{feff}{of_rsa}").replace('\n', "\r\n")),
        ("ES256", format!("{parameters}{sec1}{of_ec}")),
        ("ES256", format!("\u{feff}{of_ec}Bag Attributes\n    localKeyID: 01\n{pkcs8}")),
    ]
}

#[tokio::test]
async fn keys_load_in_every_usual_encoding() {
    let (rig, ca) = (Rig::start().await, Issuer::new("ca"));
    let folder = rig.folder.path().display();
    rig.write("ca.crt", &format!("\u{feff}{}{}", ca.pair.certificate, ca.pair.key));
    for (index, (method, file)) in encodings(&ca).iter().enumerate() {
        rig.write("both", file);
        let port = free_ports();
        let tls = format!(
            "--cert-file {folder}/both --key-file {folder}/both --client-cert-auth \
             --trusted-ca-file {folder}/ca.crt \
             --auth-token jwt,sign-method={method},priv-key={folder}/both,pub-key={folder}/both"
        );
        let data = rig.path(&format!("store{index}"));
        let _store = start_tls_member(&data, port, &tls).await;
        let url = format!("https://127.0.0.1:{port}");
        let put = format!("{CTL} --endpoints {url} --cacert ca.crt --cert both --key both put a b");
        assert_eq!(rig.run(&put).await, (true, String::new()), "{index}");

        let both = "etcd-certfile etcd-keyfile tls-cert-file tls-private-key-file \
                    proxy-client-cert-file proxy-client-key-file kubelet-client-certificate \
                    kubelet-client-key service-account-key-file service-account-signing-key-file";
        let cas = "etcd-cafile client-ca-file requestheader-client-ca-file \
                   kubelet-certificate-authority";
        let set = |flags: &str, file: &str| {
            flags.split(' ').map(|flag| format!("--{flag}={file} ")).collect::<String>()
        };
        let line = format!(
            "apiserver --etcd-servers={url} --bind-address=127.0.0.1 --secure-port={} {} {}",
            port + 100,
            set(both, "both"),
            set(cas, "ca.crt")
        );
        let _server = rig.start_until(&line, port + 100, "ready to serve").await;

        let cluster = json!({"server": format!("https://127.0.0.1:{}", port + 100),
            "certificate-authority": "ca.crt"});
        let user = json!({"client-certificate": "both", "client-key": "both"});
        rig.write("kubeconfig", &format_kubeconfig(&cluster, &user));
        let keys =
            "service-account-private-key-file cluster-signing-cert-file cluster-signing-key-file";
        let line = format!(
            "controllers --kubeconfig=kubeconfig --leader-elect=false {}",
            set(keys, "both")
        );
        let _controllers =
            rig.command(&line).stderr(std::process::Stdio::null()).spawn().expect("it starts");
        let mut client = Client::connect(port + 100, None, Some(&ca.issue(&[cn("ann")]))).await;
        eventually("the controllers work", async || {
            let (code, _) = client.get("/api/v1/namespaces/default/serviceaccounts/default").await;
            (code == 200).then_some(())
        })
        .await;
        let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
        assert_eq!(client.get(map).await.1["data"]["client-ca-file"], *ca.pair.certificate);
    }
}

#[tokio::test]
async fn an_encrypted_key_is_reported_as_encrypted() {
    let (rig, ca) = (Rig::start().await, Issuer::new("ca"));
    rig.write_pair("ca", &ca.pair);
    let port = free_ports();
    let flags = MemberSpec::single(&rig.path("other"), port).with_scheme("https").flags().join(" ");
    let server = |more: &str| format!("server {flags} {more}");
    let lines = [
        rig.apiserver_line("--tls-cert-file=ca.crt --tls-private-key-file=key"),
        rig.apiserver_line("--service-account-signing-key-file=key"),
        rig.apiserver_line("--service-account-key-file=key"),
        rig.apiserver_line("--etcd-certfile=ca.crt --etcd-keyfile=key"),
        rig.apiserver_line("--proxy-client-cert-file=ca.crt --proxy-client-key-file=key"),
        rig.apiserver_line("--kubelet-client-certificate=ca.crt --kubelet-client-key=key"),
        "controllers --kubeconfig=pki/admin.kubeconfig --service-account-private-key-file=key"
            .to_owned(),
        server("--cert-file ca.crt --key-file key"),
        server("--auto-tls --auth-token jwt,sign-method=RS256,priv-key=key"),
        format!("ctl --endpoints https://127.0.0.1:{port} --cert ca.crt --key key get a"),
    ];
    let headers = "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n";
    for key in
        [pem::encode("ENCRYPTED PRIVATE KEY", b"noise"), RSA.replacen("KEY-----\n", headers, 1)]
    {
        rig.write("key", &key);
        for line in &lines {
            let (succeeded, text) = rig.run(line).await;
            assert!(!succeeded && text.contains("the private key is encrypted"), "{line}: {text}");
        }
    }
}

#[tokio::test]
async fn x509_v1_certificates_authenticate_clients_but_cannot_sign_other_certs() {
    let (rig, ca) = (Rig::start().await, Issuer::version_1("ca", p521_key()));
    let (folder, port) = (rig.folder.path().display(), free_ports());
    let user = Issuer::version_1("joe", p521_key());
    let user_key = KeyPair::from_pem(&user.pair.key).expect("a key");
    let joe = ca.issue_version_1(&[cn("joe")], &user_key);
    rig.write("ca.crt", &ca.pair.certificate);
    rig.write_pair("server", &ca.issue(&[cn("server")]));
    rig.write_pair("joe", &joe);
    // This setup makes the store use TLS 1.2 and the API server TLS 1.3.
    let tls = format!(
        "--cert-file {folder}/server.crt --key-file {folder}/server.key --client-cert-auth \
         --trusted-ca-file {folder}/ca.crt --tls-max-version TLS1.2"
    );
    let _store = start_tls_member(&rig.path("secure"), port, &tls).await;
    let url = format!("https://127.0.0.1:{port}");
    let put =
        format!("{CTL} --endpoints {url} --cacert ca.crt --cert joe.crt --key joe.key put a b");
    assert_eq!(rig.run(&put).await, (true, String::new()));

    let line = format!(
        "apiserver --etcd-servers={url} --bind-address=127.0.0.1 --secure-port={} \
         --etcd-cafile=ca.crt --etcd-certfile=joe.crt --etcd-keyfile=joe.key --cert-dir=pki \
         --client-ca-file=ca.crt --tls-cert-file=server.crt --tls-private-key-file=server.key",
        rig.port
    );
    let _server = rig.start_until(&line, rig.port, "ready to serve").await;
    let mut forged = user.issue(&[org("system:masters"), cn("root")]);
    forged.certificate += &joe.certificate;
    for (pair, wanted) in [(&forged, "401"), (&joe, "joe")] {
        let mut client = Client::connect(rig.port, Some(&ca.pair.certificate), Some(pair)).await;
        assert_eq!(client.whoami(&[]).await, wanted);
    }

    let files = json!({"client-certificate": "joe.crt", "client-key": "joe.key"});
    let cluster = json!({"server": format!("https://127.0.0.1:{}", rig.port),
        "certificate-authority": "ca.crt"});
    rig.write("kubeconfig", &format_kubeconfig(&cluster, &files));
    let line = "controllers --kubeconfig=kubeconfig --leader-elect=false --secure-port=0";
    let _controllers =
        rig.command(line).stderr(std::process::Stdio::null()).spawn().expect("it starts");
    let mut client = Client::connect(rig.port, None, Some(&joe)).await;
    eventually("the controllers work", async || {
        let (code, _) = client.get("/api/v1/namespaces/default/serviceaccounts/default").await;
        (code == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn the_key_exchange_is_post_quantum() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("").await;
    let stream = dial(rig.port, None, None).await;
    let group = stream.get_ref().1.negotiated_key_exchange_group().expect("a handshake");
    assert_eq!(group.name(), rustls::NamedGroup::X25519MLKEM768);
}
