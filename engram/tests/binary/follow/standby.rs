//! Tests the copy of a source, and the calls that are forwarded to it.

use super::*;

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_standby_copies_history_leases_users_and_compactions_and_rejects_writes() {
    let source = Side::etcd().await;
    source.grant(0xa1, 900).await;
    source
        .all("put a 1; put a 2 --lease=a1; put b 1; del b; put c 1; compaction 5; user add ann:x")
        .await;
    let standby = source.follower("--follow-compare-interval=1s").await;
    standby.until_equal(&source).await;
    standby.fails("put a 3", "accepts no writes").await;
    source.grant(0xb2, 700).await;
    source.fill("k", 2000, 0xa1).await;
    source.all("lease revoke a1; compaction 1234; role add late").await;
    standby.until_equal(&source).await;
    standby.until("role list", "late").await;
    standby.until("follow status", "the hashes were equal at revision 2007").await;
    standby.fails("follow promote", "Add --yes").await;
    standby.fails("follow promote --yes", "the source responds").await;
    let mut source = source;
    source.process.kill().await;
    assert_eq!(standby.ok("get c --consistency=s").await, "c\n1\n");
    standby.ok("follow promote --yes").await;
    standby.fails("get c --rev=1000000", "compacted").await;
    assert_lines(&standby.ok("lease list").await, &["found 1 leases", "b2"]);
    assert_lines(&standby.ok("lease timetolive b2").await, &["TTL(700s)"]);
    standby.all("user get ann; put c 2").await;
}

#[tokio::test]
async fn a_standby_that_a_compaction_has_overtaken_says_so_and_starts_from_a_new_snapshot() {
    let source = Side::engram("").await;
    source.grant(1, 900).await;
    source.all("put gone 1 --lease=1; put stays 1").await;
    let mut standby = source.follower("").await;
    let flags = source.follow_flags("--log-outputs=stderr,log --backup-url=archive");
    for commands in
        ["lease revoke 1; put new 1; put new 2; put new 3; compaction 6", "put new 4; put new 5"]
    {
        standby.process.kill().await;
        source.all(commands).await;
        standby.start_again(&flags).await;
        standby.until_equal(&source).await;
        standby.until("get gone --count-only -w fields", "\"Count\" : 0").await;
    }
    let log = std::fs::read_to_string(standby.shell.path("log")).unwrap();
    assert_eq!(log.matches("the source has compacted the revisions after").count(), 1, "{log}");
    standby.shell.until("backup list archive", " to 9 ").await;
    source.fill("k", 300, 0).await;
    standby.shell.until("backup list archive", " to 309 ").await;
    assert_lines(
        &standby.shell.ok("backup restore archive --revision 200 --data-dir r").await,
        &[" 193 keys"],
    );
}

