//! Tests the scheduler's writes against an API server with scripted responses.

use std::time::Duration;

use controller_runtime::informer::InformerKind;
use controller_runtime::informer::reflector::Update;
use controller_runtime::objects::claims::FINALIZER;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceTaintRule, ResourceClaim, ResourceSlice};
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::timeout;

use super::*;
use crate::devices::extended::ANNOTATION;
use crate::tests::{object, web};

const SECOND: Duration = Duration::from_secs(1);

/// The requests so far, each as its method and the end of its path, with its body.
type RequestLog = watch::Sender<Vec<(String, Value)>>;

/// Creates a scheduler with one node. Its requests for pods and claims get these responses in
/// turn, and all other requests wait forever.
fn start_scheduler(responses: Vec<Value>) -> (Scheduler, RequestLog) {
    let log = RequestLog::default();
    let shared = (log.clone(), responses);
    let server = tower::service_fn(move |request: http::Request<Body>| {
        let ((log, responses), (head, body)) = (shared.clone(), request.into_parts());
        async move {
            let path = head.uri.path();
            let parts = path.split_once("/pods/").or(path.split_once("/resourceclaims/"));
            let Some((_, name)) = parts else { return std::future::pending().await };
            let body = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
            if head.method == "PATCH" && path.contains("/resourceclaims/") {
                assert_eq!(head.uri.query(), Some("timeout=34s"), "a new leader relies on it");
            }
            let index = log.borrow().len();
            log.send_modify(|log| log.push((format!("{} {name}", head.method), body)));
            let Some(response) = responses.get(index) else { return std::future::pending().await };
            let code = response.get("code").and_then(Value::as_u64).unwrap_or(200) as u16;
            let body = Body::from(response.to_string().into_bytes());
            Ok::<_, tower::BoxError>(http::Response::builder().status(code).body(body)?)
        }
    });
    let client = kube::Client::new(server, "default");
    let context = Context::new(client, Default::default(), Default::default());
    let mut scheduler = Scheduler::new(context, SchedulerConfig::default());
    scheduler.add_node("a");
    (scheduler, log)
}

fn list_requests(log: &RequestLog) -> String {
    Vec::from_iter(log.borrow().iter().map(|(line, _)| line.clone())).join(", ")
}

fn conflict() -> Value {
    json!({ "status": "Failure", "code": 409, "reason": "Conflict" })
}

fn build_claim(name: &str, metadata: &str, status: &str) -> ResourceClaim {
    let fields = format!("metadata: {{{metadata}}}, spec: {{}}, status: {{{status}}}");
    Arc::unwrap_or_clone(object(name, &fields))
}

impl Scheduler {
    /// Applies inputs until none arrives for this long on the paused clock.
    async fn apply_until_idle(&mut self, idle: Duration) {
        while let Ok(Some(input)) = timeout(idle, self.inbox.recv()).await {
            self.apply(input);
        }
    }

    fn fill_cache<K: InformerKind>(&self, objects: Vec<K>) {
        self.writer.context.informer::<K>().apply(Update::Restarted(objects));
    }
}

