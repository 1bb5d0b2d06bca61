//! Tests `--auto-join` and `engram ctl apply`, with which the Helm chart manages its members.

use tempfile::TempDir;

use crate::ctl::ctl;
use crate::support::*;
use crate::tls::{client_flags, server_flags};

/// Five addresses, at which members start with the same flags every time.
struct Places {
    folder: TempDir,
    ports: [u16; 5],
}

impl Places {
    fn new() -> Self {
        Self {
            folder: tempfile::tempdir().expect("a folder"),
            ports: [(); 5].map(|()| free_ports()),
        }
    }

    /// Starts the member `at` of `count`, and waits for a line of its log.
    async fn start(&self, at: usize, count: usize, line: &str) -> Server {
        let spec = MemberSpec::cluster(self.folder.path(), &self.ports[..count]).remove(at);
        let flags = format!("--auto-join --log-outputs=stderr,{}", self.log_file(at).display());
        let child = spec.with(&flags).command(engram()).spawn().expect("it starts");
        Server::once_logged(child, self.ports[at], line).await
    }

    fn log_file(&self, at: usize) -> std::path::PathBuf {
        self.folder.path().join(format!("{at}.log"))
    }

    /// Founds a cluster of three members, with one key. Until the data directories are recorded,
    /// a follower cannot know that another one was wiped.
    async fn found(&self) -> [Server; 3] {
        let start = |at| self.start(at, 3, READY);
        let members: [Server; 3] = tokio::join!(start(0), start(1), start(2)).into();
        let log = |at| std::fs::read_to_string(self.log_file(at)).unwrap_or_default();
        let is_recorded =
            async || (0..3).any(|at| log(at).contains("recorded the data directories"));
        wait_until("the data directories are recorded", is_recorded).await;
        members[0].put("key", "kept").await;
        for member in &members {
            assert_eq!(member.get("key").await.as_deref(), Some("kept"));
        }
        members
    }

    fn wipe(&self, at: usize) {
        std::fs::remove_dir_all(self.folder.path().join(format!("n{at}"))).expect("removed");
    }

    async fn resize(&self, count: usize) {
        let urls = Vec::from_iter(self.ports[..count].iter().map(|port| loopback_url(port + 1)));
        let file = self.folder.path().join("cluster.yaml");
        std::fs::write(&file, format!("members: {urls:?}")).expect("written");
        let endpoints = format!("--endpoints={}", loopback_url(self.ports[0]));
        ctl(&endpoints, &format!("apply {}", file.display())).await;
        assert_eq!(ctl(&endpoints, "member list -o simple").await.lines().count(), count);
    }
}

#[tokio::test]
async fn a_wiped_majority_founds_no_cluster_while_the_last_member_is_silent_or_has_data() {
    let places = Places::new();
    for mut member in places.found().await {
        member.kill().await;
    }
    places.wipe(0);
    places.wipe(1);
    let silent = format!("{} does not respond", loopback_url(places.ports[2] + 1));
    let _first = places.start(0, 3, "waits to found or join").await;
    places.start(1, 3, &silent).await.kill().await;
    let _last = places.start(2, 3, "serving peer traffic").await;
    places.start(1, 3, "has run with another data directory").await;
}

#[tokio::test]
async fn members_with_different_initial_clusters_found_nothing_until_they_agree() {
    let places = Places::new();
    let start = |at, count| places.start(at, count, "waits to found or join");
    let (_first, mut second, mut third) = (start(0, 3).await, start(1, 3).await, start(2, 5).await);
    second.kill().await;
    let cause = format!("{} waits with another --initial-cluster", loopback_url(third.port + 1));
    let _second = places.start(1, 3, &cause).await;
    third.kill().await;
    places.start(2, 3, READY).await.put("key", "value").await;
}

#[tokio::test]
async fn a_founder_that_was_killed_before_its_first_log_entry_serves_after_a_restart() {
    let places = Places::new();
    places.start(0, 1, READY).await.kill().await;
    let identity = places.folder.path().join("n0/member/raft/identity");
    let bytes = std::fs::read(&identity).expect("read");
    places.wipe(0);
    std::fs::create_dir_all(identity.parent().expect("a folder")).expect("created");
    std::fs::write(&identity, bytes).expect("written");
    places.start(0, 1, READY).await.put("key", "value").await;
}

