//! Tests adding, listing and removing members by following etcd's manual, with `engram ctl` in
//! place of etcdctl. The output of `member add` provides the settings for starting the new member.

use std::path::Path;
use std::time::{Duration, Instant};

use crate::ctl::ctl;
use crate::support::{Process, TIMEOUT, command, engram, free_ports, run};

/// The time within which a membership change must return, whether or not the new member is running.
const RESPONSE_WITHIN: Duration = Duration::from_secs(2);
/// The time within which a removed member must exit.
const EXIT_WITHIN: Duration = Duration::from_secs(1);

fn endpoint(port: u16) -> String {
    format!("--endpoints=127.0.0.1:{port}")
}

/// Adds a voting member that will listen on `port` + 1, and returns the environment variables that
/// the command prints.
pub(crate) async fn add(at: &str, name: &str, port: u16) -> Vec<(String, String)> {
    let line = format!("member add {name} --peer-urls=http://127.0.0.1:{} -o simple", port + 1);
    let began = Instant::now();
    let out = ctl(at, &line).await;
    assert!(began.elapsed() < RESPONSE_WITHIN, "{line} took {:?}", began.elapsed());
    let lines = out.lines().filter(|line| line.starts_with("ETCD_"));
    let pair = |line: &str| {
        let (name, value) = line.split_once('=').expect("a variable");
        (name.to_owned(), value.trim_matches('"').to_owned())
    };
    lines.map(pair).collect()
}

/// Starts a member with the environment variables that `member add` printed.
pub(crate) async fn join(folder: &Path, port: u16, variables: Vec<(String, String)>) -> Process {
    let data_dir = folder.join(format!("joined{port}"));
    let client = format!("http://127.0.0.1:{port}");
    let args = [
        "server".to_owned(),
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls=http://127.0.0.1:{}", port + 1),
    ];
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let child = command(engram(), &args).envs(variables).spawn().expect("it starts");
    Process::once_logged(child, port, "ready to serve client requests").await
}

/// Retries a `ctl` command while it fails with "unhealthy cluster", as it does shortly after each
/// start.
async fn once_settled(at: &str, line: &str) -> String {
    let args: Vec<&str> = ["ctl", at].into_iter().chain(line.split(' ')).collect();
    let began = Instant::now();
    loop {
        let (code, out, error) = run(&args).await;
        if code == 0 {
            return out;
        }
        assert!(error.contains("unhealthy cluster"), "{line}: {error}");
        assert!(began.elapsed() < TIMEOUT, "{line}: {error}");
    }
}

#[tokio::test]
async fn cluster_grows_from_one_to_three_members_and_keeps_serving() {
    let folder = tempfile::tempdir().expect("a folder");
    let (first, second, third) = (free_ports(), free_ports(), free_ports());
    let data_dir = folder.path().join("first");
    let mut one = Process::server(engram(), &["server"], &data_dir, first).await;
    let at = endpoint(first);
    let variables = add(&at, "second", second).await;
    let listed = ctl(&at, "member list -o simple").await;
    let unstarted = format!(", unstarted, , http://127.0.0.1:{}, , false", second + 1);
    assert!(listed.contains(&unstarted), "{listed}");
    one.put("a", "before the second runs").await;

    let again = format!("member add other --peer-urls=http://127.0.0.1:{}", third + 1);
    let args: Vec<&str> = ["ctl", &at].into_iter().chain(again.split(' ')).collect();
    let (began, (code, _, error)) = (Instant::now(), run(&args).await);
    assert!(code != 0 && error.contains("not enough started members"), "{error}");
    assert!(began.elapsed() < RESPONSE_WITHIN, "the rejection took {:?}", began.elapsed());

    one.kill().await;
    one = Process::server(engram(), &["server"], &data_dir, first).await;
    let listed = ctl(&at, "member list -o simple").await;
    assert!(listed.contains(&unstarted), "{listed}");
    one.put("a", "after a restart").await;

    let two = join(folder.path(), second, variables).await;
    assert_eq!(two.get("a").await.as_deref(), Some("after a restart"));
    let line = format!("member add third --peer-urls=http://127.0.0.1:{} -o simple", third + 1);
    let out = once_settled(&endpoint(second), &line).await;
    assert!(out.contains("ETCD_INITIAL_CLUSTER_STATE=\"existing\""), "{out}");
    let variables = out.lines().filter_map(|line| line.split_once('='));
    let variables = variables.map(|(name, value)| (name.into(), value.trim_matches('"').into()));
    let three = join(folder.path(), third, variables.collect()).await;
    three.put("a", "of three").await;
    assert_eq!(one.get("a").await.as_deref(), Some("of three"));
    let listed = ctl(&at, "member list -o simple").await;
    assert_eq!(listed.matches(", started, ").count(), 3, "{listed}");
    assert_eq!(listed.matches(", false").count(), 3, "{listed}");
}

#[tokio::test]
async fn voting_member_that_never_started_can_be_removed() {
    let folder = tempfile::tempdir().expect("a folder");
    let (first, second) = (free_ports(), free_ports());
    let one = Process::server(engram(), &["server"], &folder.path().join("first"), first).await;
    let at = endpoint(first);
    add(&at, "second", second).await;
    let listed = ctl(&at, "member list -o simple").await;
    let line = listed.lines().find(|line| line.contains("unstarted")).expect("listed");
    let id = line.split(',').next().expect("an id");
    ctl(&at, &format!("member remove {id}")).await;
    assert_eq!(ctl(&at, "member list -o simple").await.lines().count(), 1);
    add(&at, "second", second).await;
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
    let variables = out.lines().filter_map(|line| line.split_once('='));
    let variables = variables.map(|(name, value)| (name.into(), value.trim_matches('"').into()));
    let mut joined = join(folder.path(), fourth, variables.collect()).await;
    let listed = ctl(&at, "--user=root:secret member list -o simple").await;
    let line = listed.lines().find(|line| line.contains(", fourth, ")).expect("listed");
    let id = line.split(',').next().expect("an id");
    once_settled(&at, &format!("--user=root:secret member remove {id}")).await;
    let removed = Instant::now();
    let ended = tokio::time::timeout(TIMEOUT, joined.child.wait()).await.expect("it ends");
    assert!(removed.elapsed() < EXIT_WITHIN, "it took {:?} to end", removed.elapsed());
    let status = ended.expect("it can be waited for");
    assert!(status.success(), "{status}");
}