#[tokio::test]
async fn a_standby_keeps_its_data_when_the_source_goes_back() {
    for (flags, alarm) in [
        ("", "has gone back from revision 2 to 1"),
        ("--bump-revision=50 --mark-compacted", "was restored"),
    ] {
        let (mut source, empty) = (Side::engram("").await, Side::engram("").await);
        source.ok("put a 1").await;
        let standby = source.follower("").await;
        source.restore(&empty, flags).await;
        standby.until("follow status", &format!("ALARM: the source {alarm}")).await;
        standby.fails("get a", "diverged").await;
        assert_eq!(standby.ok("get a --consistency=s").await, "a\n1\n");
    }
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_front_and_its_source_are_one_linearizable_store() {
    let source = Side::etcd().await;
    let front = source.follower("--forward-writes").await;
    for number in 0..200 {
        let (writer, reader) = if number % 2 == 0 { (&source, &front) } else { (&front, &source) };
        writer.process.put("k", &number.to_string()).await;
        assert_eq!(reader.process.get("k").await, Some(number.to_string()));
    }
    front.fails("put k v --lease=5", "lease not found").await;
    front.all("compaction 100; lock l /bin/true; user add root:x").await;
    front.fails("auth enable", "--follow-user").await;
    source.fails("get k --rev=99", "compacted").await;
    front.fails("get k --rev=99", "compacted").await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn the_source_needs_root_but_a_front_grants_each_user_only_their_rights() {
    let mut source = Side::etcd().await;
    source.all("user add root:x; user add ann:x; role add r; user grant-role ann r").await;
    source.all("role grant-permission r readwrite a; auth enable").await;
    source.login = "--user=root:x";
    let file = source.shell.path("password");
    std::fs::write(&file, "\u{feff}x\r\n").unwrap();
    let flags = |user| {
        format!("--forward-writes --follow-user={user} --follow-password-file={}", file.display())
    };
    let weak = Side::engram(&source.follow_flags(&flags("ann"))).await;
    weak.until("follow status", "needs an account with the root role").await;
    weak.fails("put a 1", "still copying").await;
    weak.fails("member remove 1", "still copying").await;
    weak.fails("get a --consistency=s", "still copying").await;
    let mut front = source.follower(&flags("root")).await;
    front.all("user add bob:y; user grant-role bob r").await;
    for side in [&mut front, &mut source] {
        side.login = "--user=bob:y";
        side.ok("put a 1").await;
        side.fails("put b 1", "permission denied").await;
    }
    front.fails("follow switch", "permission denied").await;
    front.login = "--user=root:x";
    std::fs::write(&file, "wrong").unwrap();
    front.process.kill().await;
    front.start_again(&source.follow_flags(&flags("root"))).await;
    front.fails("follow promote --yes", "may still run").await;
}

#[tokio::test]
async fn a_forwarded_change_of_users_waits_for_an_earlier_one_that_only_the_source_has() {
    let source = Side::engram("").await;
    let front = source.follower("--forward-writes").await;
    source.ok("role add r").await;
    front.ok("role grant-permission r read granted --command-timeout=30s").await;
    assert_lines(&front.ok("role get r").await, &["granted"]);
    source.ok("role delete r").await;
    front.fails("role delete r --command-timeout=30s", "role name not found").await;
    front.fails("role get r", "role name not found").await;
}

#[tokio::test]
async fn a_forwarded_grant_without_an_effect_here_waits_until_the_users_agree() {
    let source = Side::engram("").await;
    source.all("user add ann:x;role add r;user grant-role ann r").await;
    let front = source.follower("--forward-writes").await;
    source.ok("user revoke-role ann r").await;
    front.ok("user grant-role ann r --command-timeout=30s").await;
    assert_eq!(front.ok("auth status").await, source.ok("auth status").await);
}

#[tokio::test]
async fn a_cluster_with_data_or_with_unusable_flags_does_not_start_to_follow() {
    let mut used = Side::engram("").await;
    used.ok("put a 1").await;
    used.fails("follow switch", "has no source").await;
    used.process.kill().await;
    let start = member_line(&[used.process.port], 0);
    for (flags, message) in [
        (used.follow_flags(""), "needs an empty cluster"),
        ("--follow=,".to_owned(), "must name the client URLs"),
        (used.follow_flags("--follow-user=a"), "must be given together"),
        (used.follow_flags("--follow-cacert=missing.pem"), "missing.pem"),
    ] {
        used.shell.fails(&format!("{start} {flags}"), message).await;
    }
    used.start_again("").await;
    assert_eq!(used.ok("get a").await, "a\n1\n");
}

#[tokio::test]
async fn a_member_without_the_flags_takes_over_from_a_leader_that_cannot_reach_the_source() {
    let source = Side::engram("").await;
    source.ok("put a 0").await;
    let (shell, ports) = (Shell::new(), [free_ports(), free_ports()]);
    let ctl =
        |at: usize, words| format!("ctl -w simple --endpoints=127.0.0.1:{} {words}", ports[at]);
    let flags = source.follow_flags("--forward-writes");
    let mut members =
        tokio::join!(shell.member(&ports, 0, &flags), shell.member(&ports, 1, &flags));
    shell.until(&ctl(0, "follow status --wait"), "the hashes were equal").await;
    members.1.stop(rustix::process::Signal::TERM).await;
    members.1 = shell.member(&ports, 1, "").await;
    shell.until(&ctl(1, "put a 1"), "OK").await;

    members.0.stop(rustix::process::Signal::TERM).await;
    members.0 = shell.member(&ports, 0, "--follow=unix://none --forward-writes").await;
    source.ok("put a 2").await;
    shell.until(&ctl(1, "get a"), "a\n2\n").await;
    let is_stale =
        async || plain_http(ports[0], "/readyz").await.contains("cannot reach its source");
    wait_until("the member is not ready", is_stale).await;
    assert!(plain_http(ports[0], "/livez").await.contains("ok"));
    shell.until(&ctl(1, "put a 3"), "OK").await;
}

#[tokio::test]
async fn a_standby_keeps_its_copy_if_only_its_leader_has_space_for_a_new_snapshot() {
    let source = Side::engram("").await;
    source.ok("put precious 1").await;
    let (shell, ports) = (Shell::new(), [free_ports(), free_ports()]);
    let ctl = |words| format!("ctl -w simple --endpoints=127.0.0.1:{} {words}", ports[0]);
    let flags = source.follow_flags("");
    let mut members =
        tokio::join!(shell.member(&ports, 0, &flags), shell.member(&ports, 1, &flags));
    shell.until(&ctl("follow status --wait"), "following: ").await;

    members.1.stop(rustix::process::Signal::TERM).await;
    let short = source.follow_flags(&format!("--min-free-disk-bytes={}", 1_u64 << 60));
    members.1 = shell.member(&ports, 1, &short).await;
    let is_short = async || plain_http(ports[0], "/metrics").await.contains("scope=\"cluster\"} 1");
    wait_until("the shortage", is_short).await;
    source.all("put a 1; put a 2; put a 3; compaction 5").await;
    shell.until(&ctl("follow status"), "MiB exceed").await;
    assert_eq!(shell.ok(&ctl("get precious --consistency=s")).await, "precious\n1\n");
}
