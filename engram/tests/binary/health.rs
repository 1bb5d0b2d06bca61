//! Tests the health checks, reported sizes and log lines of a member that runs on real files.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use proto::etcdserverpb as pb;
use rustix::process::Signal;
use services::etcdserverpb::auth_client::AuthClient;

use crate::support::*;

/// Starts a member whose data and log file are in `folder`.
async fn start(folder: &Path, more_flags: &str) -> Server {
    let (port, log) = (free_ports(), folder.join("log"));
    let more = format!("--log-outputs stderr,{} {more_flags}", log.display());
    start_member(&folder.join("data"), port, &more).await
}

/// Sends a GET request and returns the whole response.
async fn get(member: &Server, path: &str, accept: &str) -> String {
    send(member, &format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nAccept: {accept}\r\n\r\n"))
        .await
}

async fn send(member: &Server, request: &str) -> String {
    exchange(connect(member.port).await, request).await
}

/// Waits for a line of the log that contains all these texts, and returns it.
async fn logged(folder: &Path, texts: &[&str]) -> String {
    wait_for_log_line(&folder.join("log"), texts).await
}

/// Puts 100,000 bytes that do not compress, and returns the revision.
pub(crate) async fn put_random(member: &Server, key: String) -> i64 {
    let mut value = vec![0; 100_000];
    rand::fill(&mut value[..]);
    let request = pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() };
    let response = member.kv().await.put(request).await.expect("accepted");
    response.into_inner().header.expect("a header").revision
}

pub(crate) fn largest_table(data_dir: &Path) -> PathBuf {
    let files = std::fs::read_dir(data_dir.join("member/state/1")).expect("the state");
    let paths = files.map(|file| file.expect("a file").path());
    let tables = paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    tables.max_by_key(|path| path.metadata().map_or(0, |file| file.len())).expect("a table")
}

#[tokio::test]
async fn member_with_a_damaged_table_file_is_unready_and_advises_replacement() {
    let folder = tempfile::tempdir().expect("a folder");
    let (folder, data_dir) = (folder.path(), folder.path().join("data"));
    let mut member = start(folder, "").await;
    for number in 0..10 {
        put_random(&member, format!("key{number}")).await;
    }
    let mut maintenance = member.maintenance().await;
    maintenance.defragment(pb::DefragmentRequest {}).await.expect("all is in one table");
    let table = std::fs::File::options().write(true).open(largest_table(&data_dir)).expect("open");
    table.write_all_at(b"damaged by the disk", 450_000).expect("written");

    maintenance.hash_kv(pb::HashKvRequest::default()).await.expect_err("it reads the damage");
    let response = get(&member, "/readyz", "*/*").await;
    assert!(response.contains("[-]data_corruption failed: damaged storage"), "{response}");
    assert!(get(&member, "/health", "*/*").await.contains("STORAGE ERROR"));
    let status = maintenance.status(pb::StatusRequest {}).await.expect("a status").into_inner();
    assert!(status.errors.iter().any(|error| error.starts_with("storage: ")), "{status:?}");
    logged(folder, &["\"level\":\"error\"", ".sst", "replace this member"]).await;

    member.kill().await;
    let (code, _, error) =
        run_to_end(&mut MemberSpec::single(&data_dir, member.port).command(engram())).await;
    assert!(code == 1 && error.contains("Next step: replace this member"), "{error}");
}

#[tokio::test]
async fn large_store_starts_without_reading_values_and_finds_damage_in_the_background() {
    let folder = tempfile::tempdir().expect("a folder");
    let (folder, data_dir) = (folder.path(), folder.path().join("data"));
    let mut member = start(folder, "").await;
    for number in 0..700 {
        put_random(&member, format!("key{number}")).await;
    }
    let mut maintenance = member.maintenance().await;
    maintenance.defragment(pb::DefragmentRequest {}).await.expect("all is in tables");
    member.kill().await;
    // Some of the files may be obsolete.
    for file in std::fs::read_dir(data_dir.join("member/state/1")).expect("the state").flatten() {
        let is_table = file.path().extension().is_some_and(|extension| extension == "sst");
        if is_table && file.metadata().expect("a file").len() > 2_000_000 {
            let table = std::fs::File::options().write(true).open(file.path()).expect("open");
            table.write_all_at(b"damaged by the disk", 1_500_000).expect("written");
        }
    }

    let member = start(folder, "").await;
    logged(folder, &["cannot read the stored values", ".sst"]).await;
    logged(folder, &["replace this member"]).await;
    assert!(get(&member, "/health", "*/*").await.contains("STORAGE ERROR"));
}

