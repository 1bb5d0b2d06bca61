//! Tests that servers renew their certificates, and accept none that has expired.

use std::time::{Duration, SystemTime};

use credentials::{Authority, CertificateRequest, SigningKey, Terms};
use rcgen::{DnType, DnValue, KeyPair};
use rustix::process::Signal;
use serde_json::json;

use super::revocation::{WATCH, assert_ended};
use super::{
    OpenConnection, check_controllers, etcdctl, is_valid, read_keyring, under_load, write,
};
use crate::cluster::rig::start_cluster;
use crate::support::*;

#[tokio::test]
#[ignore = "needs kubectl"]
async fn certificates_are_renewed_under_load_and_expired_ones_are_rejected() {
    let servers = start_cluster::<2>("--certificate-lifetime=30s").await;
    let (server, files) = (&servers[1], ["admin.pem", "store-admin.pem", "peer.pem"]);
    for file in files {
        write(server, file, &server.read(&format!("cluster/pki/{file}")));
    }
    let mut store = OpenConnection::open(server, 1, "store-admin.pem").await;
    assert!(store.get("/version").await.contains("200"));
    let mut watch = OpenConnection::open(server, 0, "admin.pem").await;
    assert!(watch.send(WATCH, "\r\n").await.contains("200"));
    let expiry = wait_until("the expiry", async || {
        // The requests keep the connection from being closed as idle.
        store.get("/version").await;
        files.iter().all(|file| !is_valid(&server.read(file)))
    });
    under_load(&servers, async {
        expiry.await;
        check_controllers(server).await;
    })
    .await;

    assert!(
        store.get("/version").await.starts_with("closed"),
        "an open connection outlives its certificate"
    );
    assert_ended([watch]).await;
    for ((offset, file), reason) in
        (0..).zip(files).zip(["401", "CertificateExpired", "CertificateExpired"])
    {
        let response = OpenConnection::open(server, offset, file).await.get("/version").await;
        assert!(response.contains(reason), "{file}: {response}");
    }
    assert!(!servers[0].read("stderr").contains("rejected a client certificate"));
}

#[tokio::test]
async fn servers_recover_from_a_pause_that_outlasts_their_certificates() {
    let [frozen, mut stopped] = start_cluster("--store-only --certificate-lifetime=20s").await;
    let (process, file) =
        (frozen.process.as_ref().expect("it runs"), "cluster/pki/store-admin.pem");
    process.signal(Signal::STOP);
    stopped.kill().await;
    wait_until("the expiry", async || {
        !is_valid(&frozen.read(file)) && !is_valid(&stopped.read(file))
    })
    .await;
    stopped.ok("env").await;
    assert!(is_valid(&stopped.read(file)));
    process.signal(Signal::CONT);
    stopped.start("run").await;
    frozen.ctl("put key value").await;
}

#[tokio::test]
async fn status_reports_a_renewal_for_as_long_as_it_fails() {
    let [first, second] = start_cluster("--store-only --certificate-lifetime=30s").await;
    // This file is written last, so the server's own certificates stay valid.
    let path = second.folder().join("pki/store-admin.pem");
    wait_until("a folder in its place", async || {
        std::fs::remove_file(&path).and_then(|()| std::fs::create_dir(&path)).is_ok()
    })
    .await;
    let finding = "s2 cannot renew its certificates";
    wait_until(finding, async || first.advice().await.contains(finding)).await;
    std::fs::remove_dir(&path).unwrap();
    wait_until("the renewal", async || !first.advice().await.contains(finding)).await;
}

#[tokio::test]
async fn a_certificate_from_a_clock_that_was_ahead_is_replaced() {
    let [server] = start_cluster("--store-only").await;
    let (keyring, file) = (read_keyring(&server), "cluster/pki/store-admin.pem");
    let part = |name| keyring.pointer(name).and_then(|it| it.as_str()).expect(name);
    let ca =
        Authority::from_pem(part("/store_ca/current/certificate"), part("/store_ca/current/key"));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key").serialize_pem();
    let request = CertificateRequest::new("root", Vec::new(), Vec::new())
        .with_key(SigningKey::from_pem(&key).expect("a key").public());
    let now_seconds = jiff::Timestamp::now().as_second() + 3600;
    let terms = Terms { usages: &[], now_seconds, seconds: 3600, serial: [1; 16] };
    write(&server, file, &(ca.expect("a CA").sign(&request, &terms).expect("signed") + &key));
    server.ok("token server").await;
    assert!(is_valid(&server.read(file)));
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_foreign_ca_near_its_end_is_reported_and_signs_its_successor() {
    let [mut server] = start_cluster("--store-only").await;
    server.stop().await;
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "adopted");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
    params.not_before = (SystemTime::now() - Duration::from_secs(24 * 3600)).into();
    let organization = DnValue::PrintableString("Example".try_into().expect("printable"));
    params.distinguished_name.push(DnType::OrganizationName, organization);
    params.not_after = (SystemTime::now() + Duration::from_secs(30 * 24 * 3600)).into();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let (ca, mut keyring) =
        (params.self_signed(&key).expect("signed").pem(), read_keyring(&server));
    *keyring.pointer_mut("/store_ca/current").expect("a CA") =
        json!({"certificate": ca, "key": key.serialize_pem()});
    write(&server, "cluster/keyring.json", &keyring.to_string());
    server.start("run").await;
    assert!(server.read("stderr").contains("the store CA expires at"));

    server.ok("rotate ca --yes").await;
    server.ok("credentials shop --prefix=/shop/").await;
    write(&server, "shop/ca.crt", &ca);
    assert_eq!(etcdctl(&server, "shop/env", "put /shop/a 1").await, "OK\n");
}
