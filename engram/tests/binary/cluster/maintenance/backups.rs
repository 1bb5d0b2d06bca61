//! Tests `backup` and `restore`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::cluster::rig::start_cluster;

#[tokio::test]
async fn restore_rolls_a_running_cluster_back_and_never_repeats_a_revision() {
    let [first, mut second] = start_cluster("--store-only").await;
    first.ctl("put a 1").await;
    first.ok("backup saved").await;
    let saved = first.home.path().join("saved");
    let other = TestServer::new("other");
    other
        .fails(
            &format!("restore {} --dry-run {}", saved.display(), other.flags()),
            "second cluster",
        )
        .await;
    assert!(!other.folder().exists());
    for round in 1..=2 {
        first.ctl("put a 2").await;
        let revision = read_revision(&first).await;
        first.ok("restore saved --yes").await;
        assert_eq!(get(&first, "a").await, "1");
        let (_, text) = first.ctl_as("store-admin.pem", &format!("get a --rev={revision}")).await;
        assert!(text.contains("has been compacted"), "{text}");
        assert_eq!(list_old_folders(&first).len(), round);
    }
    assert_eq!(second.wait_for_exit().await, LEFT);
    second.fails(&format!("restore {} --dry-run", saved.display()), "engram cluster join").await;
}

#[tokio::test]
async fn backups_are_private_and_damaged_files_change_nothing() {
    let [server] = start_cluster("--store-only").await;
    let path = |name| server.home.path().join(name);
    fs::write(path("saved.engram-part"), "left by a killed backup").expect("written");
    server.ok("backup saved").await;
    server.ok("backup saved").await;
    assert_eq!(fs::metadata(path("saved")).expect("saved").permissions().mode() & 0o777, 0o600);
    server.ctl(&format!("snapshot save {}", path("plain").display())).await;
    server.fails("backup plain", "plain exists, and is not a backup").await;
    server.fails("restore plain --yes", "a snapshot without keys").await;
    server.ctl("put a 1").await;

    let whole = fs::read(path("saved")).expect("read");
    let flip = |at: usize| [&whole[..at], &[whole[at] ^ 1], &whole[at + 1..]].concat();
    let cases = [
        (flip(9000), "it is damaged"),
        (flip(whole.len() - 5000), "it is damaged"),
        (whole[..whole.len() - 512].to_vec(), "it is cut off"),
        (Vec::new(), "it is cut off"),
    ];
    for (bytes, cause) in cases {
        fs::write(path("bad"), bytes).expect("written");
        server.fails("restore bad --yes", &format!("cannot restore bad: {cause}")).await;
    }
    assert_eq!((get(&server, "a").await.as_str(), list_old_folders(&server).len()), ("1", 0));
}

