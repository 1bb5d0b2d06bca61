//! Tests that `engram backup` treats every kind of source alike.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;

use futures::future::join_all;
use proto::etcdserverpb as pb;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::*;
use crate::cluster::rig::{TestServer, start_cluster};

impl Shell {
    async fn json(&self, line: &str) -> Value {
        let (code, out, error) = run_to_end(&mut self.command(&format!("{line} -o json"))).await;
        assert_eq!(code, 0, "{line}: {error}");
        out.parse().expect("JSON")
    }

    /// Writes the key `a` twice, saves the file `snapshot`, and kills the member, whose data
    /// directory is `data`. Both are at revision 3.
    async fn create_sources(&self) {
        let port = free_ports();
        let mut member = start_member(&self.path("data"), port, "").await;
        member.put("a", "1").await;
        member.put("a", "2").await;
        let timeouts = long_timeouts();
        let save =
            format!("backup save snapshot --endpoints=127.0.0.1:1,127.0.0.1:{port} {timeouts}");
        assert_eq!(self.json(&save).await["kind"], "snapshot");
        self.fails("backup verify data", "in use by a running member").await;
        member.kill().await;
    }

    /// Restores two members from a source at revision 3, and checks their cluster.
    async fn check_restore(&self, source: &str, kind: &str) {
        for verb in ["list", "verify"] {
            let report = self.json(&format!("backup {verb} {source}")).await;
            assert_eq!(report["kind"], kind);
            assert_eq!(report["revision"], 3, "{report}");
            assert_eq!(report["keys"], 1, "{report}");
            assert_eq!(report["verified"], verb == "verify");
        }
        let ports = [(); 2].map(|()| free_ports());
        let flags = [0, 1].map(|at| format!("--data-dir={kind}{at}"));
        let restore =
            |at| format!("backup restore {source} {} {}", identity(&ports, at), flags[at]);
        let first = self.ok(&restore(0)).await;
        let rest = first.split_once("member with").expect("a hint").1;
        let same_as = rest.lines().next().expect("a line");
        self.ok(&format!("{} {same_as}", restore(1))).await;
        let members = join_all((0..2).map(|at| self.member(&ports, at, &flags[at]))).await;
        members[0].put("b", "1").await;
        assert_eq!(members[1].get("a").await.as_deref(), Some("2"));
        let ctl = format!("ctl --endpoints=127.0.0.1:{} {}", ports[1], long_timeouts());
        self.fails(&format!("{ctl} get a --rev=1000000000"), "compacted").await;
    }
}

