//! Tests how panics and stalls affect controllers, and how they are reported.

use std::fmt::{Debug, Write as _};
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use tokio::sync::mpsc::unbounded_channel;
use tokio_util::sync::CancellationToken;
use tracing::field::Field;
use tracing::span;

use super::*;
use crate::context::{Context, ContextOptions};
use crate::controller::{every, reconcile_keys};
use crate::health::Health;
use crate::informer::Informer;
use crate::informer::reflector::Update;
use crate::key::ObjectKey;
use crate::queue::Queue;

const PANICS: &str = "engram_controllers_panics_total{controller=\"test\"}";

fn leading() -> (Health, Arc<TaskHealth>) {
    let health = Health::default();
    health.set_leading(true);
    let task = health.controller("test");
    (health, task)
}

fn fault(health: &Health) -> Option<&'static str> {
    health.controller_faults()[0].1
}

/// Moves the paused clock in steps, so that tasks run in between.
async fn advance_seconds(seconds: u64) {
    for _ in 0..seconds * 10 {
        tokio::time::advance(Duration::from_millis(100)).await;
    }
}

/// Builds a context whose API server responds to every request with this status code.
fn context(health: &Health, code: u16) -> Context {
    let respond = tower::service_fn(move |_: http::Request<kube::client::Body>| async move {
        http::Response::builder().status(code).body(kube::client::Body::empty())
    });
    let options = ContextOptions { health: health.clone(), ..ContextOptions::default() };
    Context::new(kube::Client::new(respond, "default"), options, CancellationToken::new())
}

#[tokio::test(start_paused = true)]
async fn a_worker_survives_a_panic_and_tries_the_key_again() {
    let ((health, task), queue) = (leading(), Queue::new());
    let (done, mut reconciled) = unbounded_channel();
    let (context, it) = (context(&health, 200), Arc::new((queue.clone(), done)));
    let workers = reconcile_keys(&context, "test", 1, &queue, &it, |(queue, done), key| {
        assert!(*key == "good" || queue.failures(key) == 2, "a bug");
        done.send(*key).unwrap();
        Box::pin(async { Ok(None) })
    });
    tokio::spawn(task.supervise(workers));
    queue.add("bad");
    queue.add("good");
    assert_eq!([reconciled.recv().await, reconciled.recv().await], [Some("good"), Some("bad")]);
    assert!(
        instrumentation::encode(&health.metrics()).contains(&format!("{PANICS} 2\n")),
        "{}",
        instrumentation::encode(&health.metrics())
    );
    assert_eq!(fault(&health), None);
}

/// A tracing subscriber that collects the fields of all events at level ERROR.
#[derive(Clone, Default)]
struct ErrorLog(Arc<parking_lot::Mutex<String>>);

impl tracing::Subscriber for ErrorLog {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() == tracing::Level::ERROR
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut log = self.0.lock();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(log, "{field}={value:?} ").unwrap();
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn a_panic_is_logged_with_its_controller_and_object() {
    let (log, task) = (ErrorLog::default(), Health::default().controller("logged"));
    // Install the subscriber globally, because tracing caches across threads whether a log
    // statement is enabled.
    tracing::subscriber::set_global_default(log.clone()).unwrap();
    let wanted = r#"message=panicked controller="logged" key=shop/web error="a bug" "#;
    tracing::callsite::rebuild_interest_cache();
    task.guard(&"shop/web", || panic!("a bug"));
    let log = log.0.lock().clone();
    assert!(log.contains(wanted), "{log}");
}

#[tokio::test]
async fn panicking_handler_does_not_stop_other_handlers_from_receiving_a_change() {
    let ((health, task), informer) = (leading(), Informer::<ConfigMap>::detached());
    let queue = Queue::new();
    task.supervise(async { informer.subscribe(|_| panic!("a bug")) }).await;
    let target = queue.clone();
    informer.subscribe(move |_| target.add("seen"));
    informer.apply(Update::Applied(ConfigMap::default()));
    assert_eq!(queue.waiting(), 1);
    assert!(instrumentation::encode(&health.metrics()).contains(&format!("{PANICS} 1\n")));
}

#[tokio::test(start_paused = true)]
async fn a_periodic_task_goes_on_after_a_panic() {
    let (health, task) = leading();
    let context = context(&health, 200);
    let ticks = every(&context, Duration::from_secs(2), || panic!("a bug"));
    tokio::time::timeout(Duration::from_secs(7), task.supervise(ticks)).await.unwrap_err();
    assert!(instrumentation::encode(&health.metrics()).contains(&format!("{PANICS} 3\n")));
}

#[tokio::test]
async fn a_controller_whose_task_has_ended_is_unhealthy() {
    let (health, task) = leading();
    task.supervise(async { panic!("a bug") }).await;
    assert_eq!(fault(&health), Some("it has stopped after a panic"));
    assert!(
        instrumentation::encode(&health.metrics())
            .contains("engram_controllers_up{controller=\"test\"} 0\n")
    );
    health.set_leading(false);
    assert_eq!(fault(&health), None);
}

#[tokio::test(start_paused = true)]
async fn one_namespace_cannot_block_all_workers_and_only_a_full_stall_is_unhealthy() {
    let ((health, task), queue) = (leading(), Queue::new());
    let (begun, mut reconciled) = unbounded_channel();
    let (context, begun) = (context(&health, 200), Arc::new(begun));
    let workers = reconcile_keys(&context, "test", 2, &queue, &begun, |begun, key: &ObjectKey| {
        begun.send(key.namespace.clone()).unwrap();
        Box::pin(std::future::pending())
    });
    tokio::spawn(task.supervise(workers));
    (0..10).for_each(|number| queue.add(ObjectKey::new("greedy", number.to_string())));
    advance_seconds(400).await;
    assert_eq!(fault(&health), None);
    queue.add(ObjectKey::new("other", "a"));
    advance_seconds(400).await;
    let namespaces = Vec::from_iter(std::iter::from_fn(|| reconciled.try_recv().ok()));
    assert_eq!(namespaces, ["greedy", "greedy", "other"]);
    assert_eq!(fault(&health), Some("all its workers are stuck"));
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_keeps_failing_is_unhealthy_unless_the_server_lacks_its_kind() {
    for (code, wanted) in [(403, Some("its watch keeps failing")), (404, None)] {
        let (health, _) = leading();
        context(&health, code).informer::<ConfigMap>();
        advance_seconds(60).await;
        assert_eq!(health.watch_faults(), [("configmaps".to_owned(), None)]);
        advance_seconds(70).await;
        assert_eq!(health.watch_faults(), [("configmaps".to_owned(), wanted)]);
    }
}
