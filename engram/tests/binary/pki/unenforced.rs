//! A setting that would grant access if it were ignored takes effect or stops the start.

use rig::x509::{Issuer, cn};
use serde_json::{Value, json};

use crate::support::*;

const FILE: &str = "--admission-control-config-file=admission.yaml";

fn write_plugins(rig: &Rig, plugins: &str) {
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration";
    rig.write("admission.yaml", &format!("{head}\nplugins: [{plugins}]"));
}

async fn assert_rejected(rig: &Rig, flags: &str, message: &str) {
    let (has_succeeded, error) = rig.run(&rig.apiserver_line(flags)).await;
    assert!(!has_succeeded && error.contains(message), "{message}: {error}");
}

#[tokio::test]
async fn each_unenforced_protection_stops_the_start_until_it_is_waived() {
    let rig = Rig::start().await;
    write_plugins(
        &rig,
        "{name: PodSecurty, path: a}, {name: PodSecurity}, {name: PodSecurity, path: b}, \
         {name: PodNodeSelector, configuration: {podNodeSelectorConfig: {}}}, \
         {name: PodTolerationRestriction, configuration: {whiteList: [], kind: Configuration, \
         apiVersion: podtolerationrestriction.admission.k8s.io/v1alpha1}}",
    );
    let mut flags = format!(
        "{FILE} --service-account-signing-endpoint=signer.sock --admission-control=AlwaysDeny \
         --feature-gates=WatchList=false,ProcMountType=true,kube:PodCertificateRequest=false \
         --runtime-config=batch/v1/CronJobs=false,api/al=false,extensions/v1beta1=false \
         --enable-admission-plugins=NodeRestrictions,LimitRanger,EventRateLimit,NamespaceExists \
         --enable-admission-plugins=PodNodeSelector,PodTolerationRestriction \
         --disable-admission-plugins=LimitRanger --emulated-version=1.36"
    );
    let names = "service-account-signing-endpoint emulated-version PodCertificateRequest api/al \
                 batch/v1/CronJobs NodeRestrictions LimitRanger AlwaysDeny EventRateLimit \
                 PodSecurty PodSecurity PodNodeSelector PodTolerationRestriction";
    for name in names.split(' ') {
        let waiver = format!(" --allow-unenforced={name}");
        assert_rejected(&rig, &flags, &waiver).await;
        flags += &waiver;
    }
    let _server = rig.apiserver(&flags).await;
}

#[tokio::test]
async fn unusable_settings_of_a_protection_stop_the_start() {
    let rig = Rig::start().await;
    let flags = format!("{FILE} --enable-admission-plugins=ImagePolicyWebhook");
    rig.write("exec", "users: [{name: '*', user: {exec: {command: a}}}]");
    for (name, settings, message) in [
        ("ImagePolicy", "null", "ImagePolicyWebhook needs its settings"),
        ("ImagePolicy", "{}", "missing field `imagePolicy`"),
        ("ImagePolicy", "{imagePolicy: {kubeConfigFile: a}}", "cannot read a"),
        ("ImagePolicy", "{imagePolicy: {kubeConfigFile: a, allowTTL: 1801}}", "allowTTL must"),
        ("ImagePolicy", "{imagePolicy: {}, imagePolicy: {}}", "strict decoding error"),
        ("ValidatingAdmission", "{kubeConfigFile: exec}", "exec: is not supported"),
    ] {
        write_plugins(&rig, &format!("{{name: {name}Webhook, configuration: {settings}}}"));
        assert_rejected(&rig, &flags, message).await;
    }
    assert_rejected(&rig, "--requestheader-allowed-names=,", "only blank names").await;
}

#[tokio::test]
async fn admission_control_flag_enables_its_plugins() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("--admission-control=DenyServiceExternalIPs").await;
    let spec = json!({"ports": [{"port": 80}], "externalIPs": ["192.0.2.1"]});
    let service = json!({"metadata": {"name": "a"}, "spec": spec});
    let line = "POST /api/v1/namespaces/default/services";
    assert_eq!(rig.admin().await.send(line, &[], &service).await.0, 403);
}

