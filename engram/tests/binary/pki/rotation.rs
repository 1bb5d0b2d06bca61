//! Certificates that are replaced or renewed while the API server and the controllers run.

use credentials::digest::sha256_hex;
use credentials::{Authority, Certificate, CertificateRequest, SigningKey, Terms, pem};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use rig::x509::{DAY, Issuer, Pair, cn, now, org};
use serde_json::json;

use crate::support::*;

async fn served_certificate(port: u16) -> String {
    let stream = dial(port, None, None).await;
    pem::encode("CERTIFICATE", &stream.get_ref().1.peer_certificates().expect("a chain")[0])
}

/// Returns the lines of `/metrics` about certificates.
async fn expiries(port: u16, user: &Pair) -> Vec<String> {
    let stream = TokioIo::new(dial(port, None, Some(user)).await);
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(stream).await.expect("HTTP");
    tokio::spawn(connection);
    let request = hyper::Request::get("/metrics").header("host", "127.0.0.1").body(String::new());
    let response = sender.send_request(request.expect("a request")).await.expect("a response");
    let page = response.collect().await.expect("a whole body").to_bytes();
    let page = String::from_utf8_lossy(&page);
    let name = "engram_certificate_expiration_timestamp_seconds";
    page.lines().filter_map(|line| line.strip_prefix(name)).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_new_serving_certificate_is_used_only_once_its_key_is_also_replaced() {
    let (rig, ca, later_ca) = (Rig::start().await, Issuer::new("first"), Issuer::new("later"));
    let (old, new) = (ca.issue(&[cn("old")]), later_ca.issue(&[cn("new")]));
    rig.write_pair("server", &old);
    let flags = "--tls-cert-file=server.crt --tls-private-key-file=server.key";
    let _server = rig.apiserver(flags).await;

    rig.write("server.crt", &new.certificate);
    // The server reads its files every second, so within three seconds it has seen the new
    // certificate without its key.
    let until = now() + 3;
    eventually("the old pair stays", async || {
        assert_eq!(served_certificate(rig.port).await, old.certificate);
        (now() >= until).then_some(())
    })
    .await;

    rig.write("server.key", &new.key);
    eventually("the new pair is served, and the kubeconfig trusts it", async || {
        let (cas, _) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
        let is_served = served_certificate(rig.port).await == new.certificate;
        (is_served && cas.contains(&new.certificate)).then_some(())
    })
    .await;
    assert_eq!(rig.admin().await.whoami(&[]).await, "engram-admin system:masters");
}

#[tokio::test]
async fn a_removed_ca_is_not_trusted_even_on_an_open_connection() {
    let rig = Rig::start().await;
    let [users, proxies, new_users, new_proxies] = ["a", "b", "c", "d"].map(Issuer::new);
    rig.write("users.crt", &users.pair.certificate);
    rig.write("proxies.crt", &proxies.pair.certificate);
    let flags = "--client-ca-file=users.crt --requestheader-client-ca-file=proxies.crt \
                 --requestheader-username-headers=X-User";
    let _server = rig.apiserver(flags).await;
    let connect =
        async |ca: &Issuer| Client::connect(rig.port, None, Some(&ca.issue(&[cn("ann")]))).await;
    let (mut user, mut proxy) = (connect(&users).await, connect(&proxies).await);
    let header: &[(&str, &[u8])] = &[("X-User", b"bob")];
    assert_eq!(user.whoami(&[]).await, "ann");
    assert_eq!(proxy.whoami(header).await, "bob");

    // A half-written file leaves its previous CAs in effect, and does not block the reload of the
    // other file.
    rig.write("users.crt", &new_users.pair.certificate[..100]);
    rig.write("proxies.crt", &new_proxies.pair.certificate);
    wait_until("the old proxy is rejected", async || proxy.whoami(header).await == "401").await;
    assert_eq!(connect(&new_proxies).await.whoami(header).await, "bob");
    assert_eq!(user.whoami(&[]).await, "ann");

    rig.write("users.crt", &new_users.pair.certificate);
    wait_until("the old user is rejected", async || user.whoami(&[]).await == "401").await;
    assert_eq!(connect(&new_users).await.whoami(&[]).await, "ann");
}

#[tokio::test]
async fn every_certificate_file_is_reloaded_and_its_expiry_metric_is_updated() {
    let rig = Rig::start().await;
    let write = |end: i64| {
        let ca = Issuer::valid_during("ca", now() - DAY..end);
        rig.write("ca.crt", &ca.pair.certificate);
        let pair = ca.issue_during(&[cn("ann")], now() - DAY..end - 1);
        rig.write_pair("own", &pair);
        pair
    };
    let (first_end, second_end) = (now() + 2 * DAY, now() + 200 * DAY);
    let user = write(first_end);
    let flags = "--tls-cert-file=own.crt --tls-private-key-file=own.key --client-ca-file=ca.crt \
                 --proxy-client-cert-file=own.crt --proxy-client-key-file=own.key \
                 --requestheader-client-ca-file=ca.crt --kubelet-certificate-authority=ca.crt \
                 --kubelet-client-certificate=own.crt --kubelet-client-key=own.key \
                 --etcd-cafile=ca.crt --etcd-certfile=own.crt --etcd-keyfile=own.key";
    let warning = "a certificate expires soon";
    let _server = rig.start_until(&rig.apiserver_line(flags), rig.port, warning).await;
    let wanted = |end: i64| {
        let own = [
            ("client", "server"),
            ("etcd", "client"),
            ("front-proxy", "client"),
            ("kubelet", "client"),
        ];
        let lines = own.into_iter().flat_map(|(listener, usage)| {
            [("ca", end), (usage, end - 1)]
                .map(|(usage, end)| format!("{{listener=\"{listener}\",usage=\"{usage}\"}} {end}"))
        });
        lines.collect::<Vec<_>>()
    };
    let has =
        async |user: &Pair, end| (expiries(rig.port, user).await == wanted(end)).then_some(());
    eventually("the first files are reported", async || has(&user, first_end).await).await;
    let user = write(second_end);
    eventually("the second files are reported", async || has(&user, second_end).await).await;
}

#[tokio::test]
async fn the_controllers_reload_the_certificates_in_their_kubeconfig() {
    let (rig, old, new) = (Rig::start().await, Issuer::new("old"), Issuer::new("new"));
    let switch_to = |ca: &Issuer| {
        let user = ca.issue(&[org("system:masters"), cn("controllers")]);
        let cluster = json!({"server": format!("https://127.0.0.1:{}", rig.port),
            "certificate-authority-data": to_base64(&ca.pair.certificate)});
        let credentials = json!({"client-certificate-data": to_base64(&user.certificate),
            "client-key-data": to_base64(&user.key)});
        rig.write("kubeconfig", &format_kubeconfig(&cluster, &credentials));
        rig.write("ca.crt", &ca.pair.certificate);
        rig.write_pair("server", &ca.issue(&[cn("api")]));
        user
    };
    let old_user = switch_to(&old);
    let flags =
        "--tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt";
    let _server = rig.apiserver(flags).await;
    let line = "controllers --kubeconfig=kubeconfig --leader-elect=false --secure-port=0";
    let _controllers =
        rig.command(line).stderr(std::process::Stdio::null()).spawn().expect("it starts");
    let wait_for_account = async |client: &mut Client, namespace: &str| {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/default");
        wait_until("the controllers work", async || client.get(&path).await.0 == 200).await;
    };
    let mut client = Client::connect(rig.port, None, Some(&old_user)).await;
    wait_for_account(&mut client, "default").await;

    let new_user = switch_to(&new);
    wait_until("the old CA is gone", async || client.whoami(&[]).await == "401").await;
    let mut client = Client::connect(rig.port, None, Some(&new_user)).await;
    let namespace = json!({"metadata": {"name": "later"}});
    assert_eq!(client.send("POST /api/v1/namespaces", &[], &namespace).await.0, 201);
    wait_for_account(&mut client, "later").await;
}

#[tokio::test]
async fn the_controllers_warn_of_expiry_and_report_the_expiry_of_reloaded_files() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("").await;
    let write = |end: i64| rig.write_pair("signer", &Issuer::valid_during("ca", 0..end).pair);
    let (first_end, second_end) = (now() + 2 * DAY, now() + 200 * DAY);
    write(first_end);
    let port = rig.port + 200;
    let line = format!(
        "controllers --kubeconfig=pki/admin.kubeconfig --leader-elect=false --secure-port={port} \
         --authorization-always-allow-paths=/metrics --root-ca-file=signer.crt \
         --cluster-signing-cert-file=signer.crt --cluster-signing-key-file=signer.key"
    );
    let warning = "a certificate expires soon";
    let _controllers = rig.start_until(&line, port, warning).await;
    let (_, admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
    write(second_end);
    let lines = eventually("the new CA is reported", async || {
        let lines = expiries(port, &admin).await;
        let has = |it| lines.contains(&format!("{{listener=\"{it}\",usage=\"ca\"}} {second_end}"));
        (has("root-ca") && has("signer")).then_some(lines)
    })
    .await;
    let of_kubeconfig = lines.iter().filter(|line| line.contains("listener=\"apiserver\""));
    assert_eq!(of_kubeconfig.count(), 2, "{lines:?}");
}

#[tokio::test]
async fn dev_switches_to_a_new_ca_in_its_certificate_folder() {
    let (rig, ca) = (Rig::start().await, Issuer::new("company"));
    let ports = free_ports();
    let _dev = start_dev(&rig.path("dev"), ports, &["--sim-nodes", "1"]).await;
    rig.write_pair("dev/kubernetes/ca", &ca.pair);
    let signer = Certificate::from_pem(&ca.pair.certificate).expect("a CA");
    let is_new = |pem: &str| Certificate::from_pem(pem).is_some_and(|it| it.is_signed_by(&signer));
    eventually("the kubeconfig and the serving certificate are renewed", async || {
        let (_, admin) = read_kubeconfig(&rig.path("dev/kubeconfig"));
        (is_new(&admin.certificate) && is_new(&served_certificate(ports + 300).await)).then_some(())
    })
    .await;
    let mut client = Client::from_kubeconfig(ports + 300, &rig.path("dev/kubeconfig")).await;
    eventually("only the new CA is published", async || {
        let (_, map) = client.get("/api/v1/namespaces/default/configmaps/kube-root-ca.crt").await;
        let all = pem::certificates(map["data"]["ca.crt"].as_str()?.as_bytes()).ok()?;
        (all == pem::certificates(ca.pair.certificate.as_bytes()).ok()?).then_some(())
    })
    .await;
}

/// Returns a 300-day certificate, as the API server issues it, that is due for renewal at `due_at`.
fn own_certificate(ca: &Issuer, name: &str, due_at: i64) -> Pair {
    let key = ca.issue(&[]).key;
    let public = SigningKey::from_pem(&key).expect("a key").public().clone();
    let digest = sha256_hex(&[b"engram cert-dir", &public.to_der()[..]].concat());
    let serial = std::array::from_fn(|at| match at {
        0 => 1,
        _ => u8::from_str_radix(&digest[2 * at - 2..2 * at], 16).expect("hex digits"),
    });
    // The signer backdates the certificate by five minutes.
    let now_seconds = due_at - 200 * DAY + 300;
    let terms = Terms { usages: &[], now_seconds, seconds: 300 * DAY, serial };
    let request = CertificateRequest::new(name, Vec::new(), Vec::new()).with_key(&public);
    let signer = Authority::from_pem(&ca.pair.certificate, &ca.pair.key).expect("a CA");
    Pair { certificate: signer.sign(&request, &terms).expect("signed"), key }
}

#[tokio::test]
async fn a_running_server_renews_only_self_issued_certificates_that_are_due() {
    let (rig, ca) = (Rig::start().await, Issuer::new("engram-ca"));
    rig.write_pair("pki/ca", &ca.pair);
    let operators = ca.issue_during(&[cn("api")], (now() - 300 * DAY) | 1..now() + DAY);
    rig.write_pair("pki/apiserver", &operators);
    rig.write_pair("pki/controller-manager", &own_certificate(&ca, "not-due", now() + DAY));
    rig.write_pair("pki/admin", &own_certificate(&ca, "due", now() + 4));
    let before = rig.cert_dir();
    let _server = rig.apiserver("").await;
    eventually("the kubeconfig has a new certificate", async || {
        let (_, admin) = read_kubeconfig(&rig.path("pki/admin.kubeconfig"));
        let end = Certificate::from_pem(&admin.certificate).expect("valid").validity.end;
        (end > now() + 360 * DAY).then_some(())
    })
    .await;
    assert_eq!(rig.admin().await.whoami(&[]).await, "engram-admin system:masters");
    for (name, text) in before {
        let is_kept = std::fs::read_to_string(rig.path("pki").join(&name)).expect("a file") == text;
        assert_eq!(is_kept, !name.starts_with("admin."), "{name}");
    }
}

#[tokio::test]
async fn a_ca_copied_into_the_cert_dir_of_a_running_server_is_not_trusted() {
    let (rig, company) = (Rig::start().await, Issuer::new("company"));
    let [old, new] = ["old", "new"].map(Issuer::new);
    rig.write("users.crt", &old.pair.certificate);
    let _server = rig.apiserver("--client-ca-file=users.crt").await;
    let mut admin = rig.admin().await;
    let whoami = async |ca: &Issuer| {
        Client::connect(rig.port, None, Some(&ca.issue(&[cn("ann")]))).await.whoami(&[]).await
    };

    std::fs::remove_file(rig.path("pki/ca.key")).expect("removed");
    rig.write("pki/ca.crt", &company.pair.certificate);
    rig.write("users.crt", &new.pair.certificate);
    wait_until("the CAs are reloaded", async || whoami(&new).await == "ann").await;
    assert_eq!(whoami(&company).await, "401");
    assert_eq!(admin.whoami(&[]).await, "engram-admin system:masters");
}

#[tokio::test]
async fn a_certificate_file_that_hangs_delays_no_request() {
    let (rig, ca) = (Rig::start().await, Issuer::new("cluster"));
    rig.write_pair("server", &ca.issue(&[cn("api")]));
    let flags = "--tls-cert-file=server.crt --tls-private-key-file=server.key";
    let _server = rig.apiserver(flags).await;
    let made = std::process::Command::new("mkfifo").arg(rig.path("pipe")).status();
    assert!(made.expect("mkfifo runs").success());
    std::fs::rename(rig.path("pipe"), rig.path("server.crt")).expect("renamed");
    // Opening a pipe for writing succeeds once the server is reading it, and the server's read
    // blocks while the pipe stays open.
    let _pipe = eventually("the server reads the pipe", async || {
        tokio::net::unix::pipe::OpenOptions::new().open_sender(rig.path("server.crt")).ok()
    })
    .await;
    let user = async { rig.admin().await.whoami(&[]).await };
    let user = tokio::time::timeout(TIMEOUT, user).await;
    assert_eq!(user.expect("a response in time"), "engram-admin system:masters");
}

#[tokio::test]
async fn a_rejected_client_certificate_is_logged_with_the_reason() {
    let (rig, ca) = (Rig::start().await, Issuer::new("cluster"));
    rig.write("users.crt", &ca.pair.certificate);
    let mut server = rig.command(&rig.apiserver_line("--client-ca-file=users.crt"));
    let log = std::fs::File::create(rig.path("log")).expect("created");
    let _server = server.stderr(log).spawn().expect("it starts");
    let logged = async |text: &str| wait_for_log_line(&rig.path("log"), &[text]).await;
    logged("ready to serve").await;
    let expired = ca.issue_during(&[cn("ann")], now() - 2 * DAY..now() - DAY);
    assert_eq!(Client::connect(rig.port, None, Some(&expired)).await.whoami(&[]).await, "401");
    logged("rejected a client certificate").await;
    logged("certificate expired").await;
}

#[tokio::test]
async fn dev_keeps_working_when_the_operator_renews_its_serving_certificate() {
    let (rig, ca) = (Rig::start().await, Issuer::new("company"));
    rig.write_pair("dev/kubernetes/apiserver", &ca.issue(&[cn("old")]));
    let ports = free_ports();
    let _dev = start_dev(&rig.path("dev"), ports, &["--sim-nodes", "1"]).await;
    let (_, admin) = read_kubeconfig(&rig.path("dev/kubeconfig"));
    let mut client = Client::connect(ports + 300, None, Some(&admin)).await;
    eventually("the folder's CA is published", async || {
        let (_, list) = client.get("/apis/certificates.k8s.io/v1/clustertrustbundles").await;
        (list["items"].as_array()?.len() == 1).then_some(())
    })
    .await;

    let new = ca.issue(&[cn("new")]);
    rig.write_pair("dev/kubernetes/apiserver", &new);
    wait_until("the new certificate is served", async || {
        served_certificate(ports + 300).await == new.certificate
    })
    .await;
    // Create enough pods to force new connections to the API server.
    let labels = json!({"app": "web"});
    let pod = json!({"metadata": {"labels": labels},
        "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let set = json!({"metadata": {"name": "web"},
        "spec": {"replicas": 30, "selector": {"matchLabels": labels}, "template": pod}});
    let path = "/apis/apps/v1/namespaces/default/replicasets";
    assert_eq!(client.send(&format!("POST {path}"), &[], &set).await.0, 201);
    wait_until("the pods are ready", async || {
        client.get(&format!("{path}/web")).await.1["status"]["readyReplicas"] == 30
    })
    .await;
}
