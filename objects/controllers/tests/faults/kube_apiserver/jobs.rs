//! Scenarios for Jobs: completions, retries, failure policies and cleanup.

use k8s_openapi::api::batch::v1::{Job, JobStatus};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams};
use serde_json::{Value, json};

use super::world::World;

/// Builds a Job with one container that runs a script.
pub(crate) fn job(name: &str, script: &str, spec: Value) -> Value {
    let command = json!(["sh", "-c", script]);
    let containers = json!([{"name": "demo", "image": "demo:1", "command": command}]);
    let mut job = json!({
        "metadata": {"name": name},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": containers}}},
    });
    let own = spec.as_object().expect("a map").clone();
    job["spec"].as_object_mut().expect("a map").extend(own);
    job
}

/// Returns the reason of the Job's condition of this type, if the condition is true.
pub(crate) fn condition(job: &Job, type_: &str) -> Option<String> {
    let conditions = job.status.as_ref()?.conditions.clone()?;
    conditions.into_iter().find(|c| c.type_ == type_ && c.status == "True")?.reason
}

async fn status(world: &World, name: &str) -> JobStatus {
    world.get::<Job>(name).await.status.unwrap_or_default()
}

/// Waits until the Job has the given terminal condition, and returns the condition's reason.
async fn wait_for_end(world: &World, name: &str, how: &str) -> String {
    world.until(how, || async { condition(&world.get::<Job>(name).await, how).is_some() }).await;
    condition(&world.get::<Job>(name).await, how).expect("it was there")
}

pub(crate) async fn a_job_runs_to_its_number_of_completions(world: World) {
    let spec = json!({"completions": 5, "parallelism": 2});
    world.create_object::<Job>(job("five", "exit 0", spec)).await;
    let watch = world.watch_pods(|pods| {
        let active =
            pods.iter().filter(|p| controller_runtime::objects::pods::is_active(p)).count();
        (active > 2).then(|| format!("{active} run at a time"))
    });
    assert_eq!(wait_for_end(&world, "five", "Complete").await, "CompletionsReached");
    watch.assert_no_violations().await;
    let done = status(&world, "five").await;
    assert_eq!((done.succeeded, done.active.unwrap_or_default()), (Some(5), 0));
    let pods = world.list::<Pod>().await;
    assert_eq!(pods.len(), 5, "only the requested pods exist");
    assert!(pods.iter().all(|pod| pod.finalizers().is_empty()), "counted pods can be deleted");
}

pub(crate) async fn a_job_fails_after_its_retries(world: World) {
    world.create_object::<Job>(job("never", "exit 1", json!({"backoffLimit": 0}))).await;
    assert_eq!(wait_for_end(&world, "never", "Failed").await, "BackoffLimitExceeded");
    assert_eq!(world.list::<Pod>().await.len(), 1);
}

pub(crate) async fn finished_pods_that_are_deleted_are_not_run_again(world: World) {
    let spec = json!({"completions": 4, "parallelism": 1});
    let made = world.watch_pods(|pods| {
        let last = pods.iter().map(|pod| pod.name_any()).collect::<Vec<_>>();
        (last.len() > 4).then(|| format!("too many: {last:?}"))
    });
    world.create_object::<Job>(job("four", "sleep 1", spec)).await;
    let api = world.api::<Pod>();
    let mut deleted = 0;
    while deleted < 3 {
        world
            .until("a pod that succeeded", || async {
                let pods = world.list::<Pod>().await;
                pods.iter().any(|pod| controller_runtime::objects::pods::phase(pod) == "Succeeded")
            })
            .await;
        for pod in world.list::<Pod>().await {
            if controller_runtime::objects::pods::phase(&pod) == "Succeeded" {
                api.delete(&pod.name_any(), &DeleteParams::default())
                    .await
                    .expect("the object exists");
                let name = pod.name_any();
                world
                    .until("it is gone", || async {
                        api.get_opt(&name).await.expect("a response").is_none()
                    })
                    .await;
                deleted += 1;
            }
        }
    }
    wait_for_end(&world, "four", "Complete").await;
    made.assert_no_violations().await;
    assert_eq!(status(&world, "four").await.succeeded, Some(4));
    assert_eq!(world.list::<Pod>().await.len() + deleted, 4, "no work was repeated");
}

pub(crate) async fn restarts_of_containers_count_towards_the_limit(world: World) {
    let mut restarting = job("migrate", "exit 1", json!({"backoffLimit": 1}));
    restarting["spec"]["template"]["spec"]["restartPolicy"] = json!("OnFailure");
    world.create_object::<Job>(restarting).await;
    assert_eq!(wait_for_end(&world, "migrate", "Failed").await, "BackoffLimitExceeded");
}