#[tokio::test]
async fn the_next_start_completes_an_exchange_of_files_only_if_it_was_committed() {
    let [mut server] = start_cluster("--store-only").await;
    server.ctl("put a restored").await;
    server.ok("backup saved").await;
    server.ctl("put a former").await;
    server.ok("restore saved --yes").await;
    let (folder, files) = (server.folder(), ["server.json", "keyring.json", "store"]);
    let shift = |names: &[&str], from: &std::path::Path, to: &std::path::Path| {
        fs::create_dir_all(to).expect("created");
        names.iter().try_for_each(|it| fs::rename(from.join(it), to.join(it))).expect("moved");
    };
    // Each round puts the files where a restore leaves them if it is killed in that step.
    for step in ["incoming", "outgoing", "committed", "staging"] {
        server.kill().await;
        let (old, work) = (list_old_folders(&server).remove(0), folder.join(".maintenance"));
        if step == "incoming" {
            shift(&files[1..], &folder, &work.join(step));
        } else {
            shift(&files, &folder, &work.join(if step == "staging" { step } else { "committed" }));
            shift(&files, &old, &folder);
        }
        if step == "outgoing" {
            shift(&files[..2], &folder, &work.join(step));
        }
        fs::write(work.join("pause"), "").expect("written");
        server.start("run").await;
        assert_eq!(get(&server, "a").await, if step == "staging" { "former" } else { "restored" });
    }
    server.ok("restore saved --yes").await;
    assert_eq!(get(&server, "a").await, "restored");
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_backup_from_a_rotation_restores_secrets_and_credentials_on_another_machine() {
    let [mut old] = start_cluster("--service-range=10.97.0.0/16").await;
    let kubectl = old.kubectl();
    kubectl.ok("create secret generic before --from-literal=a=1").await;
    old.ok("rotate encryption-key --pause --yes").await;
    kubectl.ok("create secret generic during --from-literal=a=2").await;
    let token = kubectl.default_token().await;
    old.ok("backup saved").await;
    old.kill().await;

    let mut new = TestServer::new("new");
    new.address = "127.0.0.2";
    new.start(&format!("restore {}/saved --yes {}", old.home.path().display(), new.flags())).await;
    let server = format!("--server={}", new.url());
    let values = kubectl.ok(&format!("{server} get secrets -o jsonpath={{..data.a}}")).await;
    assert_eq!(values, "MQ== Mg==");
    let account = kubectl.as_user(new.port, "account", &format!("{{token: {}}}", token.trim()));
    assert!(account.ok(&format!("{server} auth whoami")).await.contains("default:default"));
    assert_eq!(wait_for_status(&new, 0, 1).await["controllers_leader"], "new");
    assert_status_shows(&new, &["a rotation has not finished"]).await;

    // The old server does not know the new address, so only the new server can notice it.
    old.spawn("run");
    let report = "runs a second cluster";
    wait_until("the log entry", async || new.read("stderr").contains(report)).await;
    assert_status_shows(&new, &["degraded", report]).await;
}

#[tokio::test]
async fn restore_on_an_empty_disk_does_not_stop_servers_that_the_backup_lacks() {
    let [mut first] = start_store().await;
    first.ok("backup early").await;
    let mut others = ["s2", "s3"].map(TestServer::new);
    for server in &mut others {
        server.start(&format!("{} {}", first.invite().await, server.flags())).await;
    }
    let [second, third] = &mut others;
    second.ctl("put a 1").await;
    first.kill().await;
    fs::remove_dir_all(first.folder()).expect("removed");
    first.start(&format!("restore early --yes {}", first.flags())).await;
    wait_until("the log entry", async || {
        assert!(!second.has_exited());
        second.read("stderr").contains("runs a second cluster")
    })
    .await;
    wait_for_status(second, 3, 2).await;
    third.stop().await;
    wait_for_status(second, 4, 0).await;
    second.fails("recover --yes", "s1 has been recovered or restored already").await;
    third.start("run").await;
    first.stop().await;
    first.start(&format!("{} --replace s1 --yes", second.invite().await)).await;
    assert_eq!(get(&first, "a").await, "1");
}

#[tokio::test]
async fn locks_of_a_stopping_server_last_as_long_as_its_process() {
    let [mut server] = start_store().await;
    let pid = server.process.as_ref().and_then(|it| it.child.id()).expect("it runs");
    let waiters = [server.folder(), server.folder().join("store/LOCK")].map(|path| {
        let file = fs::File::open(path).expect("it exists");
        std::thread::spawn(move || {
            file.lock().expect("it is released");
            // The kernel removes this link before it closes the files of a process.
            fs::read_link(format!("/proc/{pid}/exe")).is_ok()
        })
    });
    server.stop().await;
    let was_running = waiters.map(|it| it.join().expect("no panic"));
    assert_eq!(was_running, [false, false]);
}

#[tokio::test]
async fn restore_revives_no_join_token() {
    let ([server], second) = (start_store().await, TestServer::new("s2"));
    let join = format!("{} {} --dry-run", server.invite().await, second.flags());
    server.ok("backup saved").await;
    server.ok("restore saved --yes").await;
    second.fails(&join, "the token is wrong").await;
}

#[tokio::test]
async fn plan_of_a_restore_points_out_the_backup_of_another_cluster() {
    let ([mut other], [server]) = (start_store().await, start_store().await);
    other.ok("backup saved").await;
    other.stop().await;
    let restore = format!("restore {}/saved --dry-run", other.home.path().display());
    assert!(server.ok(&restore).await.contains("ANOTHER cluster"));
    assert!(!other.ok(&restore).await.contains("ANOTHER cluster"));
}

#[tokio::test]
async fn backup_without_a_quorum_is_saved_but_fails() {
    let [first, mut second] = start_store().await;
    second.kill().await;
    let (code, text) = first.run("backup saved").await;
    assert!(code == 4 && text.contains("Saved"), "{text}");
}

#[tokio::test]
async fn restore_stops_a_server_that_only_the_other_servers_know() {
    let [mut first, second] = start_store().await;
    first.ok("backup saved").await;
    let (roster, mut third) = (first.read("cluster/store/roster.json"), TestServer::new("s3"));
    third.start(&format!("{} {}", second.invite().await, third.flags())).await;
    first.stop().await;
    // This is the roster of a server that was down during the join.
    fs::write(first.folder().join("store/roster.json"), roster).expect("written");
    assert!(first.start("restore saved --yes").await.contains("Stop s2, s3."));
    assert_eq!(third.wait_for_exit().await, LEFT);
}