#[tokio::test]
async fn a_wiped_first_member_that_starts_alone_rejoins_under_a_new_id() {
    let places = Places::new();
    let mut members = places.found().await;
    let (cluster_id, old_id) = members[0].ids().await;
    for member in &mut members {
        member.kill().await;
    }
    places.wipe(0);
    let first = places.start(0, 3, "does not respond").await;
    let _others = tokio::join!(places.start(1, 3, READY), places.start(2, 3, READY));
    let line = format!("ctl --endpoints={} get key --print-value-only", loopback_url(first.port));
    wait_until("the first member serves", async || run_line(&line).await.1 == "kept\n").await;
    let ids = first.ids().await;
    assert_eq!(ids.0, cluster_id);
    assert_ne!(ids.1, old_id);
}

#[tokio::test]
async fn removed_members_join_again_and_keep_their_old_data_aside() {
    let places = Places::new();
    let _members = places.found().await;
    let grow = || async {
        tokio::join!(places.start(3, 5, READY), places.start(4, 5, READY), places.resize(5))
    };
    let (mut fourth, mut fifth, ()) = grow().await;
    let old_id = fifth.ids().await.1;
    places.resize(3).await;
    fourth.kill().await;
    fifth.kill().await;
    let (_fourth, fifth, ()) = grow().await;
    assert_eq!(fifth.get("key").await.as_deref(), Some("kept"));
    let new_id = fifth.ids().await.1;
    assert_ne!(new_id, old_id);
    let aside = format!("n4/member/before-repair-{new_id:x}/state");
    assert!(places.folder.path().join(aside).exists());
}

#[tokio::test]
async fn apply_removes_no_member_while_a_wanted_member_is_down() {
    let places = Places::new();
    let mut members = places.found().await;
    members[1].kill().await;
    let file = places.folder.path().join("cluster.yaml");
    let endpoints = format!("--endpoints={}", loopback_url(places.ports[0]));
    let line = format!("ctl {endpoints} apply --timeout=1ms {}", file.display());
    let [first, second, _, foreign, _] = places.ports.map(|port| loopback_url(port + 1));
    for (urls, cause) in [(format!("{first}, {second}"), "no voter at"), (foreign, "no current")] {
        std::fs::write(&file, format!("members: [{urls}]")).expect("written");
        wait_until(cause, async || run_line(&line).await.2.contains(cause)).await;
    }
    assert_eq!(ctl(&endpoints, "member list -o simple").await.lines().count(), 3);
}

#[tokio::test]
async fn apply_grants_exactly_the_access_in_the_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let ca = Ca::new(folder.path(), "ca");
    let server = server_flags(&ca.sign("server", &CertificateSpec::local("", 1)));
    let flags = format!("{server} --trusted-ca-file {} --client-cert-auth", ca.file().display());
    let member = start_tls_member(&folder.path().join("data"), free_ports(), &flags).await;
    let [root, shop] = [("root", 2), ("shop", 3)].map(|(name, serial)| {
        let files = ca.sign(name, &CertificateSpec::local(name, serial));
        let tls = client_flags(&ca.file(), Some(&files));
        format!("--endpoints=https://127.0.0.1:{} {tls} {}", member.port, long_timeouts())
    });
    let file = folder.path().join("cluster.yaml");
    std::fs::write(&file, "users: {'': {}}").expect("written");
    assert_ne!(run_line(&format!("ctl {root} apply {}", file.display())).await.0, 0);
    let error = run_line(&format!("ctl {shop} put /a/1 value")).await.2;
    assert!(error.contains("permission denied"), "a failed run leaves no access: {error}");
    for (users, allowed) in [
        ("{shop: {/a/: readwrite, /b/: read}}", [true, false]),
        ("{shop: {/a/: readwrite, /b/: read}}", [true, false]),
        ("{shop: {/b/: write}}", [false, true]),
        ("{}", [false, false]),
    ] {
        std::fs::write(&file, format!("users: {users}")).expect("written");
        let (code, _, error) = run_line(&format!("ctl {root} apply {}", file.display())).await;
        assert_eq!(code, 0, "{error}");
        for (key, is_allowed) in ["/a/1", "/b/1"].into_iter().zip(allowed) {
            let (code, _, error) = run_line(&format!("ctl {shop} put {key} value")).await;
            let outcome = (code == 0, error.contains("permission denied"));
            assert_eq!(outcome, (is_allowed, !is_allowed), "{users} {key}: {error}");
        }
    }
}