#[tokio::test]
async fn a_snapshot_and_a_killed_members_directory_are_restored_with_a_raised_revision() {
    let shell = Shell::new();
    shell.create_sources().await;
    shell.check_restore("snapshot", "snapshot").await;
    shell.check_restore("data", "member-directory").await;
    for line in [
        "backup restore snapshot --keep-revision --data-dir=kept",
        "util snapshot restore snapshot",
    ] {
        assert_lines(&shell.ok(line).await, &["restored revision 3, compacted -1, 1 keys"]);
    }
    assert_eq!(shell.json("util verify --data-dir=kept").await["state"]["revision"], 3);
    assert_lines(&shell.ok("util -w json status --data-dir=kept").await, &["state: revision 3,"]);
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_killed_etcds_directory_is_restored_with_the_writes_that_only_its_log_has() {
    let shell = Shell::new();
    let spec =
        MemberSpec::single(&shell.path("etcd"), free_ports()).with("--backend-batch-interval=1h");
    spec.start(&etcd()).await.stop(Signal::TERM).await;
    let mut etcd = spec.start(&etcd()).await;
    etcd.put("a", "1").await;
    etcd.put("a", "2").await;
    // The next entry records that the last put is committed.
    shell.ok(&format!("ctl --endpoints=127.0.0.1:{} lease grant 600", etcd.port)).await;
    etcd.kill().await;
    shell.fails("backup restore etcd/member/snap/db", "has no checksum").await;
    shell.check_restore("etcd", "etcd-directory").await;
}

#[tokio::test]
async fn damaged_sources_and_flags_that_do_not_apply_are_rejected() {
    let shell = Shell::new();
    shell.create_sources().await;
    let mut bytes = fs::read(shell.path("snapshot")).expect("read");
    fs::write(shell.path("cut"), &bytes[..bytes.len() - 32]).expect("written");
    bytes[9000] ^= 1;
    fs::write(shell.path("flipped"), bytes).expect("written");
    fs::write(shell.path("text"), "notes").expect("written");
    fs::create_dir(shell.path("empty")).expect("created");
    for (source, cause) in [
        ("flipped", "not an intact backup"),
        ("cut", "has no checksum"),
        ("text", "not an intact backup"),
        ("empty", "holds no archive"),
        ("data/member/snap/db", "not an intact backup"),
        ("data/member", "name the folder above it"),
        ("snapshot --key-file=key", "--key-file applies only to a continuous archive"),
        ("snapshot --from-wal-dir=wal", "--from-wal-dir applies only to"),
        ("data --skip-hash-check", "--skip-hash-check applies only to a snapshot"),
    ] {
        for verb in ["list", "verify", "restore"] {
            shell.fails(&format!("backup {verb} {source}"), cause).await;
        }
    }
    for (flags, cause) in [
        ("--revision=2", "--revision applies only to a continuous archive"),
        ("--to-snapshot=file", "--to-snapshot applies only to a continuous archive"),
        ("--keep-revision --dry-run", "--dry-run applies only with --cluster"),
        ("--cluster --keep-revision", "cannot be used with"),
        ("--cluster --yes", "lacks a cluster's keys"),
        ("--same-as=data-00000000/0/3/9", "differs from the source of the first restore"),
    ] {
        shell.fails(&format!("backup restore snapshot {flags}"), cause).await;
    }
    shell.fails("backup verify snapshot --timeline=a", "--timeline applies only to").await;
    assert!(!shell.path("default.etcd").exists());
    shell.fails("backup save text --endpoints=127.0.0.1:1", "exists, and is not a snapshot").await;
    shell.ok("backup verify cut --skip-hash-check").await;
}

#[tokio::test]
async fn verify_finds_damage_inside_a_file_of_an_archive_that_list_accepts() {
    let (shell, ports) = (Shell::new(), [free_ports()]);
    let mut member = shell.member(&ports, 0, "--backup-url=archive").await;
    shell.until("backup list archive", "TIMELINE").await;
    member.put("a", "1").await;
    member.stop(Signal::TERM).await;
    assert_lines(&shell.ok("backup verify archive").await, &["TIMELINE", "reached revision 2."]);
    assert_eq!(shell.json("backup list archive").await["periods"][0]["last_revision"], 2);

    let find =
        |folder: &Path| fs::read_dir(folder).expect("a folder").flatten().map(|it| it.path());
    let snapshots =
        find(&shell.path("archive")).map(|it| it.join("snapshots")).find(|it| it.is_dir());
    let file = find(&snapshots.expect("a timeline")).next().expect("a snapshot");
    let mut bytes = fs::read(&file).expect("read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&file, bytes).expect("written");
    shell.ok("backup list archive").await;
    for line in ["backup verify archive", "backup list --verify archive"] {
        shell.fails(line, "the archive is damaged").await;
    }
}

#[tokio::test]
async fn verify_needs_a_timeline_whenever_a_restore_does() {
    let (shell, ports) = (Shell::new(), [free_ports()]);
    let mut member = shell.member(&ports, 0, "--backup-url=archive").await;
    shell.until("backup list archive", "TIMELINE").await;
    member.put("a", "1").await;
    member.put("a", "2").await;
    member.stop(Signal::TERM).await;
    let report = shell.json("backup list archive").await;
    let first = report["periods"][0]["timeline"].as_str().expect("a name");
    let mut wiped = shell.member(&ports, 0, "--backup-url=archive --data-dir=wiped").await;
    // Without a write of its own, its history can be the beginning of the first timeline.
    wiped.put("b", "2").await;
    let mut backoff = Backoff::start();
    while shell.json("backup list archive").await["periods"][1].is_null() {
        backoff.pause("the second timeline has no snapshot").await;
    }
    wiped.stop(Signal::TERM).await;
    for verb in ["verify", "restore"] {
        shell.fails(&format!("backup {verb} archive"), "choose one with --timeline").await;
    }
    let verified = shell.ok(&format!("backup verify archive --timeline={first}")).await;
    assert_lines(&verified, &["reached revision 3."]);
}

#[tokio::test]
async fn a_corrupt_alarm_fails_verify_and_is_reported_by_a_restore() {
    let (shell, port) = (Shell::new(), free_ports());
    let mut member = start_member(&shell.path("data"), port, "").await;
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: member.ids().await.1,
        alarm: pb::AlarmType::Corrupt.into(),
    };
    member.maintenance().await.alarm(request).await.expect("raised");
    let timeouts = long_timeouts();
    shell.ok(&format!("backup save snapshot --endpoints=127.0.0.1:{port} {timeouts}")).await;
    member.kill().await;
    for source in ["snapshot", "data"] {
        shell.fails(&format!("backup verify {source}"), "has a CORRUPT alarm").await;
        for line in [format!("list {source}"), format!("restore {source} --data-dir={source}2")] {
            assert_lines(&shell.ok(&format!("backup {line}")).await, &["has a CORRUPT alarm"]);
        }
    }
}

#[tokio::test]
async fn a_terminated_command_leaves_no_temporary_folder() {
    let shell = Shell::new();
    shell.create_sources().await;
    let scratch = shell.path("scratch");
    fs::create_dir(&scratch).expect("created");
    let is_empty = || fs::read_dir(&scratch).expect("a folder").next().is_none();
    // The command races with the removal, and could create its folder again.
    for line in ["backup verify data", "backup verify snapshot", "util hashkv snapshot"].repeat(20)
    {
        let mut backoff = Backoff::start();
        loop {
            let mut child = shell.command(line).env("TMPDIR", &scratch).spawn().expect("it starts");
            in_time("the command creates a folder or ends", async {
                while is_empty() && child.try_wait().expect("a status").is_none() {
                    tokio::task::yield_now().await;
                }
            })
            .await;
            if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id as i32)) {
                kill_process(pid, Signal::TERM).expect("sent");
            }
            let status = in_time("the command ends", child.wait()).await.expect("a status");
            assert!(is_empty(), "{line}: {status}");
            if status.signal() == Some(Signal::TERM.as_raw()) {
                break;
            }
            backoff.pause("the command ended before the signal").await;
        }
    }
}

