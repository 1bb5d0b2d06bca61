//! Tests restores of a store from a folder.

use futures::future::join_all;
use rustix::process::Signal;

use super::*;

#[tokio::test]
async fn a_restore_to_a_time_has_the_users_leases_and_limits_of_that_time_and_a_new_timeline() {
    let (shell, ports) = (Shell::new(), [(); 2].map(|()| free_ports()));
    let key = shell.ok("backup keygen key").await;
    shell.fails("backup keygen key", "exists").await;
    let flags = format!("--backup-url=archive --bcrypt-cost=4 --backup-public-key={key}");
    let mut member = shell.member(&ports[..1], 0, &flags).await;
    shell.until("backup list archive", "TIMELINE").await;
    let ctl = format!("ctl --endpoints=127.0.0.1:{} -w simple", ports[0]);
    let lease =
        shell.ok(&format!("{ctl} lease grant 600")).await.split(' ').nth(1).unwrap().to_owned();
    let put = format!("put a 1 --lease={lease}");
    for line in [
        &put,
        "limit set prefix /kept/ --bytes 20",
        "limit set prefix /removed/ --bytes 20",
        "limit remove prefix /removed/",
        "user add root:pw",
        "user add ann:pw",
        "role add root",
        "user grant-role root root",
        "auth enable",
    ] {
        shell.ok(&format!("{ctl} {line}")).await;
    }
    let (then, root) = (now(), format!("{ctl} --user=root:pw"));
    for line in [
        &format!("lease revoke {lease}"),
        "user delete ann",
        "limit remove prefix /kept/",
        "put a 2",
    ] {
        shell.ok(&format!("{root} {line}")).await;
    }
    member.stop(Signal::TERM).await;
    shell.fails("backup restore archive", "is encrypted").await;

    let restore = |at| {
        format!("backup restore archive --key-file=key {} --data-dir=new{at}", identity(&ports, at))
    };
    let first = shell.ok(&format!("{} --at={then}", restore(0))).await;
    shell.ok(&format!("{} {}", restore(1), first.split_once("member with").unwrap().1)).await;
    let flags = [0, 1].map(|at| format!("{flags} --data-dir=new{at}"));
    let _members = join_all((0..2).map(|at| shell.member(&ports, at, &flags[at]))).await;
    shell.fails(&format!("{ctl} get a"), "user name is empty").await;
    shell.fails(&format!("{root} get a --rev=4"), "compacted").await;
    assert_eq!(shell.ok(&format!("{root} get a")).await, "a\n1\n");
    assert_eq!(shell.ok(&format!("{root} user list")).await, "ann\nroot\n");
    let limits = shell.ok(&format!("{root} limit list")).await;
    assert!(limits.contains("/kept/") && !limits.contains("/removed/"), "{limits}");
    assert_lines(
        &shell.ok(&format!("{root} lease timetolive {lease} --keys")).await,
        &["TTL(600s)*[a]"],
    );
    wait_until("a second timeline", async || {
        shell.ok("backup list archive").await.lines().count() == 3
    })
    .await;
    assert_lines(&shell.ok("backup list archive").await, &[" 1 to 4 "]);
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn restarts_continue_the_timeline_and_rehearsals_and_etcd_find_the_live_hash() {
    let (shell, ports) = (Shell::new(), [free_ports()]);
    let (flags, ctl) =
        ("--backup-url=archive", format!("ctl --endpoints=127.0.0.1:{} -w simple", ports[0]));
    for (round, signal) in [Signal::KILL, Signal::TERM].into_iter().enumerate() {
        let mut member = shell.member(&ports, 0, flags).await;
        shell.until("backup list archive", "TIMELINE").await;
        for line in [
            "put a 1",
            "put b 1",
            "del a",
            "lease grant 600",
            &format!("role add r{round}"),
            &format!("limit set prefix /p{round}/ --bytes 20"),
            &format!("compact {}", round + 3),
        ] {
            shell.ok(&format!("{ctl} {line}")).await;
        }
        member.stop(signal).await;
    }
    let _member = shell.member(&ports, 0, &format!("{flags} --backup-rehearsal-interval=1s")).await;
    wait_until("a rehearsal", async || !shell.ok("backup list archive").await.contains("none yet"))
        .await;
    assert_lines(&shell.ok("backup list archive").await, &[" 1 to 7 *passed"]);
    shell.fails("backup restore archive --key-file=AGE-SECRET-KEY-1X", "not the key itself").await;
    shell.ok("backup restore archive --output=raised").await;
    let status = shell.ok("util snapshot status raised -w json").await;
    let status: serde_json::Value = serde_json::from_str(&status).unwrap();
    assert!(status["revision"].as_i64() > Some(1 << 40), "the last row is raised: {status}");
    shell.ok("backup restore archive --keep-revision --output=file").await;
    let mut hashkv = command(&rig::peers_with(&["etcdutl"]).join("etcdutl"), &["hashkv", "file"]);
    let restored =
        String::from_utf8(hashkv.current_dir(&shell.0).output().await.unwrap().stdout).unwrap();
    assert_lines(
        &shell.ok(&format!("{ctl} endpoint hashkv")).await,
        &[restored.split_once(',').unwrap().0],
    );
}

#[tokio::test]
async fn an_archive_of_format_1_is_restored_whole() {
    let (shell, saved) =
        (Shell::new(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/archive-1.tgz"));
    assert!(
        command("/bin/tar".as_ref(), &["xzf"])
            .arg(saved)
            .current_dir(&shell.0)
            .status()
            .await
            .unwrap()
            .success()
    );
    for archive in ["plain", "encrypted"] {
        shell
            .ok(&format!(
                "backup restore {archive} --key-file=key --keep-revision --data-dir={archive}.etcd"
            ))
            .await;
        let member = shell.member(&[free_ports()], 0, &format!("--data-dir={archive}.etcd")).await;
        let ctl = format!("ctl --endpoints=127.0.0.1:{} --user=root:pw -w simple", member.port);
        let mut found = String::new();
        for line in
            ["get k --prefix", "get k --prefix --rev=3", "lease list", "user list", "role list"]
        {
            found += &shell.ok(&format!("{ctl} {line}")).await;
        }
        assert_eq!(found, std::fs::read_to_string(shell.path("expected")).unwrap());
        shell.fails(&format!("{ctl} get k --rev=2"), "compacted").await;
    }
}

#[tokio::test]
#[ignore = "needs kubectl"]
async fn a_path_near_an_archive_is_rejected_with_the_right_one() {
    let shell = Shell::new();
    let _dev = shell.dev().await;
    let timeline = shell.path("dev/n1/archive").read_dir().unwrap().next().unwrap().unwrap().path();
    shell.fails(&format!("backup list {}", timeline.display()), "the folder above it").await;
    shell.fails("backup list dev/kubeconfig", "this is a file").await;
    shell.fails("dev --from=dev --data-dir=fork", "its archive is dev/n1/archive").await;
}

#[tokio::test]
async fn neither_a_restore_nor_a_fork_guesses_after_a_start_with_an_empty_disk() {
    let (shell, ports) = (Shell::new(), [(); 2].map(|()| free_ports()));
    let flags = format!("--backup-url={}", shell.path("archive").display());
    for (count, port) in (1..).zip(ports) {
        let machine = Shell::new();
        let mut member = machine.member(&[port], 0, &flags).await;
        let list = async || shell.run("backup list archive").await.1.matches(" MB ").count();
        wait_until("a timeline", async || list().await == count).await;
        machine.ok(&format!("ctl --endpoints=127.0.0.1:{port} put k v")).await;
        member.stop(Signal::TERM).await;
    }
    shell.fails("backup restore archive", "--timeline").await;
    shell.fails("dev --from=archive --data-dir=fork", "--timeline").await;
}

#[tokio::test]
async fn doctor_reports_a_folder_that_the_members_do_not_share() {
    let (shell, ports) = (Shell::new(), [(); 2].map(|()| free_ports()));
    let flags = [0, 1].map(|at| format!("--backup-url=archive{at}"));
    let _members = join_all((0..2).map(|at| shell.member(&ports, at, &flags[at]))).await;
    let doctor = format!("ctl --endpoints=127.0.0.1:{} doctor", ports[0]);
    shell.until(&doctor, "cannot update the shared archive").await;
}

#[tokio::test]
async fn doctor_names_an_archive_that_is_on_the_volume_of_the_data() {
    let shell = Shell::new();
    let flags = "--backup-url=archive --backup-upload-interval=1m";
    let mut member = shell.member(&[free_ports()], 0, flags).await;
    let doctor = format!("ctl --endpoints=127.0.0.1:{} doctor", member.port);
    shell.until(&doctor, "/archive is on the same volume as the data of n0").await;
    shell.until("backup list archive", "TIMELINE").await;
    // The stop uploads this write long before its interval has passed.
    member.put("pending", "").await;
    member.stop(Signal::TERM).await;
    assert_lines(&shell.ok("backup list archive").await, &[" 1 to 2 "]);
    shell.fails("server --backup-upload-interval=2m", "at most 1m").await;
}

#[tokio::test]
async fn doctor_does_not_call_an_archive_current_that_has_never_responded() {
    let (shell, silent) = (Shell::new(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let flags = format!("--backup-url=s3://b?endpoint=http://{}", silent.local_addr().unwrap());
    let member = shell.member(&[free_ports()], 0, &flags).await;
    let doctor = format!("ctl --endpoints=127.0.0.1:{} doctor", member.port);
    assert!(!shell.run(&doctor).await.1.contains("archive is current"));
    shell.until(&doctor, "perhaps everything before").await;
}
