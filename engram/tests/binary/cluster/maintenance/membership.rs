//! Tests `status`, `remove` and `join --replace`.

use super::*;

#[tokio::test]
async fn removal_never_costs_the_quorum_and_works_for_the_leader_itself_and_dead_servers() {
    let mut servers = start_store::<3>().await;
    let status = wait_for_status(&servers[0], 0, 3).await;
    assert_eq!(status["failures_tolerated"], 1);
    assert_ne!(status["upgrade_next"].as_str().expect("a name"), status["store_leader"]);
    servers.sort_by_key(|it| status["store_leader"] != it.name);
    let [leader, last, dead] = &mut servers;
    let (remove_leader, remove_dead) =
        (format!("remove {} --yes", leader.name), format!("remove {}", dead.name));
    leader.ctl("put a 1").await;
    last.fails("remove s9 --yes", "the servers are s1, s2, s3").await;

    dead.kill().await;
    let status = wait_for_status(dead, 3, 2).await;
    assert_eq!((&status["failures_tolerated"], &status["upgrade_next"]), (&0.into(), &Value::Null));
    assert_status_shows(last, &[&format!("--replace {}", dead.name), "Do not upgrade"]).await;
    last.fails(&remove_leader, &format!("no quorum: first start or remove {}", dead.name)).await;
    last.fails(&remove_dead, "add --yes").await;
    last.ok(&format!("{remove_dead} --dry-run")).await;
    assert_eq!(last.count_members().await, (3, 0));

    // A removal that was killed after its first step has removed only the store member.
    last.remove_member(&dead.name).await;
    assert_status_shows(last, &[&format!("The removal of {} is unfinished", dead.name)]).await;
    last.ok(&format!("{remove_dead} --yes")).await;
    assert!(last.ok(&remove_dead).await.contains("already been removed"));

    leader.ok(&remove_leader).await;
    assert_eq!(leader.wait_for_exit().await, LEFT);
    assert_eq!(wait_for_status(last, 0, 1).await["servers"].as_array().map(Vec::len), Some(1));
    assert_eq!(get(last, "a").await, "1");
    last.fails(&format!("remove {} --yes", last.name), "the only server").await;
}

#[tokio::test]
async fn only_a_dead_server_is_replaced_and_its_old_machine_cannot_return() {
    let [first, _second, mut old] = start_store().await;
    first.ctl("put a 1").await;
    let (join, mut new) = (first.invite().await, TestServer::new("s3"));
    new.fails(&format!("{join} {} --replace s3 --yes", new.flags()), "is still running").await;
    old.kill().await;
    wait_for_status(&first, 3, 2).await;
    new.port = old.port;
    let join = format!("{join} {}", new.flags());
    new.fails(&format!("{join} --replace s9 --yes"), "no server is named \"s9\"").await;
    new.fails(&format!("{join} --replace s3"), "add --yes").await;
    assert!(!new.folder().exists());
    assert_eq!(first.count_members().await, (3, 0));

    let replace = format!("{join} --replace s3 --yes");
    new.start(&replace).await;
    assert_eq!(get(&new, "a").await, "1");
    new.stop().await;
    old.spawn("run");
    assert_eq!(old.wait_for_exit().await, LEFT);
    // The repeated command only starts the server.
    assert!(!new.start(&replace).await.contains("Plan"));
    assert_eq!(wait_for_status(&first, 0, 3).await["voters"], 3);
}

#[tokio::test]
async fn deleting_all_keys_does_not_hide_any_server() {
    let [first, _second, mut third] = start_store().await;
    third.stop().await;
    first.ctl("del / --prefix").await;
    first.fails("recover --dry-run", "quorum").await;
    first.fails("rotate ca --yes", "nothing was changed").await;
    let list = "get --prefix --keys-only /engram/cluster/servers/";
    wait_until("the records", async || first.ctl(list).await.matches("/servers/").count() == 3)
        .await;
    assert_eq!(wait_for_status(&first, 3, 2).await["servers"][2]["state"], "down");
}
