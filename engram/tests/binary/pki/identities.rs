//! Tests which user identity is derived from a certificate, a signing request or a header.

use rcgen::KeyPair;
use rig::x509::{
    DAY, Issuer, Pair, UTF8, alternative_names, attribute, bmp, cn, der, name, now, org, request,
};
use serde_json::{Value, json};

use crate::support::*;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const KUBELET: &str = "kube-apiserver-client-kubelet";

async fn submit(admin: &mut Client, object: &str, signer: &str, request: &str) -> (u16, Value) {
    let spec = json!({
        "request": to_base64(request), "signerName": format!("kubernetes.io/{signer}"),
        "usages": ["client auth", "digital signature"],
    });
    let object = json!({"metadata": {"name": object}, "spec": spec});
    admin.send(&format!("POST {REQUESTS}"), &[], &object).await
}

#[tokio::test]
async fn the_signer_signs_only_the_name_that_was_approved() {
    let (folder, dev, _) = dev_cluster(&["--sim-nodes", "0"]).await;
    let mut admin =
        Client::from_kubeconfig(dev.port + 300, &folder.path().join("kubeconfig")).await;
    let (other, node) = ("system:kube-controller-manager", "system:node:n1");
    let subjects = [
        vec![org("system:nodes"), cn(other), cn(node)],
        vec![org("system:nodes"), [cn(other), cn(node)].concat()],
        vec![cn(other), bmp(10, "system:nodes"), bmp(3, node)],
    ];
    for (index, subject) in subjects.iter().enumerate() {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let request = request(&name(subject), &[], &key);
        assert_eq!(submit(&mut admin, &format!("r{index}"), KUBELET, &request).await.0, 201);
        let certificate = eventually("the request is signed", async || {
            let (_, object) = admin.get(&format!("{REQUESTS}/r{index}")).await;
            object["status"].get("certificate").map(from_base64)
        });
        let pair = Pair { certificate: certificate.await, key: key.serialize_pem() };
        let mut holder = Client::connect(dev.port + 300, None, Some(&pair)).await;
        assert_eq!(holder.whoami(&[]).await, "system:node:n1 system:nodes", "{index}");
        // The other name must be absent, because other programs may read the first common name.
        let der = credentials::pem::certificates(pair.certificate.as_bytes()).expect("PEM");
        assert!(!String::from_utf8_lossy(&der[0]).contains(other), "{index}");
    }
}

#[tokio::test]
async fn signing_requests_with_hidden_or_unreadable_names_are_rejected() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("").await;
    let mut admin = rig.admin().await;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let with_subject = |first: Vec<u8>| request(&name(&[first, cn("joe")]), &[], &key);
    let with_extensions = |list: &[&[u8]]| request(&name(&[cn("joe")]), list, &key);
    let host = alternative_names(&[b"\x82\x01a"]);
    let valid = with_extensions(&[&host]);
    let table = [
        ("valid", valid.clone(), 201),
        ("bmp-group", with_subject(bmp(10, "system:masters")), 403),
        ("joined-group", with_subject([org("zoo"), org("system:masters")].concat()), 403),
        ("not-utf8", with_subject(attribute(10, UTF8, b"\xff")), 422),
        ("not-a-string", with_subject(attribute(10, 0x04, b"system:masters")), 422),
        ("other-class", with_subject(attribute(10, 0x80 | UTF8, b"dev")), 422),
        ("not-printable", with_subject(attribute(10, 0x13, b"a_b")), 422),
        ("half-a-character", with_subject(attribute(10, 0x1e, b"\0a\0")), 422),
        ("trailing-bytes", with_subject([org("dev"), vec![0x30]].concat()), 422),
        ("names-twice", with_extensions(&[&host, &host]), 422),
        ("name-not-ascii", with_extensions(&[&alternative_names(&[b"\x82\x02\xc3\xb3"])]), 422),
        ("short-address", with_extensions(&[&alternative_names(&[b"\x87\x01a"])]), 422),
        ("cut-names", with_extensions(&[&alternative_names(&[b"\x82\x01a\x82\x05b"])]), 422),
        ("damaged-block", valid.replacen("END CERTIFICATE", "END", 1) + &valid, 422),
    ];
    let mut wrong = Vec::new();
    for (object, request, wanted) in table {
        let (code, _) = submit(&mut admin, object, "kube-apiserver-client", &request).await;
        if code != wanted {
            wrong.push((object, code));
        }
    }
    assert_eq!(wrong, []);
}

