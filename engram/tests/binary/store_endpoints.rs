//! Tests that `engram ctl` and the API server's storage skip endpoints that are learners or stop
//! responding.

use std::sync::{Arc, Mutex};

use api_storage::storage::{EtcdOptions, EtcdStorage, Revision, Storage as _, WatchFrom};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use crate::ctl::{ctl, start_endpoint};
use crate::ctl_members::until;
use crate::members::{join, parse_variables};
use crate::support::*;

/// The part of a key by which the proxies recognise a request.
const MARK: &str = "marked";
/// The id of the lease whose renewals the proxies recognise too, and its protobuf encoding.
const MARKED_LEASE: (i64, [u8; 6]) = (1 << 28, [0x08, 0x80, 0x80, 0x80, 0x80, 0x01]);
const SILENT: &str = "the endpoint does not respond";
const LONG_TIMEOUT: &str = "--command-timeout=30s --dial-timeout=30s";

/// The fault that a proxy injects after it has forwarded the first marked request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Trap {
    Nothing,
    Freeze,
    Disconnect,
    /// Freezes at the first marked request that creates a watch.
    FreezeWatch,
}

/// Two proxies for one member. Tests do not depend on which of them a client picks.
struct Proxies {
    trap: Trap,
    /// The index of the proxy that forwarded each marked request.
    marked: Mutex<Vec<usize>>,
    /// The index of the frozen proxy, which forwards nothing.
    frozen: Mutex<Option<usize>>,
}

impl Proxies {
    /// Returns the proxies and their addresses.
    async fn start(member: &Server, trap: Trap) -> (Arc<Self>, Vec<String>) {
        let (marked, frozen) = Default::default();
        let proxies = Arc::new(Self { trap, marked, frozen });
        let mut addresses = Vec::new();
        for index in 0..2 {
            let proxies = Arc::clone(&proxies);
            let link =
                Link::with_filter(member.port, move |to, bytes| proxies.filter(index, to, bytes));
            addresses.push(format!("127.0.0.1:{}", link.await.port));
        }
        (proxies, addresses)
    }

    fn filter(&self, index: usize, direction: Direction, bytes: &[u8]) -> LinkAction {
        if *self.frozen.lock().expect("no panic") == Some(index) {
            return LinkAction::Freeze;
        }
        let has = |mark: &[u8]| bytes.windows(mark.len()).any(|window| window == mark);
        if direction == Direction::Request && (has(MARK.as_bytes()) || has(&MARKED_LEASE.1)) {
            self.marked.lock().expect("no panic").push(index);
            match (self.trap, self.marked_requests()) {
                (Trap::Disconnect, 1) => return LinkAction::ForwardAndClose,
                (Trap::Freeze, 1) => self.freeze(),
                (Trap::FreezeWatch, _) if creates_watch(bytes) => {
                    self.frozen.lock().expect("no panic").get_or_insert(index);
                }
                _ => {}
            }
        }
        LinkAction::Forward
    }

    fn marked_requests(&self) -> usize {
        self.marked.lock().expect("no panic").len()
    }

    /// Freezes the proxy that forwarded the last marked request.
    fn freeze(&self) {
        let last = self.marked.lock().expect("no panic").last().copied();
        *self.frozen.lock().expect("no panic") = last;
    }
}

/// Returns whether the bytes have a gRPC message whose first field is a message with a marked key.
fn creates_watch(bytes: &[u8]) -> bool {
    bytes.windows(9 + MARK.len()).any(|window| match window {
        [0, 0, 0, 0, _, 0x0a, _, 0x0a, _, key @ ..] => key == MARK.as_bytes(),
        _ => false,
    })
}

fn flag(addresses: &[String]) -> String {
    format!("--endpoints={}", addresses.join(","))
}

fn storage(addresses: &[String]) -> EtcdStorage {
    let options = EtcdOptions { deadline: TIMEOUT, ..EtcdOptions::default() };
    EtcdStorage::remote(addresses, options).expect("valid endpoints")
}