#[tokio::test(start_paused = true)]
async fn binding_and_preemption_name_the_uid_of_their_pod() {
    let (mut it, log) = start_scheduler(vec![json!({ "metadata": {} }); 4]);
    for (name, spec) in [("low", ""), ("high", "priority: 1")] {
        it.try_pod(name, &web(4, spec)).await;
        it.apply_until_idle(SECOND).await;
    }
    let expected = "POST low/binding, PATCH high/status, PATCH low/status, DELETE low";
    assert_eq!(list_requests(&log), expected);
    for (index, field) in [(0, "metadata"), (2, "metadata"), (3, "preconditions")] {
        assert_eq!(log.borrow()[index].1[field]["uid"], "low", "request {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn nomination_is_not_written_to_another_pod_of_the_same_name() {
    let pod = PodInfo::new(object("p", &web(0, "")));
    for (uid, expected) in [("p", "PATCH p/status"), ("other", "")] {
        let mut cached = Pod::clone(&pod.object);
        cached.metadata.uid = Some(uid.to_owned());
        let (it, log) = start_scheduler(vec![json!(cached)]);
        it.fill_cache(vec![cached]);
        it.writer.write_nomination(&pod, Some("a")).await;
        assert_eq!(list_requests(&log), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn claim_is_freed_only_if_it_has_the_same_uid_and_allocation_and_no_other_consumer() {
    let pod = PodInfo::new(object("p", &web(0, "")));
    let claim =
        |status| build_claim("c", &format!("annotations: {{{ANNOTATION}: 'true'}}"), status);
    let seen = claim("allocation: {}");
    let mut replaced = seen.clone();
    replaced.metadata.uid = Some("other".to_owned());
    for (live, is_freed) in [
        (seen.clone(), true),
        (replaced, false),
        (claim("allocation: {devices: {}}"), false),
        (claim("allocation: {}, reservedFor: [{resource: pods, name: p, uid: other}]"), false),
    ] {
        let (it, log) = start_scheduler(vec![conflict(), json!(live), json!(claim("")), json!({})]);
        let outcome = binding::free_claim(&it.writer, &pod, &seen).await;
        let rest = if is_freed { ", PATCH c/status, DELETE c" } else { "" };
        assert_eq!(list_requests(&log), format!("PATCH c/status, GET c{rest}"), "{outcome:?}");
        assert!(!is_freed || log.borrow()[3].1["preconditions"]["uid"] == "c");
    }
}

#[tokio::test(start_paused = true)]
async fn new_leader_allocates_no_device_while_an_earlier_allocation_can_take_effect() {
    let claim = |name, version: u64, status| {
        let metadata = format!("resourceVersion: '{version}', finalizers: [{FINALIZER}]");
        build_claim(name, &metadata, status)
    };
    for is_outcome_shown in [true, false] {
        let (mut it, log) = start_scheduler(vec![conflict(), json!(claim("begun", 6, ""))]);
        it.fill_cache::<ResourceSlice>(vec![]);
        it.fill_cache::<DeviceClass>(vec![]);
        it.fill_cache::<DeviceTaintRule>(vec![]);
        let (new, done) = (build_claim("new", "", ""), claim("done", 4, "allocation: {}"));
        it.fill_cache(vec![new, done, claim("begun", 5, "")]);
        it.apply_until_idle(30 * SECOND).await;
        assert!(!it.devices.is_complete);
        assert_eq!(list_requests(&log), "PATCH begun, PATCH begun");
        assert_eq!(log.borrow()[0].1["metadata"]["resourceVersion"], "5");
        if is_outcome_shown {
            it.fill_cache(vec![claim("begun", 6, "")]);
        }
        it.apply_until_idle(if is_outcome_shown { SECOND } else { 60 * SECOND }).await;
        assert!(it.devices.is_complete);
    }
}

#[tokio::test(start_paused = true)]
async fn next_attempt_waits_while_the_removal_of_a_reservation_can_take_effect() {
    let failure = |code: u16| json!({ "status": "Failure", "code": code });
    let (mut it, log) =
        start_scheduler(vec![json!({ "metadata": {} }), failure(403), failure(504)]);
    let fields = web(0, "resourceClaims: [{name: g, resourceClaimName: c}]");
    it.fill_cache::<Pod>(vec![Arc::unwrap_or_clone(object("p", &fields))]);
    it.fill_cache(vec![build_claim("c", "resourceVersion: '5'", "allocation: {}")]);
    it.devices.is_complete = true;
    it.try_pod("p", &fields).await;
    it.apply_until_idle(SECOND).await;
    let expected = "PATCH p/status, PATCH c/status, PATCH c/status, PATCH p/status, PATCH c";
    assert_eq!(list_requests(&log), expected);
    assert_eq!(log.borrow()[2].1["metadata"]["resourceVersion"], "5");
    assert!(it.reserving.contains("p"));
}

#[tokio::test(start_paused = true)]
async fn victim_that_waits_for_its_device_loses_its_reservation_but_is_not_deleted() {
    let (mut it, log) = start_scheduler(vec![json!({ "metadata": {} }); 5]);
    let fields = web(4, "resourceClaims: [{name: g, resourceClaimName: c}]");
    let result = "{request: r, driver: d, pool: p, device: d, bindingConditions: [Attached]}";
    let status = format!("allocation: {{devices: {{results: [{result}]}}}}");
    it.fill_cache::<Pod>(vec![Arc::unwrap_or_clone(object("low", &fields))]);
    it.fill_cache(vec![build_claim("c", "", &status)]);
    it.devices.is_complete = true;
    for (name, fields) in [("low", fields), ("high", web(4, "priority: 1"))] {
        it.try_pod(name, &fields).await;
        it.apply_until_idle(SECOND).await;
    }
    let requests = list_requests(&log);
    let is_removal = |body: &Value| body["status"]["reservedFor"][0]["$patch"] == "delete";
    assert!(log.borrow().iter().any(|(_, body)| is_removal(body)), "{requests}");
    assert!(!requests.contains("DELETE") && !it.snapshot.is_placed("low"), "{requests}");
}

#[tokio::test(start_paused = true)]
async fn binding_whose_call_never_ends_has_stalled() {
    for (responses, has_stalled) in [(vec![json!({})], false), (vec![], true)] {
        let (mut it, _) = start_scheduler(responses);
        let health = it.writer.context.health.clone();
        let attempt = async { drop(it.try_pod("p", &web(0, "")).await) };
        health.controller("scheduler").supervise(attempt).await;
        it.apply_until_idle(SECOND).await;
        let stall = health.find_stall(180 * SECOND).unwrap_or_default();
        assert_eq!(stall == "a task of scheduler is never woken", has_stalled, "{stall}");
    }
}
