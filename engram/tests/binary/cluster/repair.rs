//! Tests that servers repair their store members by themselves.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use super::rig::{TestServer, start_cluster};
use crate::support::*;

/// Waits until the server has been repaired for this reason, and has the data again.
async fn wait_for_repair(server: &mut TestServer, reason: &str) {
    wait_until("the grant", async || server.read("stderr").contains("setting the data aside"))
        .await;
    server.wait_until_ready().await;
    wait_until("the repair", async || {
        server.ctl_as("store-admin.pem", "repair status").await.1.contains("state: done")
    })
    .await;
    let status = server.ctl("repair status").await;
    assert!(status.contains(reason), "{status}");
    assert_eq!(server.ctl("get kept --print-value-only --consistency s").await.trim(), "yes");
    assert_eq!(server.count_members().await, (3, 0));
}

fn find_files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_wanted = |path: &Path| path.extension().is_some_and(|it| it == extension);
    paths
        .flat_map(|path| if is_wanted(&path) { vec![path] } else { find_files(&path, extension) })
        .collect()
}

/// Leaves out the tables that a running server has deleted or moved since they were listed.
fn open_tables(server: &TestServer) -> Vec<File> {
    let paths = find_files(&server.folder().join("store/member/state"), "sst");
    paths.iter().filter_map(|path| File::options().write(true).open(path).ok()).collect()
}

fn damage(tables: Vec<File>) {
    for mut table in tables {
        let length = table.metadata().expect("an open file").len();
        table.write_all(&vec![7; length as usize]).expect("written");
    }
}

async fn start_with_data() -> [TestServer; 3] {
    let servers = start_cluster("--store-only").await;
    servers[0].ctl("put kept yes").await;
    for (server, peer) in servers.iter().zip([2, 2, 1]) {
        let url = format!(":{}", servers[peer].port + 2);
        wait_until("the contacts", async || {
            let saved = fs::read(server.folder().join("repair-contacts")).unwrap_or_default();
            String::from_utf8_lossy(&saved).contains(&url)
        })
        .await;
    }
    servers
}

#[tokio::test]
async fn damaged_founder_is_repaired_once_and_again_only_after_a_reset() {
    let [mut founder, other, _last] = start_with_data().await;
    founder.stop().await;
    damage(open_tables(&founder));
    founder.spawn("run");
    wait_for_repair(&mut founder, "damaged storage").await;
    let tables = find_files(&founder.folder().join("store/member"), "sst");
    assert!(tables.iter().any(|path| path.display().to_string().contains("before-repair-")));

    founder.stop().await;
    damage(open_tables(&founder));
    founder.spawn("run");
    wait_until("the alarm", async || {
        other.ctl("endpoint status -w json").await.contains("REPAIR_FAILED")
    })
    .await;
    other.ctl("put other writes").await;
    assert!(!founder.read("stderr").contains("setting the data aside"));
    other.ctl("repair reset").await;
    wait_for_repair(&mut founder, "damaged storage").await;
}

#[tokio::test]
async fn server_whose_store_is_lost_waits_for_a_quorum_and_rejoins_once() {
    let [_first, mut second, mut lost] = start_with_data().await;
    second.stop().await;
    lose_store(&mut lost).await;
    wait_until("the wait", async || lost.read("stderr").contains("waits for a repair")).await;
    second.start("run").await;
    wait_for_repair(&mut lost, "the data is lost").await;

    lose_store(&mut lost).await;
    wait_until("the alarm", async || second.run("status").await.1.contains("a repair has failed"))
        .await;
}

async fn lose_store(server: &mut TestServer) {
    server.stop().await;
    fs::remove_dir_all(server.folder().join("store")).expect("removed");
    server.spawn("run");
}

#[tokio::test]
async fn servers_that_wait_for_a_repair_neither_prevent_nor_join_a_recovery() {
    let [mut founder, mut second, mut survivor] = start_with_data().await;
    survivor.ctl("get kept").await;
    survivor.stop().await;
    for lost in [&mut founder, &mut second] {
        lose_store(lost).await;
        wait_until("the wait", async || lost.read("stderr").contains("waits for a repair")).await;
    }
    survivor.start("recover --yes --foreground").await;
    for lost in [&mut founder, &mut second] {
        assert_eq!(lost.wait_for_exit().await, Some(78));
    }
    assert_eq!(survivor.ctl("get kept --print-value-only").await.trim(), "yes");
}

#[tokio::test]
async fn server_whose_disk_was_rolled_back_rejoins() {
    let mut servers = start_with_data().await;
    servers[2].stop().await;
    let (store, copy) = (servers[2].folder().join("store"), servers[2].home.path().join("copy"));
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([&store, &copy])
            .status()
            .unwrap()
            .success()
    );
    servers[2].start("run").await;
    servers[2].ctl("put later 1").await;
    servers[2].stop().await;
    fs::remove_dir_all(&store).unwrap();
    fs::rename(copy, store).unwrap();
    servers[2].spawn("run");
    wait_for_repair(&mut servers[2], "rolled back").await;
}

#[tokio::test]
async fn background_check_finds_damage_in_a_running_server() {
    let [first, _second] = start_cluster("--store-only").await;
    let mut server = TestServer::new("s3");
    server
        .start(&format!(
            "{} {} --store-arg=verify-interval=200ms",
            first.invite().await,
            server.flags()
        ))
        .await;
    first.ctl("put kept yes").await;
    server.stop().await;
    server.start("run").await;
    // A compaction can replace the damaged tables. The log is read after they are opened, so the
    // tables of the repaired member are never damaged.
    wait_until("the discovery of the damage", async || {
        let tables = open_tables(&server);
        let is_found = server.read("stderr").contains("damaged storage");
        if !is_found {
            damage(tables);
        }
        is_found
    })
    .await;
    wait_for_repair(&mut server, "damaged storage").await;
}