#[tokio::test]
async fn ctl_reads_fail_over_and_later_writes_skip_the_failed_endpoint() {
    let (_folder, member, _) = start_endpoint().await;
    member.put(MARK, "v").await;
    for trap in [Trap::Disconnect, Trap::Freeze] {
        let (proxies, addresses) = Proxies::start(&member, trap).await;
        let at = flag(&addresses);
        assert_eq!(ctl(&at, &format!("get {MARK} --print-value-only {LONG_TIMEOUT}")).await, "v\n");
        assert_eq!(proxies.marked_requests(), 2);
        ctl(&at, &format!("put other v {LONG_TIMEOUT}")).await;
    }
}

#[tokio::test]
async fn a_write_whose_outcome_is_unknown_is_sent_once() {
    let (_folder, member, _) = start_endpoint().await;
    let (proxies, addresses) = Proxies::start(&member, Trap::Disconnect).await;
    let line = format!("ctl {} {LONG_TIMEOUT} put {MARK} v", flag(&addresses));
    let (code, _, error) = run_line(&line).await;
    assert!(code == 2 && error.contains("E-CTL-015"), "{code} {error}");
    assert_eq!(proxies.marked_requests(), 1);

    let (proxies, addresses) = Proxies::start(&member, Trap::Disconnect).await;
    let error = storage(&addresses).create(MARK, "v".into(), None).await.expect_err("broken");
    assert!(!error.may_retry(), "{error}");
    assert_eq!(proxies.marked_requests(), 1);
}

#[tokio::test]
async fn ctl_watch_fails_over_from_a_silent_endpoint_without_missing_events() {
    let (_folder, member, _) = start_endpoint().await;
    let (proxies, addresses) = Proxies::start(&member, Trap::Nothing).await;
    let line = format!("ctl {} {LONG_TIMEOUT} watch {MARK} --rev=1", flag(&addresses));
    let args: Vec<_> = line.split(' ').collect();
    let mut watch = command(engram(), &args).spawn().expect("it starts");
    let mut events = BufReader::new(watch.stdout.take().expect("piped")).lines();
    for value in ["before", "after"] {
        member.put(MARK, value).await;
        let event = in_time("a response", events.next_line()).await;
        assert!(event.expect("text").expect("a line").ends_with(value));
        proxies.freeze();
    }
    watch.start_kill().expect("it runs");
    let notices = watch.wait_with_output().await.expect("it ends").stderr;
    assert!(String::from_utf8_lossy(&notices).contains(SILENT), "{notices:?}");
}

/// Starts a command of `ctl`, and returns once a proxy has frozen on its watch of the marked key.
async fn frozen_in_watch(member: &Server, line: &str) -> tokio::process::Child {
    let (proxies, addresses) = Proxies::start(member, Trap::FreezeWatch).await;
    // Without pings, only the probes can show that the endpoint is silent.
    let line = format!("ctl {} {LONG_TIMEOUT} --keepalive-time=1h {line}", flag(&addresses));
    let child = command(engram(), &line.split(' ').collect::<Vec<_>>()).spawn().expect("it starts");
    wait_until(&line, async || proxies.frozen.lock().expect("no panic").is_some()).await;
    child
}

async fn wait_for_line(child: &mut tokio::process::Child, text: &str) {
    let mut lines = BufReader::new(child.stdout.as_mut().expect("piped")).lines();
    let found =
        async { while !lines.next_line().await.expect("text").expect("it runs").contains(text) {} };
    in_time("a response", found).await;
}

#[tokio::test]
async fn lock_and_elect_keep_waiting_at_another_endpoint_when_their_own_falls_silent() {
    let (_folder, member, at) = start_endpoint().await;
    member.put(&format!("{MARK}/holder"), "first").await;
    let mut waiter = frozen_in_watch(&member, &format!("elect {MARK} second -o simple")).await;
    let mut listener = frozen_in_watch(&member, &format!("elect -l {MARK} -o simple")).await;
    ctl(&at, &format!("del {MARK}/holder {LONG_TIMEOUT}")).await;
    wait_for_line(&mut waiter, "second").await;
    wait_for_line(&mut listener, "second").await;
}

