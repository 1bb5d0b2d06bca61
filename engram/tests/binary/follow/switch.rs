//! Tests the switch, the replay into the source, and the way back.

use super::*;

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_switch_is_rejected_while_another_client_uses_the_source() {
    let source = Side::etcd().await;
    let front = source.follower("--forward-writes").await;
    let mut watcher = source.shell.command(&source.line("watch a")).spawn().unwrap();
    front.fails("follow switch", "other clients use the source").await;
    watcher.kill().await.unwrap();
    tokio::select! {
    () = front.fails("follow switch", "new calls to") => {}
    _ = async { loop { source.ok("get a").await; } } => {}
    }
    front.until("follow switch", "primary: ").await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn a_lock_survives_a_switch_and_a_switch_back_and_the_finished_source_rejects_writes() {
    let source = Side::etcd().await;
    let mut front = source.follower("--forward-writes").await;
    let mut holder = front.shell.command(&front.line("lock l --ttl=5")).spawn().unwrap();
    front.until("get --prefix l/", "l/").await;
    let lock = front.ok("get --prefix l/").await;
    for words in ["follow switch", "follow switch --back", "follow switch"] {
        front.ok(words).await;
        // The test waits for a lease to expire whose TTL is longer than that of the lock.
        front.grant(7, 7).await;
        front.ok("put timer 1 --lease=7").await;
        front.until("lease timetolive 7", "expired").await;
        source.until_equal(&front).await;
        assert_eq!(source.ok("get --prefix l/").await, lock);
    }
    assert!(holder.try_wait().unwrap().is_none());
    front.ok("follow finish --yes").await;
    source.fails("put a 1", "corrupt").await;
    front.fails("follow switch --back", "finished").await;
    front.process.kill().await;
    front.start_again("").await;
    front.ok("put a 1").await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn revisions_beyond_the_limits_of_one_transaction_are_replayed() {
    let source = Side::etcd().await;
    for (prefix, lease) in [("a".to_owned(), 1), ("b".repeat(4000), 2)] {
        source.grant(lease, 900).await;
        source.fill(&prefix, 1200, lease).await;
    }
    let front = source.follower("--forward-writes").await;
    front.all("follow switch --force; lease revoke 1; lease revoke 2; del --prefix b").await;
    source.until_equal(&front).await;
    front.all("compaction 2402; role add new; follow switch --back").await;
    source.until_equal(&front).await;
    source.ok("role get new").await;
}

#[tokio::test]
async fn a_former_primary_accepts_no_writes_until_a_switch_back_or_a_forced_promotion() {
    let mut source = Side::engram("").await;
    let front = source.follower("--forward-writes").await;
    front.all("follow switch; put a 1").await;
    source.until_equal(&front).await;
    source.process.kill().await;
    source.start_again("").await;
    for words in ["put a 2", "del a", "lease grant 5", "lease keep-alive --once 7"] {
        source.fails(words, "another cluster has taken over").await;
    }
    source.until("follow status", "former primary").await;
    front.until("follow switch --back", "following: ").await;
    source.ok("put a 3").await;
    front.all("follow switch --force; put a 4").await;
    source.until_equal(&front).await;
    source.fails("follow promote --yes", "may still be the primary").await;
    source.all("follow promote --yes --force; put a 5").await;
    front.until("follow status", "ALARM: the source has another change").await;
    source.ok("put a 6").await;
}

#[tokio::test]
async fn no_other_standby_takes_over_from_a_former_primary_or_releases_it() {
    let source = Side::engram("").await;
    source.ok("put a 1").await;
    let (mut first, second) = (source.follower("").await, source.follower("").await);
    let chained = second.follower("").await;
    chained.fails("follow switch --force", "follows another cluster itself").await;
    first.ok("follow switch --force").await;
    source.until("follow status", "former primary").await;
    second.until("get a", "another cluster has taken over").await;
    second.fails("follow switch --force", "another cluster has taken over").await;

    // The primary loses its data, and starts again with the same ID.
    first.ok("put a 2").await;
    source.until_equal(&first).await;
    first.process.kill().await;
    std::fs::remove_dir_all(first.shell.path("n0.etcd")).expect("it exists");
    first.start_again(&source.follow_flags("")).await;
    first.until("follow status", "another cluster has taken over").await;
    source.fails("put a 3", "another cluster has taken over").await;
}

#[tokio::test]
async fn a_replay_is_not_forwarded_by_a_replica_that_has_replaced_the_source() {
    let mut source = Side::engram("").await;
    let front = source.follower("--forward-writes").await;
    front.all("follow switch; put a 1").await;
    source.until_equal(&front).await;
    source.process.kill().await;
    std::fs::remove_dir_all(source.shell.path("n0.etcd")).expect("it exists");
    source.start_again(&front.follow_flags("--forward-writes")).await;
    source.until("follow status --wait", "following: ").await;
    front.until("follow status", "ALARM: the source has another successor, or follows").await;
    let mut replay = tonic::Request::new(pb::PutRequest { key: "b".into(), ..Default::default() });
    replay.metadata_mut().insert(proto::metadata::SUCCESSOR, "1".parse().unwrap());
    let rejection = source.process.kv().await.put(replay).await.expect_err("it is a replay");
    assert!(rejection.message().contains("accepts no writes"), "{rejection}");
    source.ok("put c 1").await;
    assert_eq!(front.ok("get b --from-key").await, "c\n1\n");
}

#[tokio::test]
async fn a_foreign_write_stops_the_replay_until_the_source_is_restored() {
    let mut source = Side::engram("").await;
    let front = source.follower("--forward-writes").await;
    front.all("follow switch; put a 1").await;
    source.until_equal(&front).await;
    source.all("follow promote --yes --force; put foreign 1").await;
    front.until("follow status", "ALARM: the source has another change at revision").await;
    front.all("put a 2; compaction 3").await;
    front.fails("doctor", "have diverged").await;
    front.fails("follow switch --back", "have diverged").await;
    front.fails("follow resume", "another change").await;
    source.restore(&front, "--initial-cluster-token=restored").await;
    front.ok("put a 3").await;
    front.until("follow resume", "keeps the source current").await;
    front.ok("follow switch --back").await;
    assert_eq!(source.ok("get a --from-key").await, "a\n3\n");
}

#[tokio::test]
async fn a_primary_raises_the_alarm_instead_of_taking_users_from_the_source() {
    let source = Side::engram("").await;
    source.ok("user add ann:x").await;
    let front = source.follower("--forward-writes").await;
    front.ok("follow switch --force").await;
    source.ok("user delete ann").await;
    front.until("follow status", "ALARM: the source has other users").await;
    front.until("endpoint status", "SOURCE_DIVERGED").await;
    front.ok("user get ann").await;
}

#[tokio::test]
async fn a_switch_beside_changes_of_roles_keeps_no_user_that_the_source_has_deleted() {
    let source = Side::engram("").await;
    source.ok("user add bob:x").await;
    let front = source.follower("--forward-writes").await;
    source.ok("user delete bob").await;
    let succeeds = async |words: &str| front.shell.run(&front.line(words)).await.0;
    let changes = async {
        for number in 0..10_000 {
            succeeds(&format!("role add r{number}")).await;
        }
    };
    tokio::select! {
        () = changes => {}
        _ = succeeds("follow switch --force") => {}
    }
    wait_until("the switch", async || succeeds("follow switch --force").await).await;
    front.fails("user get bob", "user name not found").await;
}

#[tokio::test]
async fn a_primary_reports_a_user_as_missing_only_once_it_lacks_that_user_too() {
    let source = Side::engram("").await;
    source.ok("user add ann:x").await;
    let front = source.follower("--forward-writes").await;
    front.ok("follow switch --force").await;
    source.ok("user delete ann").await;
    // The call times out if the alarm comes later than its deadline.
    front.until("user delete ann", "user name not found").await;
    front.fails("user get ann", "user name not found").await;
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn an_invalid_change_of_users_does_not_cost_the_way_back() {
    let source = Side::etcd().await;
    source.ok("user add ann:x").await;
    let front = source.follower("--forward-writes").await;
    front.ok("follow switch --force").await;
    let channel = front.process.channel().await;
    let mut auth = services::etcdserverpb::auth_client::AuthClient::new(channel);
    let error = auth.user_add(pb::AuthUserAddRequest::default()).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: user name is empty");
    let (name, hashed_password) = ("ann".to_owned(), "?".to_owned());
    let change = pb::AuthUserChangePasswordRequest { name, hashed_password, ..Default::default() };
    let error = auth.user_change_password(change).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: invalid auth management");
    front.ok("follow switch --back").await;
}

#[tokio::test]
async fn a_reused_lease_id_returns_with_its_new_ttl() {
    let source = Side::engram("").await;
    source.grant(1, 3600).await;
    let front = source.follower("--forward-writes").await;
    front.all("put a 1 --lease=1; follow switch --force; lease revoke 1").await;
    front.grant(1, 300).await;
    front.all("put a 2 --lease=1; follow switch --back").await;
    assert_lines(&source.ok("lease timetolive 1").await, &["TTL(300s)"]);
}