#[tokio::test]
async fn client_certificates_are_read_as_go_reads_them() {
    let (rig, ca) = (Rig::start().await, Issuer::new("users"));
    rig.write("users.crt", &ca.pair.certificate);
    let _server = rig.apiserver("--client-ca-file=users.crt").await;
    let connect =
        async |subject: &[Vec<u8>]| Client::connect(rig.port, None, Some(&ca.issue(subject))).await;
    let uid = |value: &[u8]| {
        der(0x30, &[b"\x06\x09\x2b\x06\x01\x04\x01\x83\xc2\x53\x02", &der(UTF8, &[value])])
    };
    let table = [
        (vec![cn("root"), cn("joe")], "joe"),
        (vec![[org("z"), org("a"), cn("root"), cn("joe")].concat()], "joe z a"),
        (vec![cn("root"), bmp(3, "józef"), bmp(10, "dev")], "józef dev"),
        (vec![attribute(3, 0x14, b"j\xf3zef"), attribute(10, 0x16, b"a@b")], "józef a@b"),
        (vec![cn("joe"), attribute(10, UTF8, b"\xff")], "401"),
        (vec![cn("root"), attribute(3, 0x04, b"joe")], "401"),
        (vec![cn("joe"), uid(b"1"), uid(b"2")], "401"),
    ];
    for (subject, wanted) in table {
        assert_eq!(connect(&subject).await.whoami(&[]).await, wanted, "{subject:?}");
    }
    let user = connect(&[cn("joe"), uid(b"7")]).await.user_info(&[]).await;
    assert_eq!(user.expect("a user")["uid"], "7");
    // An empty common name identifies no user, so the certificate's groups are ignored.
    let mut nameless = connect(&[org("system:masters"), cn("root"), cn("")]).await;
    assert_eq!(nameless.get("/version").await.0, 200);
    assert_ne!(nameless.get("/api/v1/secrets").await.0, 200);
}

#[tokio::test]
async fn a_certificate_that_expires_during_its_connection_gets_401() {
    let rig = Rig::start().await;
    let (ca, expired) = (Issuer::new("users"), Issuer::valid_during("old", 0..now() - DAY));
    rig.write("users.crt", &format!("{}{}", ca.pair.certificate, expired.pair.certificate));
    let _server = rig.apiserver("--client-ca-file=users.crt").await;
    // On a slow machine the first request may be too late; the next certificate lasts longer.
    let mut seconds = 1;
    let mut client = eventually("a short certificate authenticates", async || {
        seconds *= 2;
        let pair = ca.issue_during(&[cn("joe")], now() - DAY..now() + seconds);
        let mut client = Client::connect(rig.port, None, Some(&pair)).await;
        (client.whoami(&[]).await == "joe").then_some(client)
    })
    .await;
    wait_until("it expires", async || client.whoami(&[]).await == "401").await;
    let mut of_expired_ca =
        Client::connect(rig.port, None, Some(&expired.issue(&[cn("joe")]))).await;
    assert_eq!(of_expired_ca.whoami(&[]).await, "401");
}

