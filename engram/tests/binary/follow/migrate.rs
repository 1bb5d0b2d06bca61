//! Tests `ctl migrate` after an import.

use super::*;

#[tokio::test]
#[ignore = "needs etcd"]
async fn migrate_replays_short_leases_and_large_revisions_in_batches_and_names_what_differs() {
    let (source, mut target) = (Side::etcd().await, Side::engram("").await);
    source.grant(1, 900).await;
    source.grant(2, 4).await;
    source.ok("put short 1 --lease=2").await;
    target.restore(&source, "--lease-grace=1h").await;
    source.fill("k", 3000, 1).await;
    source.all("lease revoke 1; lease grant 900; user add ann:x").await;
    target.grant(3, 6).await;
    target.until("lease timetolive 3", "expired").await;
    let output = target.ok(&format!("migrate --from={}", source.url())).await;
    assert_lines(
        &output,
        &["equal: 1500 keys", "HashKV equal", "lease IDs: equal", "users*DIFFERENT"],
    );
    let status: serde_json::Value =
        serde_json::from_str(&target.ok("endpoint status -w json").await).unwrap();
    assert!(status[0]["Status"]["raftIndex"].as_u64().unwrap() < 100, "{status}");
}

#[tokio::test]
async fn migrate_rejects_a_source_whose_members_differ() {
    let (lacking, sound, target) =
        tokio::join!(Side::engram(""), Side::engram(""), Side::engram(""));
    lacking.ok("put a 1").await;
    sound.all("put a 1; put b 1").await;
    let migrate = format!("migrate --from={},{}", lacking.url(), sound.url());
    target.fails(&migrate, "the members of the source differ at revision 3").await;
    lacking.ok("put b 1").await;
    assert_lines(&target.ok(&migrate).await, &["equal: 2 keys"]);
}