pub(crate) async fn a_pod_stuck_in_termination_is_replaced(world: World) {
    let mut lost = job("lost", "sleep 600", json!({}));
    lost["spec"]["template"]["spec"]["nodeName"] = json!("nonexistent-node");
    world.create_object::<Job>(lost).await;
    world.until("a pod", || async { world.list::<Pod>().await.len() == 1 }).await;
    let first = world.list::<Pod>().await.remove(0).name_any();
    let api = world.api::<Pod>();
    api.delete(&first, &DeleteParams::default()).await.expect("the object exists");
    world.until("another", || async { world.active_pods().await.len() == 1 }).await;
    assert_ne!(world.active_pods().await[0].name_any(), first);
    assert_eq!(status(&world, "lost").await.failed, Some(1));
}

pub(crate) async fn a_suspension_longer_than_the_deadline_does_not_fail_a_job(world: World) {
    let spec = json!({"activeDeadlineSeconds": 5});
    world.create_object::<Job>(job("later", "sleep 600", spec)).await;
    world.until("it runs", || async { status(&world, "later").await.active == Some(1) }).await;
    world.patch::<Job>("later", json!({"spec": {"suspend": true}})).await;
    world
        .until("its start time is cleared", || async {
            let job: Job = world.get("later").await;
            condition(&job, "Suspended").is_some()
                && status(&world, "later").await.start_time.is_none()
        })
        .await;
    let second = jiff::SignedDuration::from_secs(1);
    let over = jiff::Timestamp::now() + second * 6;
    world.until("the deadline would be over", || async { jiff::Timestamp::now() > over }).await;
    world.patch::<Job>("later", json!({"spec": {"suspend": false}})).await;
    world
        .until("it runs again", || async { status(&world, "later").await.active == Some(1) })
        .await;
    assert_eq!(condition(&world.get("later").await, "FailureTarget"), None);
    assert_eq!(wait_for_end(&world, "later", "Failed").await, "DeadlineExceeded");
}

pub(crate) async fn policies_decide_the_outcome_of_a_job(world: World) {
    let codes = json!({"containerName": "demo", "operator": "In", "values": [42]});
    let policy = json!({"rules": [{"action": "FailJob", "onExitCodes": codes}]});
    let hopeless = json!({"backoffLimit": 6, "podFailurePolicy": policy});
    world.create_object::<Job>(job("hopeless", "exit 42", hopeless)).await;
    let one = json!({"completionMode": "Indexed", "completions": 3, "parallelism": 1,
        "successPolicy": {"rules": [{"succeededCount": 1}]}});
    world.create_object::<Job>(job("one-is-enough", "exit 0", one)).await;
    let limited = json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3,
        "backoffLimitPerIndex": 0});
    world.create_object::<Job>(job("each-once", "exit 1", limited)).await;
    assert_eq!(wait_for_end(&world, "hopeless", "Failed").await, "PodFailurePolicy");
    assert_eq!(status(&world, "hopeless").await.failed, Some(1));
    assert_eq!(wait_for_end(&world, "one-is-enough", "Complete").await, "SuccessPolicy");
    assert_eq!(status(&world, "one-is-enough").await.completed_indexes.as_deref(), Some("0"));
    assert_eq!(wait_for_end(&world, "each-once", "Failed").await, "FailedIndexes");
    assert_eq!(status(&world, "each-once").await.failed_indexes.as_deref(), Some("0-2"));
}

pub(crate) async fn job_finalizers_do_not_block_any_deletion(world: World) {
    for name in ["foreground", "background", "orphan", "with-the-namespace"] {
        let spec = json!({"parallelism": 2});
        world.create_object::<Job>(job(name, "sleep 600", spec)).await;
    }
    world.until("all run", || async { world.active_pods().await.len() == 8 }).await;
    let held = world.list::<Pod>().await;
    let finalizer = "batch.kubernetes.io/job-tracking";
    assert!(held.iter().all(|pod| pod.finalizers() == [finalizer]));
    let api = world.api::<Job>();
    for (name, how) in [
        ("foreground", DeleteParams::foreground()),
        ("background", DeleteParams::background()),
        ("orphan", DeleteParams::orphan()),
    ] {
        api.delete(name, &how).await.expect("the object exists");
    }
    world
        .until("only the orphaned pods remain, without finalizers", || async {
            let pods = world.list::<Pod>().await;
            let of = |pod: &Pod| pod.labels().get("job-name").cloned().unwrap_or_default();
            let free = pods.iter().filter(|pod| of(pod) == "orphan" && pod.finalizers().is_empty());
            free.count() == 2 && pods.len() == 4
        })
        .await;
    let namespaces = Api::<Namespace>::all(world.client.clone());
    let params = DeleteParams::default();
    namespaces.delete(&world.namespace, &params).await.expect("the object exists");
    world
        .until("the namespace is deleted", || async {
            namespaces.get_opt(&world.namespace).await.expect("a response").is_none()
        })
        .await;
}