#[tokio::test]
async fn make_mirror_fails_over_from_a_silent_endpoint_without_missing_events() {
    let (_folder, member, at) = start_endpoint().await;
    let line = format!("make-mirror --prefix={MARK} --dest-prefix=copy 127.0.0.1:{}", member.port);
    let _mirror = frozen_in_watch(&member, &line).await;
    member.put(MARK, "later").await;
    until(&at, "get copy --print-value-only", |out| out == "later\n").await;
}

#[tokio::test]
async fn a_lease_is_renewed_at_another_endpoint_when_its_own_falls_silent() {
    let (_folder, member, _) = start_endpoint().await;
    let request = proto::etcdserverpb::LeaseGrantRequest { ttl: 600, id: MARKED_LEASE.0 };
    member.lease().await.lease_grant(request).await.expect("granted");
    let (proxies, addresses) = Proxies::start(&member, Trap::Freeze).await;
    let line = format!("lease keep-alive --once {:x} {LONG_TIMEOUT}", request.id);
    assert!(ctl(&flag(&addresses), &line).await.contains("keepalived"));
    assert_eq!(proxies.marked_requests(), 2);
}

#[tokio::test]
async fn the_api_server_moves_its_watch_and_its_calls_off_a_silent_endpoint() {
    let (_folder, member, _) = start_endpoint().await;
    let (proxies, addresses) = Proxies::start(&member, Trap::Nothing).await;
    let (storage, prefix) = (storage(&addresses), format!("/{MARK}/"));
    let from = WatchFrom { prefix: &prefix, revision: Revision(1) };
    member.put(&format!("/registry{prefix}a"), "v").await;
    let mut watch = storage.watch(from).await.expect("opened");
    watch.next().await.expect("open").expect("the first event");
    proxies.freeze();
    let error = loop {
        let batch = in_time("a response", watch.next()).await;
        if let Err(error) = batch.expect("an error comes before the end") {
            break error;
        }
    };
    assert!(error.to_string().contains(SILENT), "{error}");
    storage.create("/b", "v".into(), None).await.expect("written");
    let mut watch = storage.watch(from).await.expect("opened at the other endpoint");
    assert_eq!(watch.next().await.expect("open").expect("the event").changes.len(), 1);
}

#[tokio::test]
async fn a_learner_is_skipped_and_members_are_changed_by_name() {
    let (folder, voter, at) = start_endpoint().await;
    let port = free_ports();
    // The member name `db` is also a valid hexadecimal ID.
    let peer_urls = format!("--peer-urls=http://127.0.0.1:{}", port + 1);
    let added = ctl(&at, &format!("member add db {peer_urls} --learner {LONG_TIMEOUT}")).await;
    let _learner = join(folder.path(), port, parse_variables(&added)).await;
    let addresses = [port, voter.port].map(|port| format!("127.0.0.1:{port}"));
    let (_, _, error) =
        run(&["ctl", &flag(&addresses[..1]), "--command-timeout=30s", "put", "k", "v"]).await;
    assert!(error.contains("E-CTL-046"), "{error}");

    storage(&addresses).create("/a", "v".into(), None).await.expect("written");
    let both = flag(&addresses);
    ctl(&both, &format!("put k v {LONG_TIMEOUT}")).await;
    until(&both, "endpoint status", |out| out.lines().any(|line| line.ends_with(" db"))).await;
    ctl(&both, &format!("member update db {peer_urls} {LONG_TIMEOUT}")).await;
    let mut backoff = Backoff::start();
    while !run(&["ctl", &both, "member", "promote", "db"]).await.1.contains("promoted") {
        // An attempt that timed out may have succeeded.
        if run(&["ctl", &both, "member", "list"]).await.1.matches("voter").count() == 2 {
            break;
        }
        backoff.pause("db is not promoted").await;
    }
    until(&both, "move-leader db", |out| out.contains("Leadership transferred")).await;
}
