//! The data directories and snapshot files of released stores.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Release, run_in, temporary_folder};
use crate::support::*;

/// The requests that fill a store when a release is recorded.
const HISTORY: &str = include_str!("../../released/history.txt");
/// The requests whose responses are recorded.
const QUERIES: &str = r#"kv/range {"key":"AA==","range_end":"AA=="}
kv/range {"key":"AA==","range_end":"AA==","revision":"12"}
kv/range {"key":"AA==","range_end":"AA==","revision":"14"}
maintenance/hashkv {}
lease/leases {}
lease/timetolive {"ID":"127","keys":true}
lease/timetolive {"ID":"128","keys":true}
auth/status {}
auth/user/list {}
auth/user/get {"name":"ann"}
auth/role/get {"role":"reader"}"#;
const MEMBERS: [&str; 3] = ["n1", "n2", "n3"];

/// Sends a line of the form `PATH BODY` to the JSON gateway.
pub(super) async fn send(member: &Server, line: &str, token: &str) -> Result<Value> {
    let (path, body) = line.split_once(' ').context("a path and a body")?;
    let mut stream = tokio::net::TcpStream::connect(("127.0.0.1", member.port)).await?;
    let request = format!(
        "POST /v3/{path} HTTP/1.0\r\nHost: a\r\nAuthorization: {token}\r\nContent-Length: \
         {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("an HTTP response")?;
    ensure!(head.contains(" 200 "), "{path}: {response}");
    Ok(serde_json::from_str(body)?)
}

/// Returns the requests of the history before and after its restart.
pub(super) fn history() -> (&'static str, &'static str) {
    HISTORY.split_once("\nrestart\n").expect("the history has a restart")
}

pub(super) async fn replay(member: &Server, requests: &str) {
    for line in requests.lines().filter(|line| !line.starts_with('#')) {
        send(member, line, "").await.expect("accepted");
    }
}

async fn log_in(member: &Server) -> String {
    let line = r#"auth/authenticate {"name":"root","password":"root's word"}"#;
    let response = retry("root logs in", async || send(member, line, "").await).await;
    response["token"].as_str().expect("a token").to_owned()
}

/// Sends a query, and removes the response fields that depend on the member or on the time.
pub(super) async fn query(member: &Server, line: &str, token: &str) -> Value {
    let mut response = retry(line, async || send(member, line, token).await).await;
    response["header"] = response["header"]["revision"].take();
    let fields = response.as_object_mut().expect("an object");
    fields.remove("TTL");
    if let Some(Value::Array(leases)) = fields.get_mut("leases") {
        leases.sort_by_key(ToString::to_string);
    }
    response
}

/// Returns each query and its response, on lines of their own.
async fn query_all(member: &Server) -> Vec<String> {
    let token = log_in(member).await;
    let mut lines = Vec::new();
    for line in QUERIES.lines() {
        lines.extend([line.to_owned(), query(member, line, &token).await.to_string()]);
    }
    lines
}

/// Checks that each member returns the recorded responses, and that the store accepts a write.
async fn check(release: &Release, file: &str, members: &[Server]) {
    let mut token = String::new();
    for member in members {
        token = log_in(member).await;
        for pair in release.read(file).chunks(2) {
            let recorded: Value = serde_json::from_str(&pair[1]).expect("JSON");
            let response = query(member, &pair[0], &token).await;
            assert_eq!(response, recorded, "{}: {}", release.path(file), pair[0]);
        }
    }
    query(members.last().expect("a member"), r#"kv/put {"key":"bmV3"}"#, &token).await;
}

/// Starts a member whose data directory is named after it.
///
/// The data holds the peer URLs. They name unix sockets in the folder, so that no fixed port is
/// needed.
pub(super) async fn start(binary: &Path, folder: &Path, name: &str, more: &str) -> Server {
    let port = free_ports();
    let spec = MemberSpec::new(Path::new(""), name, port, 0).with_peer_url(&peer_url(name));
    let spec = spec.with("--strict-reconfig-check=false --bcrypt-cost 4").with(more);
    let child = spec.command(binary).current_dir(folder).spawn().expect("it starts");
    Server::once_logged(child, port, READY).await
}

pub(super) fn peer_url(name: &str) -> String {
    format!("unix://{name}:2380")
}

/// Starts one member and adds two, which raises the state machine version, and replays the first
/// part of the history.
pub(super) async fn grow_cluster(binary: &Path, folder: &Path, more: &str) -> Vec<Server> {
    let (mut members, mut peers) = (Vec::new(), Vec::new());
    for name in MEMBERS {
        peers.push(format!("{name}={}", peer_url(name)));
        let mut flags = format!("{more} --initial-cluster {}", peers.join(","));
        if let Some(first) = members.first() {
            let add = format!("cluster/member/add {}", json!({"peerURLs": [peer_url(name)]}));
            retry("a member is added", async || send(first, &add, "").await).await;
            flags += " --initial-cluster-state existing";
        }
        members.push(start(binary, folder, name, &flags).await);
    }
    replay(&members[0], history().0).await;
    members
}

async fn restart_cluster(binary: &Path, folder: &Path) -> Vec<Server> {
    futures::future::join_all(MEMBERS.map(|name| start(binary, folder, name, ""))).await
}

/// Records the data of a single member. A clean stop writes the first part of the history to the
/// state on disk; the rest is only in the Raft log when the member is killed.
async fn record_member(release: &Release, binary: &Path) {
    let folder = temporary_folder();
    let flags = format!("--initial-cluster data={}", peer_url("data"));
    let mut member = start(binary, folder.path(), "data", &flags).await;
    replay(&member, history().0).await;
    member.stop(Signal::TERM).await;
    let mut member = start(binary, folder.path(), "data", "").await;
    replay(&member, history().1).await;
    release.write("member.txt", &query_all(&member).await);
    member.kill().await;
    release.pack("member.tgz", folder.path(), &["data"]).await;

    // Order: the snapshot comes last, because saving it may write the state to disk.
    let member = start(binary, folder.path(), "data", "").await;
    let endpoint = format!("--endpoints=127.0.0.1:{}", member.port);
    let save = ["ctl", &endpoint, "--user=root:root's word", "snapshot", "save", "snapshot.db"];
    run_in(folder.path(), binary, &save).await;
    release.pack("snapshot.tgz", folder.path(), &["snapshot.db"]).await;
}

/// Records the data of a three-member cluster in the same way as for a single member. The third
/// member misses the second part of the history.
async fn record_cluster(release: &Release, binary: &Path) {
    let folder = temporary_folder();
    for member in grow_cluster(binary, folder.path(), "").await.iter_mut().rev() {
        member.stop(Signal::TERM).await;
    }
    let mut members = restart_cluster(binary, folder.path()).await;
    members[2].stop(Signal::TERM).await;
    query(&members[0], r#"kv/range {"key":"AA=="}"#, "").await;
    replay(&members[0], history().1).await;
    release.write("cluster.txt", &query_all(&members[0]).await);
    for member in &mut members[..2] {
        member.kill().await;
    }
    release.pack("cluster.tgz", folder.path(), &MEMBERS).await;
}

#[tokio::test]
async fn data_directories_and_snapshots_of_released_members_open() {
    if let Some((release, binary)) = Release::to_record() {
        record_member(&release, &binary).await;
    }
    for release in Release::all() {
        let folder = release.unpack("member.tgz").await;
        check(&release, "member.txt", &[start(engram(), folder.path(), "data", "").await]).await;
    }
    for release in Release::all_but_first() {
        let folder = release.unpack("snapshot.tgz").await;
        let restore = ["util", "snapshot", "restore", "snapshot.db", "--data-dir", "data"];
        run_in(folder.path(), engram(), &restore).await;
        check(&release, "member.txt", &[start(engram(), folder.path(), "data", "").await]).await;
    }
}

#[tokio::test]
async fn released_clusters_start_and_a_lagging_member_catches_up() {
    if let Some((release, binary)) = Release::to_record() {
        record_cluster(&release, &binary).await;
    }
    for release in Release::all_but_first() {
        let folder = release.unpack("cluster.tgz").await;
        check(&release, "cluster.txt", &restart_cluster(engram(), folder.path()).await).await;
    }
}
