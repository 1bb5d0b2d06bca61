//! Tests adding, listing and removing members by following etcd's manual, with `engram ctl` in
//! place of etcdctl. The output of `member add` provides the settings for starting the new member.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::ctl::ctl;
use crate::support::*;

fn endpoint(port: u16) -> String {
    format!("--endpoints=127.0.0.1:{port}")
}

/// Adds a voting member that will listen on `port` + 1, and returns the environment variables that
/// the command prints.
pub(crate) async fn add(at: &str, name: &str, port: u16) -> Vec<(String, String)> {
    let line = format!("member add {name} --peer-urls=http://127.0.0.1:{} -o simple", port + 1);
    parse_variables(&ctl(at, &line).await)
}

/// Returns the environment variables in the output of `member add`.
pub(crate) fn parse_variables(out: &str) -> Vec<(String, String)> {
    let lines = out.lines().filter(|line| line.starts_with("ETCD_"));
    let pair = |line: &str| {
        let (name, value) = line.split_once('=').expect("a variable");
        (name.to_owned(), value.trim_matches('"').to_owned())
    };
    lines.map(pair).collect()
}

/// Starts a member with the environment variables that `member add` printed.
pub(crate) async fn join(folder: &Path, port: u16, variables: Vec<(String, String)>) -> Server {
    let mut spec = MemberSpec::single(&folder.join(format!("joined{port}")), port);
    for variable in [&mut spec.name, &mut spec.peer_url, &mut spec.initial_cluster] {
        variable.clear();
    }
    let child = spec.command(engram()).envs(variables).spawn().expect("it starts");
    Server::once_logged(child, port, READY).await
}

/// Retries a `ctl` command while it fails with "unhealthy cluster", as it does shortly after each
/// start.
async fn once_settled(at: &str, line: &str) -> String {
    eventually(line, async || {
        let (code, out, error) = run_line(&format!("ctl {at} {} {line}", long_timeouts())).await;
        assert!(code == 0 || error.contains("unhealthy cluster"), "{line}: {error}");
        (code == 0).then_some(out)
    })
    .await
}

/// Asserts that no member can be added, because an earlier one has not started.
async fn assert_addition_is_rejected(at: &str, port: u16) {
    let add = format!("member add other --peer-urls={}", loopback_url(port + 1));
    let (code, _, error) = run_line(&format!("ctl {at} {} {add}", long_timeouts())).await;
    assert!(code != 0 && error.contains("not enough started members"), "{error}");
}

#[tokio::test]
async fn cluster_grows_from_one_to_three_members_and_keeps_serving() {
    let folder = tempfile::tempdir().expect("a folder");
    let (first, second, third) = (free_ports(), free_ports(), free_ports());
    let data_dir = folder.path().join("first");
    let mut one = start_member(&data_dir, first, "").await;
    let at = endpoint(first);
    let variables = add(&at, "second", second).await;
    let listed = ctl(&at, "member list -o simple").await;
    let unstarted = format!(", unstarted, , http://127.0.0.1:{}, , false", second + 1);
    assert!(listed.contains(&unstarted), "{listed}");
    one.put("a", "before the second runs").await;

    assert_addition_is_rejected(&at, third).await;

    one.kill().await;
    one = start_member(&data_dir, first, "").await;
    let listed = ctl(&at, "member list -o simple").await;
    assert!(listed.contains(&unstarted), "{listed}");
    one.put("a", "after a restart").await;

    let two = join(folder.path(), second, variables).await;
    assert_eq!(two.get("a").await.as_deref(), Some("after a restart"));
    let line = format!("member add third --peer-urls=http://127.0.0.1:{} -o simple", third + 1);
    let out = once_settled(&endpoint(second), &line).await;
    assert!(out.contains("ETCD_INITIAL_CLUSTER_STATE=\"existing\""), "{out}");
    let three = join(folder.path(), third, parse_variables(&out)).await;
    three.put("a", "of three").await;
    assert_eq!(one.get("a").await.as_deref(), Some("of three"));
    let listed = ctl(&at, "member list -o simple").await;
    assert_eq!(listed.matches(", started, ").count(), 3, "{listed}");
    assert_eq!(listed.matches(", false").count(), 3, "{listed}");
}

mod alone {
    use super::*;

    /// How soon a membership change must return, whether or not the new member runs.
    const RESPONSE_WITHIN: Duration = Duration::from_secs(2);

    /// The time within which a removed member must exit.
    const EXIT_WITHIN: Duration = Duration::from_secs(1);

    async fn assert_prompt(change: impl Future) {
        let began = Instant::now();
        change.await;
        assert!(began.elapsed() < RESPONSE_WITHIN, "it took {:?}", began.elapsed());
    }

    #[tokio::test]
    async fn voting_member_that_never_started_can_be_removed() {
        let folder = tempfile::tempdir().expect("a folder");
        let (first, second) = (free_ports(), free_ports());
        let one = start_member(&folder.path().join("first"), first, "").await;
        let at = endpoint(first);
        assert_prompt(add(&at, "second", second)).await;
        assert_prompt(assert_addition_is_rejected(&at, free_ports())).await;
        let listed = ctl(&at, "member list -o simple").await;
        let line = listed.lines().find(|line| line.contains("unstarted")).expect("listed");
        let id = line.split(',').next().expect("an id");
        ctl(&at, &format!("member remove {id}")).await;
        assert_eq!(ctl(&at, "member list -o simple").await.lines().count(), 1);
        assert_prompt(add(&at, "second", second)).await;
        one.put("a", "1").await;
    }

    #[tokio::test]
    async fn member_joins_through_a_follower_with_auth_and_exits_when_removed() {
        let folder = tempfile::tempdir().expect("a folder");
        let members = crate::quorum::quorum(folder.path(), 3).await;
        let follower = (crate::quorum::leader(&members).await + 1) % 3;
        let at = endpoint(members[follower].port);
        for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
            ctl(&at, line).await;
        }
        let fourth = free_ports();
        let peer_url = format!("http://127.0.0.1:{}", fourth + 1);
        let line = format!("--user=root:secret member add fourth --peer-urls={peer_url} -o simple");
        let out = once_settled(&at, &line).await;
        let mut joined = join(folder.path(), fourth, parse_variables(&out)).await;
        let listed = ctl(&at, "--user=root:secret member list -o simple").await;
        let line = listed.lines().find(|line| line.contains(", fourth, ")).expect("listed");
        let id = line.split(',').next().expect("an id");
        once_settled(&at, &format!("--user=root:secret member remove {id}")).await;
        let removed = Instant::now();
        let status = joined.wait_for_exit().await;
        assert!(removed.elapsed() < EXIT_WITHIN, "it took {:?} to end", removed.elapsed());
        assert!(status.success(), "{status}");
    }
}