#[tokio::test]
async fn identity_headers_are_read_as_utf8_or_rejected() {
    let (rig, proxies) = (Rig::start().await, Issuer::new("proxies"));
    rig.write("proxies.crt", &proxies.pair.certificate);
    rig.write("tokens", "sécret,ann,1\n");
    let flags = "--token-auth-file=tokens --requestheader-client-ca-file=proxies.crt \
                 --requestheader-allowed-names=proxy --requestheader-username-headers=X-User \
                 --requestheader-group-headers=X-Group";
    let _server = rig.apiserver(flags).await;
    let (user, group, jozef) = ("impersonate-user", "impersonate-group", "józef".as_bytes());
    let mut admin = rig.admin().await;
    let table: [(Headers<'_>, &str); 8] = [
        (&[(user, jozef)], "józef"),
        (&[(user, b"joe"), (group, "łódź".as_bytes()), (group, b"dev")], "joe łódź dev"),
        (&[(user, b"joe"), (user, b"root")], "joe"),
        (&[(user, b"j\xf3zef")], "400"),
        (&[(user, b"joe"), (group, b"\xff")], "400"),
        (&[(user, b"joe"), ("impersonate-uid", b"\xff")], "400"),
        (&[(user, b"joe"), ("impersonate-extra-a", b"\xff")], "400"),
        (&[(user, b"joe"), ("impersonate-extra-%ff", b"a")], "400"),
    ];
    for (headers, wanted) in table {
        assert_eq!(admin.whoami(headers).await, wanted, "{headers:?}");
    }
    let extra: Headers<'_> =
        &[(user, b"joe"), ("impersonate-extra-a", jozef), ("impersonate-extra-%61", b"x")];
    assert_eq!(
        admin.user_info(extra).await.expect("a user")["extra"],
        json!({"a": ["józef", "x"]})
    );

    let mut client = Client::connect(rig.port, None, None).await;
    assert_eq!(client.whoami(&[("authorization", "Bearer sécret".as_bytes())]).await, "ann");
    let unreadable: Headers<'_> = &[("authorization", b"Bearer \xff")];
    assert_eq!(client.send("GET /version", unreadable, &Value::Null).await.0, 401);

    let table: [(&[Vec<u8>], Headers<'_>, &str); 4] = [
        (&[cn("other"), cn("proxy")], &[("x-user", jozef), ("x-group", b"dev")], "józef dev"),
        (&[cn("proxy"), cn("other")], &[("x-user", b"root")], "401"),
        (&[cn("proxy")], &[("x-user", b""), ("x-user", b"root")], "401"),
        (&[cn("proxy")], &[("x-user", b"joe"), ("x-group", b"\xff")], "401"),
    ];
    for (subject, headers, wanted) in table {
        let mut proxy = Client::connect(rig.port, None, Some(&proxies.issue(subject))).await;
        assert_eq!(proxy.whoami(headers).await, wanted, "{headers:?}");
    }
}

#[tokio::test]
async fn the_store_takes_the_last_common_name_as_its_user() {
    let (mut rig, ca) = (Rig::start().await, Issuer::new("ca"));
    rig.write_pair("ca", &ca.pair);
    rig.write_pair("server", &ca.issue(&[cn("server")]));
    let (port, folder) = (free_ports(), rig.folder.path().display().to_string());
    let tls = format!(
        "--cert-file {folder}/server.crt --key-file {folder}/server.key --client-cert-auth \
         --trusted-ca-file {folder}/ca.crt"
    );
    rig.store = start_tls_member(&rig.path("secure"), port, &tls).await;
    let ctl = async |subject: &[Vec<u8>], line: &str| {
        rig.write_pair("user", &ca.issue(subject));
        let tls = "--cacert ca.crt --cert user.crt --key user.key";
        let ctl = "ctl --dial-timeout=30s --command-timeout=30s";
        rig.run(&format!("{ctl} --endpoints https://127.0.0.1:{port} {tls} {line}")).await
    };
    for line in
        ["user add root --no-password", "role add root", "user grant-role root root", "auth enable"]
    {
        assert!(ctl(&[cn("root")], line).await.0, "{line}");
    }
    let (is_allowed, text) = ctl(&[cn("root"), cn("joe")], "put a b").await;
    assert!(!is_allowed && text.contains("permission denied"), "{text}");
    let (is_allowed, text) = ctl(&[cn("joe"), bmp(3, "root")], "put a b").await;
    assert!(is_allowed, "{text}");
}