#[tokio::test]
async fn compacted_revisions_do_not_count_towards_the_quota() {
    let folder = tempfile::tempdir().expect("a folder");
    let member = start(folder.path(), "--quota-backend-bytes 1000000").await;
    for _ in 0..20 {
        let revision = put_random(&member, "key".to_owned()).await;
        let request = pb::CompactionRequest { revision, physical: true };
        member.kv().await.compact(request).await.expect("compacted");
    }
    let mut maintenance = member.maintenance().await;
    let status = maintenance.status(pb::StatusRequest {}).await.expect("a status").into_inner();
    assert!((100_000..110_000).contains(&status.db_size_in_use), "{status:?}");
}

#[tokio::test]
async fn log_records_slow_requests_failed_logins_and_new_users_without_secrets() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let mut member = start(folder, "--warning-unary-request-duration 1ns --bcrypt-cost 4").await;
    let mut auth = AuthClient::new(member.channel().await);
    let (name, password) = ("root".to_owned(), "secret-right".to_owned());
    let user = pb::AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    auth.user_add(user).await.expect("added");
    let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    auth.user_grant_role(grant).await.expect("granted");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("enabled");
    let login = |password: &str| pb::AuthenticateRequest {
        name: name.clone(),
        password: password.to_owned(),
    };
    auth.authenticate(login("secret-wrong")).await.expect_err("a wrong password");
    let body = r#"{"name":"browser","password":"secret-wrong"}"#;
    let head = format!("POST /v3/auth/authenticate HTTP/1.0\r\nContent-Length: {}", body.len());
    send(&member, &format!("{head}\r\nHost: localhost\r\n\r\n{body}")).await;
    let token = auth.authenticate(login("secret-right")).await.expect("a token").into_inner().token;
    let (key, value) = (format!("/shop\n{}", "k".repeat(5000)).into(), "secret-value".into());
    let mut put = tonic::Request::new(pb::PutRequest { key, value, ..Default::default() });
    put.metadata_mut().insert("token", token.parse().expect("ASCII"));
    member.kv().await.put(put).await.expect("accepted");

    let (remote, user) = (r#""remote":"127.0.0.1:"#, r#""user":"root""#);
    logged(folder, &["added a user", r#""user-name":"root""#, remote]).await;
    logged(folder, &["invalid authentication was requested", user, remote]).await;
    logged(folder, &["invalid authentication was requested", "browser", remote]).await;
    let line = logged(folder, &["request stats", "KV/Put", user, remote, r"/shop\\nkkk"]).await;
    assert!(line.len() < 1000, "{line}");
    member.stop(Signal::TERM).await;
    let log = std::fs::read_to_string(folder.join("log")).expect("a log");
    assert!(!log.contains("secret-") && !log.contains(&token), "{log}");
}

#[tokio::test]
async fn the_expiry_of_a_certificate_is_logged_and_exported() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let files =
        ca.sign("peer", &CertificateSpec { expired: true, ..CertificateSpec::local("n", 1) });
    let (cert, key) = (files.cert.display().to_string(), files.key.display());
    let tls = format!("--peer-cert-file {cert} --peer-key-file {key}");
    let member = start(folder.path(), &tls).await;
    let expiry = async || {
        let page = get(&member, "/metrics", "*/*").await;
        let series =
            r#"engram_certificate_expiration_timestamp_seconds{listener="peer",usage="server"} "#;
        let value = page.lines().find_map(|line| line.strip_prefix(series));
        value.expect("the series").parse::<i64>().expect("a number")
    };
    logged(folder.path(), &["a certificate has expired", &cert]).await;
    let expired = expiry().await;
    ca.sign("peer", &CertificateSpec::local("renewed", 2));
    assert!(expiry().await > expired);
}

#[tokio::test]
async fn the_root_page_redirects_only_browsers_to_the_console() {
    let folder = tempfile::tempdir().expect("a folder");
    let member = start(folder.path(), "").await;
    let response = get(&member, "/", "text/html,*/*").await.to_lowercase();
    assert!(response.contains(" 307 ") && response.contains("location: console/"), "{response}");
    assert!(get(&member, "/", "*/*").await.contains("404 page not found"));
}
