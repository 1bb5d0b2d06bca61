//! Tests the commands that inspect and repair a cluster.

mod adoption;
mod advice;
mod backups;
mod full_disk;
mod membership;
mod recovery;

use std::path::PathBuf;

use serde_json::Value;

use super::rig::TestServer;
use crate::support::*;

/// The exit code of a server that is no longer part of its cluster.
const LEFT: Option<i32> = Some(78);

/// Waits until `status` has this exit code and number of ready voters, and returns its JSON.
async fn wait_for_status(server: &TestServer, code: i32, ready: u64) -> Value {
    let mut status = Value::Null;
    wait_until(&format!("status {code} with {ready} ready on {}", server.name), async || {
        let (actual, text) = server.run("status -o json").await;
        status = serde_json::from_str(&text).unwrap_or_default();
        actual == code
            && status["ready_voters"] == ready
            && (code == 4) == status["store_leader"].is_null()
    })
    .await;
    status
}

/// Asserts that the table of `status` fits 80 columns, and has these texts apart from line breaks.
async fn assert_status_shows(server: &TestServer, texts: &[&str]) {
    let (_, table) = server.run("status").await;
    assert!(table.lines().all(|line| line.len() <= 80), "{table}");
    let flowing = table.split_whitespace().filter(|it| *it != "\\").collect::<Vec<_>>().join(" ");
    for text in texts {
        assert!(flowing.contains(text), "no {text:?} in:\n{table}");
    }
}

/// Starts a store of `N` servers, and waits until each has saved the list of all of them.
async fn start_store<const N: usize>() -> [TestServer; N] {
    let servers = super::rig::start_cluster("--store-only").await;
    let knows_all = |it: &TestServer| {
        it.read("cluster/store/roster.json").contains(&format!(r#""voters": {N}"#))
    };
    wait_until("the rosters", async || servers.iter().all(knows_all)).await;
    servers
}

async fn get(server: &TestServer, key: &str) -> String {
    server.ctl(&format!("get {key} --print-value-only")).await.trim().to_owned()
}

async fn read_revision(server: &TestServer) -> i64 {
    let response: Value = serde_json::from_str(&server.ctl("get a -w json").await).expect("JSON");
    response["header"]["revision"].as_i64().expect("a revision")
}

/// Returns the folders in which a server's former data was set aside.
fn list_old_folders(server: &TestServer) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(server.folder()).expect("a folder").flatten();
    let old = entries.filter(|it| it.file_name().to_string_lossy().starts_with("old-"));
    old.map(|it| it.path()).filter(|it| it.join("store/member/state").exists()).collect()
}