#[tokio::test]
async fn only_the_listed_key_exchanges_are_used() {
    let rig = Rig::start().await;
    let _server = rig.apiserver("--tls-curve-preferences=24,25").await;
    let stream = dial(rig.port, None, None).await;
    let group = stream.get_ref().1.negotiated_key_exchange_group().expect("negotiated");
    assert_eq!(u16::from(group.name()), 24);
    assert_rejected(&rig, "--tls-curve-preferences=25", "at least one of").await;
}

#[tokio::test]
async fn clusters_of_the_kubeconfigs_for_reviews_decide_who_reads_metrics() {
    let (guest, host) = tokio::join!(Rig::start(), Rig::start());
    guest.write("tokens", "guest,guest,1,system:masters\n");
    host.write("tokens", "host,host,1\n");
    let _servers = tokio::join!(
        guest.apiserver("--token-auth-file=tokens --authorization-mode=RBAC"),
        host.apiserver("--token-auth-file=tokens")
    );
    let (port, own) = (guest.port + 100, "pki/admin.kubeconfig");
    let other = host.path(own).display().to_string();
    for (authentication, authorization, codes) in [
        ("", &*other, [401, 200]),
        (&*other, "", [401, 200]),
        (&*other, own, [401, 403]),
        (own, own, [200, 401]),
    ] {
        let line = format!(
            "controllers --controllers=ttl --secure-port={port} --kubeconfig={own} \
             --authentication-kubeconfig={authentication} \
             --authorization-kubeconfig={authorization}"
        );
        let mut controllers = guest.start_until(&line, port, "serving health checks").await;
        for (token, code) in ["Bearer guest", "Bearer host"].into_iter().zip(codes) {
            let mut client = Client::connect(port, None, None).await;
            let headers = [("authorization", token.as_bytes())];
            let found = client.send("GET /metrics", &headers, &Value::Null).await.0;
            assert_eq!(found, code, "{token}: {line}");
        }
        controllers.kill().await;
    }
}

#[tokio::test]
async fn store_accepts_only_the_common_names_in_its_configuration_file() {
    let (rig, ca) = (Rig::start().await, Issuer::new("ca"));
    rig.write("ca.crt", &ca.pair.certificate);
    for name in ["server", "ann", "bob"] {
        rig.write_pair(name, &ca.issue(&[cn(name)]));
    }
    let url = format!("https://127.0.0.1:{}", rig.port);
    let file = json!({
        "listen-client-urls": url, "advertise-client-urls": url,
        "listen-peer-urls": format!("http://127.0.0.1:{}", rig.port + 1),
        "client-transport-security": {
            "cert-file": "server.crt", "key-file": "server.key", "trusted-ca-file": "ca.crt",
            "allowed-cn": ["ann"],
        },
    });
    rig.write("etcd.yaml", &file.to_string());
    let _store =
        rig.start_until("server --config-file=etcd.yaml", rig.port, "ready to serve").await;
    for (name, timeout, is_allowed) in [("ann", "30s", true), ("bob", "2s", false)] {
        let line = format!(
            "ctl --endpoints={url} --dial-timeout={timeout} --command-timeout={timeout} \
             --cacert=ca.crt --cert={name}.crt --key={name}.key get a"
        );
        let (has_succeeded, error) = rig.run(&line).await;
        assert_eq!(has_succeeded, is_allowed, "{name}: {error}");
    }
}

#[tokio::test]
async fn repeated_key_in_the_encryption_configuration_stops_the_start() {
    let rig = Rig::start().await;
    let file = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
                resources: [{resources: [secrets], resources: [pods], providers: [identity: {}]}]";
    rig.write("keys.yaml", file);
    assert_rejected(&rig, "--encryption-provider-config=keys.yaml", "strict decoding error").await;
}
