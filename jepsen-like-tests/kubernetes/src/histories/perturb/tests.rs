//! Runs the proxy in front of a mock server.

use std::sync::Arc;

use super::log::{Outcome, Writer};
use super::proxy::Proxy;
use super::*;
use crate::client::Client;
use crate::histories::draw::{DrawOverrides, Feature};
use crate::pause::{TIMEOUT, wait_until};
use crate::webhook_server::{Reply, WebhookIdentity, WebhookServer};

const PODS: &str = "/api/v1/namespaces/n/pods";

struct Bench {
    server: WebhookServer,
    perturber: Arc<Perturber>,
    proxy: Proxy,
}

impl Bench {
    async fn start(features: &[Feature]) -> Self {
        let server = WebhookServer::start(&WebhookIdentity::generate()).await.unwrap();
        let port = server.url().rsplit(':').next().unwrap().parse().unwrap();
        let features = Vec::from_iter(features.iter().map(|it| Feature { percent: 100, ..*it }));
        let draw = Draw::new(1, &features, &DrawOverrides::default()).unwrap();
        let perturber = Arc::new(Perturber::new(&draw));
        perturber.switch(true);
        let writer = Writer { role: Role::Controllers, server: 0, restarts: 0 };
        let servers = vec![Client::new(port, "").unwrap()];
        let proxy = Proxy::start(Arc::clone(&perturber), writer, servers).await.unwrap();
        Self { server, perturber, proxy }
    }

    async fn post(&self, path: &str) -> Option<u16> {
        let client = Client::new(self.proxy.port, "").unwrap();
        let response = client.send_once("POST", path, &[], "{}".into(), TIMEOUT).await;
        response.ok().map(|it| it.status.as_u16())
    }
}

#[tokio::test]
async fn no_request_passes_after_the_crash_point() {
    let bench = Bench::start(&[]).await;
    let created = r#"{"metadata": {"resourceVersion": "7"}}"#.to_owned();
    bench.server.set_reply(PODS, Reply::Raw(201, "application/json".to_owned(), created));
    bench.proxy.set_crash_point(Some(("Create pods".to_owned(), 2)));
    let mut statuses = Vec::new();
    for path in [PODS, "/api/v1/nodes", PODS, "/api/v1/nodes"] {
        statuses.push(bench.post(path).await);
    }
    assert_eq!(statuses, [Some(201), Some(200), None, None]);
    assert!(bench.proxy.view().has_crashed());
    assert_eq!(bench.server.take_requests().len(), 3);
    assert_eq!(bench.perturber.log().writes[2].outcome, Outcome::Applied(Some(7)));
}

#[tokio::test]
async fn a_failure_is_logged_until_a_write_of_its_kind_succeeds() {
    let bench = Bench::start(&[]).await;
    let kind = ("Create pods".to_owned(), "n".to_owned());
    for (status, has_failed) in [(409, true), (201, false)] {
        let reply = Reply::Raw(status, "application/json".to_owned(), "{}".to_owned());
        bench.server.set_reply(PODS, reply);
        assert_eq!(bench.post(PODS).await, Some(status));
        assert_eq!(bench.perturber.log().last_failures.contains(&kind), has_failed);
    }
}

#[tokio::test]
async fn a_write_reaches_the_server_unless_it_is_rejected_and_lost_responses_are_logged() {
    let bench = Bench::start(&[plan::REJECTED_WRITES, plan::LATE_WRITES]).await;
    let paths = Vec::from_iter((0..150).map(|at| format!("/api/v1/kind{at}")));
    let statuses = futures::future::join_all(paths.iter().map(|it| bench.post(it))).await;
    let answered = statuses.iter().filter(|it| **it == Some(200)).count();
    let lost = statuses.iter().filter(|it| matches!(it, None | Some(504))).count();
    assert!(answered > 0 && lost > 0 && answered + lost < paths.len(), "{statuses:?}");
    let mut arrived = 0;
    wait_until("the late writes arrive", async || {
        arrived += bench.server.take_requests().len();
        arrived >= answered + lost
    })
    .await;
    let log = bench.perturber.log();
    assert_eq!(log.writes.len(), answered + lost);
    assert_eq!(log.last_failures.len(), paths.len() - answered);
    assert_eq!(log.writes.iter().filter(|it| it.is_response_lost).count(), lost);
}
