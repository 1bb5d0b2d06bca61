//! The data directory of a released member that follows a source.

use std::path::Path;

use anyhow::ensure;
use serde_json::Value;

use super::store::{history, peer_url, query, replay, send, start};
use super::{Release, run_in, temporary_folder};
use crate::support::*;

const ARCHIVE: &str = "following.tgz";
const RESPONSES: &str = "following.txt";
/// The requests whose responses are recorded. The copy serves them without its source.
const QUERIES: [&str; 3] = [
    r#"kv/range {"key":"AA==","range_end":"AA==","serializable":true}"#,
    r#"kv/range {"key":"AA==","range_end":"AA==","serializable":true,"revision":"12"}"#,
    "maintenance/hashkv {}",
];
const PUT: &str = r#"kv/put {"key":"bmV3"}"#;

async fn start_alone(binary: &Path, folder: &Path, name: &str, more: &str) -> Server {
    start(binary, folder, name, &format!("--initial-cluster {name}={} {more}", peer_url(name)))
        .await
}

async fn start_copy(binary: &Path, folder: &Path, source: &Server) -> Server {
    start_alone(binary, folder, "copy", &format!("--follow http://127.0.0.1:{}", source.port)).await
}

/// Returns each query and its response, on lines of their own.
async fn query_all(member: &Server) -> Vec<String> {
    let mut lines = Vec::new();
    for line in QUERIES {
        lines.extend([line.to_owned(), query(member, line, "").await.to_string()]);
    }
    lines
}

async fn wait_until_equal(copy: &Server, source: &Server) {
    retry("the copy equals its source", async || {
        let (copied, original) = (query_all(copy).await, query_all(source).await);
        ensure!(copied == original, "{copied:#?}\nis not\n{original:#?}");
        Ok(())
    })
    .await;
}

/// Records a source and its copy. The copy has got the first part of the history as a snapshot and
/// the second part revision by revision, and is killed before the source's last write.
async fn record(release: &Release, binary: &Path) {
    let folder = temporary_folder();
    let mut source = start_alone(binary, folder.path(), "source", "").await;
    replay(&source, history().0).await;
    let mut copy = start_copy(binary, folder.path(), &source).await;
    wait_until_equal(&copy, &source).await;
    for line in history().1.lines().filter(|line| line.starts_with("kv/")) {
        replay(&source, line).await;
    }
    wait_until_equal(&copy, &source).await;
    release.write(RESPONSES, &query_all(&copy).await);
    copy.kill().await;
    replay(&source, PUT).await;
    source.kill().await;
    release.pack(ARCHIVE, folder.path(), &["source", "copy"]).await;
}

#[tokio::test]
async fn released_copies_keep_their_data_and_go_on_following() {
    if let Some((release, binary)) = Release::to_record() {
        record(&release, &binary).await;
    }
    for release in Release::all_with(ARCHIVE) {
        let folder = release.unpack(ARCHIVE).await;
        // Without a source, the responses can come only from the released data.
        let mut copy = start_alone(engram(), folder.path(), "copy", "--follow unix://none").await;
        for pair in release.read(RESPONSES).chunks(2) {
            let recorded: Value = serde_json::from_str(&pair[1]).expect("JSON");
            assert_eq!(query(&copy, &pair[0], "").await, recorded, "{}", pair[0]);
        }
        copy.kill().await;

        let source = start_alone(engram(), folder.path(), "source", "").await;
        let copy = start_copy(engram(), folder.path(), &source).await;
        query(&source, PUT, "").await;
        wait_until_equal(&copy, &source).await;
        let rejection = send(&copy, PUT, "").await.expect_err("it is still a standby");
        assert!(rejection.to_string().contains("accepts no writes"), "{rejection}");

        let endpoint = format!("--endpoints=127.0.0.1:{}", copy.port);
        let promote = ["ctl", &endpoint, "follow", "promote", "--force", "--yes"];
        run_in(folder.path(), engram(), &promote).await;
        query(&copy, PUT, "").await;
    }
}
