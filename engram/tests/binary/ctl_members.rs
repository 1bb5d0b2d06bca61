//! Tests the operator commands of `engram ctl` (`top`, `doctor` and `member replace`) while some
//! members are down.

use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::ctl::start_endpoint;
use crate::members::join;
use crate::quorum::quorum;
use crate::support::*;

/// Starts a cluster of three members, and returns them with the flag that lists all their
/// endpoints.
pub(crate) async fn three(folder: &std::path::Path) -> (Vec<Server>, String) {
    let members = quorum(folder, 3).await;
    let urls: Vec<_> = members.iter().map(|member| format!("127.0.0.1:{}", member.port)).collect();
    (members, format!("--endpoints={}", urls.join(",")))
}

/// Repeats a `ctl` command until its output satisfies `wanted`, because elections take time.
pub(crate) async fn until(endpoints: &str, line: &str, wanted: impl Fn(&str) -> bool) -> String {
    retry(line, async || {
        let (_, out, error) = run_line(&format!("ctl {endpoints} {line}")).await;
        anyhow::ensure!(wanted(&out), "{out}{error}");
        Ok(out)
    })
    .await
}

#[tokio::test]
async fn top_and_doctor_report_a_down_member_alongside_the_healthy_members() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut members, at) = three(folder.path()).await;
    members[0].put("k", "v").await;
    let top = "top --once --interval 100ms";
    let all = "3 of 3 voters healthy, quorum 2, can lose 1";
    let picture = until(&at, top, |out| out.contains(all)).await;
    assert_eq!(picture.matches("follower").count(), 2, "{picture}");
    members[2].kill().await;
    let two = "2 of 3 voters healthy, quorum 2, can lose 0";
    let picture = until(&at, top, |out| out.contains(two)).await;
    assert!(picture.contains("DOWN"), "{picture}");
    let json = until(&at, "top --once --interval 100ms -o json", |out| out.contains("down")).await;
    let json: serde_json::Value = serde_json::from_str(&json).expect("a document");
    assert_eq!(json["members"].as_array().expect("a list").len(), 3);
    let verdict = "2 of 3 voting members are healthy, 2 are needed: none may be lost";
    let out = until(&at, "doctor -o json", |out| out.contains(verdict)).await;
    let findings: serde_json::Value = serde_json::from_str(&out).expect("a document");
    let of = |check: &str| {
        let all = findings["findings"].as_array().expect("a list");
        all.iter().find(|finding| finding["check"] == check).expect("checked").clone()
    };
    assert_eq!(of("quorum")["verdict"], "warning");
    assert_eq!(of("members")["verdict"], "warning");
    assert!(of("members")["next"].as_str().expect("a step").contains("member replace"));
}

#[tokio::test]
async fn member_replace_is_rejected_without_a_quorum() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut members, at) = three(folder.path()).await;
    members[1].kill().await;
    members[2].kill().await;
    let args = ["ctl", &at, "member", "replace", "n2"];
    let more = ["--name", "n3", "--peer-urls", "http://127.0.0.1:1"];
    let args: Vec<_> = args.into_iter().chain(more).collect();
    let (code, out, error) = run(&args).await;
    assert_eq!((code, out.as_str()), (1, ""), "{error}");
    assert!(error.contains("E-CTL-044") && error.contains("of 3 voting members"), "{error}");
}

#[tokio::test]
async fn member_replace_rejects_a_running_member_and_replaces_a_dead_one_in_place() {
    let folder = tempfile::tempdir().expect("a folder");
    let (mut members, at) = three(folder.path()).await;
    let (port, timeouts) = (members[2].port, "--command-timeout=30s --dial-timeout=30s");
    let peer_url = format!("http://127.0.0.1:{}", port + 1);
    let line = format!("ctl {at} {timeouts} member replace n2 --name n2 --peer-urls {peer_url}");
    let line = format!("{line} --timeout=60s");
    let args: Vec<_> = line.split(' ').collect();
    let (code, _, error) = run(&args).await;
    assert!(code != 0 && error.contains("still running"), "{error}");

    members[2].kill().await;
    let mut backoff = Backoff::start();
    let mut new = None;
    // The command exits while there is no leader, and the next run resumes its work.
    loop {
        let mut replace = command(engram(), &args).spawn().expect("it starts");
        let mut notices = BufReader::new(replace.stderr.take().expect("piped")).lines();
        let mut text = String::new();
        while let Some(line) = notices.next_line().await.expect("text") {
            text.push_str(&line);
            let cluster = line.trim().strip_prefix("--initial-cluster ");
            if let Some(cluster) = cluster.filter(|_| new.is_none()) {
                assert!(text.contains(&format!("-client-urls http://127.0.0.1:{port}")), "{text}");
                let variables = [
                    ("ETCD_NAME", "n2"),
                    ("ETCD_INITIAL_CLUSTER", cluster),
                    ("ETCD_INITIAL_ADVERTISE_PEER_URLS", &peer_url),
                    ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
                ];
                let variables = variables.map(|(name, value)| (name.into(), value.into()));
                new = Some(join(folder.path(), port, variables.to_vec()).await);
            }
        }
        if new.is_some() && (text.contains("promoted") || text.contains("still running")) {
            break;
        }
        backoff.pause(&text).await;
    }
    until(&at, "doctor", |out| out.contains("3 of 3 voting members are healthy")).await;
}

#[tokio::test]
async fn member_replace_rejects_an_unknown_member() {
    let (_folder, _server, at) = start_endpoint().await;
    let args = ["ctl", &at, "member", "replace", "nobody", "--name", "n", "--peer-urls"];
    let args: Vec<_> = args.into_iter().chain(["http://127.0.0.1:1"]).collect();
    let (code, _, error) = run(&args).await;
    assert_eq!(code, 1);
    assert!(error.contains("E-CTL-040"), "{error}");
}
