//! Tests `recover`.

use super::*;
use crate::cluster::keys::revocation::is_revoked;

#[tokio::test]
async fn recovery_restarts_a_running_survivor_and_stops_the_old_majority_when_it_returns() {
    let [mut first, mut second, mut survivor] = start_store().await;
    survivor.ctl("put a 1").await;
    survivor.ok("credentials shop --metrics-only").await;
    let revision = read_revision(&survivor).await;
    survivor.fails("recover --yes", "quorum").await;
    tokio::join!(first.kill(), second.kill());
    wait_for_status(&survivor, 4, 0).await;
    assert_status_shows(&survivor, &["no quorum", "`engram cluster recover` on s3"]).await;
    first.fails("recover --dry-run", "enough for a quorum: start this server").await;
    survivor.fails("remove s1 --yes", "no quorum").await;
    survivor.fails("revoke application shop --yes", "is revoked on s3").await;

    assert!(
        survivor.ok("recover --yes").await.contains("Lose every write that reached only s1, s2")
    );
    assert!(!survivor.has_exited());
    assert_eq!(get(&survivor, "a").await, "1");
    assert!(read_revision(&survivor).await > revision + 1_000_000);
    assert!(is_revoked(&survivor, "shop/client.pem").await);
    survivor.ctl("put a 2").await;

    // Without the survivor, the old majority cannot know of the recovery.
    survivor.stop().await;
    first.spawn("run");
    second.start("run").await;
    second.ctl("put a stale").await;
    assert!(survivor.start("recover --yes").await.contains("needs no recovery"));
    assert_eq!((first.wait_for_exit().await, second.wait_for_exit().await), (LEFT, LEFT));
    first.fails("run", "engram cluster join").await;
    first.fails("recover --dry-run", "has a quorum").await;

    first.start(&survivor.invite().await).await;
    assert_eq!(get(&first, "a").await, "2");
    assert_eq!((list_old_folders(&first).len(), list_old_folders(&survivor).len()), (1, 1));
    survivor.stop().await;
    survivor.start("run").await;
    assert_eq!(survivor.count_members().await, (2, 0));
}

#[tokio::test]
async fn recovery_names_the_survivor_with_the_newest_log_and_keeps_its_unflushed_writes() {
    let [mut best, mut behind, mut third, mut fourth] = start_store().await;
    best.ok("credentials shop --metrics-only").await;
    behind.stop().await;
    wait_for_status(&best, 3, 3).await;
    best.ctl("put a 1").await;
    tokio::join!(third.kill(), fourth.kill());
    wait_for_status(&best, 4, 0).await;
    behind.fails("recover --dry-run", "s1 has newer data").await;

    best.kill().await;
    behind.spawn("run");
    wait_until("a revocation that only the other survivor has", async || {
        behind.run("revoke application shop --unlisted --yes").await.1.contains("is revoked on s2")
    })
    .await;
    best.start("recover --yes").await;
    assert!(is_revoked(&best, "shop/client.pem").await);
    assert_eq!(get(&best, "a").await, "1");
    assert_eq!(behind.wait_for_exit().await, LEFT);
    // A server that has not run since the recovery also rejoins with one command.
    third.start(&best.invite().await).await;
    wait_for_status(&third, 0, 2).await;
}

#[tokio::test]
async fn server_that_dies_as_soon_as_it_is_ready_can_recover_the_cluster() {
    let [mut first, mut second] = crate::cluster::rig::start_cluster("--store-only").await;
    tokio::join!(second.kill(), first.kill());
    assert!(second.ok("recover --dry-run").await.contains("Make s2 the only server"));
}

#[tokio::test]
async fn former_server_with_old_cas_is_reported_and_rejoins_after_a_confirmation() {
    let [survivor, mut former] = start_store().await;
    former.kill().await;
    wait_for_status(&survivor, 4, 0).await;
    survivor.ok("recover --yes").await;
    assert!(survivor.ok("rotate ca --yes").await.contains("The former servers s2"));
    former.spawn("run");
    wait_for_status(&survivor, 3, 1).await;
    assert_status_shows(&survivor, &["runs a second cluster"]).await;
    former.kill().await;
    let join = survivor.invite().await;
    former.fails(&join, "belongs to another cluster or CA").await;
    former.start(&format!("{join} --yes")).await;
    wait_for_status(&former, 0, 2).await;
}