#[tokio::test]
async fn save_replaces_the_partial_file_of_a_killed_save_but_not_of_a_running_one() {
    let (shell, (_folder, member)) = (Shell::new(), new_member("").await);
    for (verb, part) in [("backup save", "a.db.engram-part"), ("ctl snapshot save", "a.db.part")] {
        let save = format!("{verb} a.db --endpoints=127.0.0.1:{} {}", member.port, long_timeouts());
        let part = shell.path(part);
        let running = fs::File::create(&part).expect("created");
        running.lock().expect("locked");
        shell.fails(&save, "another backup is writing it").await;
        assert!(part.exists());
        running.unlock().expect("unlocked");
        shell.ok(&save).await;
        shell.fails(&format!("{verb} a.db --endpoints=127.0.0.1:1"), "cannot reach").await;
        assert!(!part.exists());
        shell.ok("backup verify a.db").await;
    }
}

/// Runs `engram LINE` on a server's machine, and returns its output. It must succeed.
async fn run_on(server: &TestServer, line: &str, variables: &[(&str, &str)]) -> String {
    let mut command = command(engram(), &Vec::from_iter(line.split_whitespace()));
    command.current_dir(&server.home).envs(variables.iter().copied());
    let (code, text) = run_combined(&mut command).await;
    assert_eq!(code, 0, "{line}:\n{text}");
    text
}

#[tokio::test]
async fn this_machines_cluster_is_saved_and_restored_unless_another_store_is_chosen() {
    let [server] = start_cluster("--store-only").await;
    let (_folder, other) = new_member("").await;
    let folder = server.folder().display().to_string();
    let here = [("ENGRAM_CLUSTER_DIR", folder.as_str())];
    server.ctl("put a 1").await;
    let exports = server.ok("env").await.replace(['\'', '"'], "");
    let exported = exports.lines().filter_map(|it| it.strip_prefix("export ")?.split_once('='));
    let using = format!("Using the cluster in {folder}.");
    for variables in [&here[..], &Vec::from_iter(exported)] {
        let text = run_on(&server, "backup save saved", variables).await;
        assert!(text.contains(&using) && text.contains("holds the cluster's keys"), "{text}");
    }
    assert!(run_on(&server, "follow status --command-timeout=30s", &here).await.contains(&using));
    let endpoint = format!("127.0.0.1:{}", other.port);
    let chosen = [here[0], ("ETCDCTL_ENDPOINTS", endpoint.as_str())];
    let text = run_on(&server, &format!("backup save plain {}", long_timeouts()), &chosen).await;
    assert!(text.contains(&format!("Using the store at {endpoint}.")), "{text}");
    assert!(run_on(&server, "backup save saved --local", &chosen).await.contains(&using));
    let saved = server.home.path().join("saved").display().to_string();
    for (flags, cause) in
        [("", "holds a cluster's keys"), ("--local", "--endpoints does not apply")]
    {
        Shell::new()
            .fails(&format!("backup save {saved} --endpoints={endpoint} {flags}"), cause)
            .await;
    }

    for flag in ["--password=a", "--command-timeout=1s", "--discovery-srv-name=a"] {
        let mut save = command(engram(), &["backup", "save", &saved, flag]);
        let (code, text) = run_combined(save.envs(here)).await;
        assert!(code != 0 && text.contains("does not apply to this machine's cluster"), "{text}");
    }
    run_on(&server, "backup save saved", &[here[0], ("ETCDCTL_COMMAND_TIMEOUT", "1s")]).await;

    let verified = run_on(&server, "backup verify saved", &[]).await;
    assert_lines(&verified, &["is a backup of a cluster", "Servers   s1", "Verified"]);
    server.ctl("put a 2").await;
    run_on(&server, "backup restore --cluster saved --yes", &here).await;
    assert_eq!(server.ctl("get a --print-value-only").await.trim(), "1");
    let access: Value = server.ok("access -o json").await.parse().expect("JSON");
    assert_eq!(access["holders"][0]["name"], "s1");
}
