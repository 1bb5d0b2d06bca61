//! The workloads whose pods a controller creates: Deployments, StatefulSets, Jobs and CronJobs.

use rand::RngExt;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::objects::{PREFIX, RELEASE, State, has_job_ended, is_ready, name, text};
use super::request::{UserRequest, build_server_spec, build_task_spec};
use crate::histories::draw::pick;

/// The last run in the status of a new CronJob, so that its next run is due at once.
pub(super) const LONG_AGO: &str = "2020-01-01T00:00:00Z";
/// The number of unclaimed volumes, which is enough for every claim that may still come.
const SPARE_VOLUMES: usize = 6;

fn build_owner(app: &str, replicas: u32) -> Value {
    let labels = json!({"app": app});
    json!({"spec": {
        "replicas": replicas,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": build_server_spec()},
    }})
}

/// Returns a name that no earlier change of the store has led to.
pub(super) fn name_next(state: State<'_>, random: &mut ChaCha8Rng) -> String {
    format!("{PREFIX}{}-{}", state.revision, random.random_range(100..1000))
}

pub(super) fn prepare_rollouts(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let mut deployment = build_owner("web", random.random_range(2..5));
    let (surge, unavailable) = pick(random, &[(1, 0), (0, 1), (1, 1), (2, 1)]);
    deployment["spec"]["strategy"]["rollingUpdate"] =
        json!({"maxSurge": surge, "maxUnavailable": unavailable});
    deployment["spec"]["revisionHistoryLimit"] = json!(1);
    vec![UserRequest::create("deployments", state.namespace, "web", deployment)]
}

pub(super) fn roll_out(state: State<'_>, _: &mut ChaCha8Rng) -> Vec<UserRequest> {
    Vec::from_iter(start_rollout(state, "deployments", "web"))
}

/// Changes the template of a workload whose last rollout is complete. Kubernetes' limits hold for
/// one rollout at a time.
fn start_rollout(state: State<'_>, resource: &str, app: &str) -> Option<UserRequest> {
    let change = state.store.last_change(&state.key(resource, app), state.revision)?;
    change.after.as_deref().filter(|owner| state.is_rolled_out(owner))?;
    let version = change.revision.to_string();
    let patch = json!({
        "metadata": {"resourceVersion": version},
        "spec": {"template": {"metadata": {"annotations": {RELEASE: version}}}},
    });
    Some(UserRequest::patch(resource, state.namespace, app, patch))
}

pub(super) fn prepare_stateful_sets(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let mode = if random.random() { "Immediate" } else { "WaitForFirstConsumer" };
    let class = json!({"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": mode});
    let mut requests = vec![UserRequest::create("storageclasses", "", state.namespace, class)];
    requests
        .extend((0..SPARE_VOLUMES * 2).map(|at| create_volume(state, &format!("{PREFIX}{at}"))));
    for (app, replicas, policy) in
        [("db", random.random_range(2..4), "Retain"), ("elastic", 1, "Delete")]
    {
        let mut set = build_owner(app, replicas);
        set["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": policy});
        set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": {
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
            "storageClassName": state.namespace,
        }}]);
        requests.push(UserRequest::create("statefulsets", state.namespace, app, set));
    }
    requests
}

fn create_volume(state: State<'_>, name: &str) -> UserRequest {
    let spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "storageClassName": state.namespace,
        "csi": {"driver": "work.test", "volumeHandle": name},
    });
    UserRequest::create("persistentvolumes", "", name, json!({"spec": spec}))
}

pub(super) fn change_stateful_sets(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let mut requests = Vec::from_iter(start_rollout(state, "statefulsets", "db"));
    let volumes = state.cluster().list("persistentvolumes");
    if volumes.iter().filter(|it| it["spec"]["claimRef"].is_null()).count() < SPARE_VOLUMES {
        requests.push(create_volume(state, &name_next(state, random)));
    } else if random.random_ratio(1, 6) {
        let patch = json!({"spec": {"replicas": random.random_range(1..4)}});
        requests.push(UserRequest::patch("statefulsets", state.namespace, "elastic", patch));
    }
    requests
}

pub(super) fn prepare_evictions(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let replicas = random.random_range(3..6);
    let budget = json!({"spec": {
        "minAvailable": replicas - random.random_range(1..3),
        "selector": {"matchLabels": {"app": "guarded"}},
    }});
    let deployment = build_owner("guarded", replicas);
    vec![
        UserRequest::create("deployments", state.namespace, "guarded", deployment),
        UserRequest::create("poddisruptionbudgets", state.namespace, "guarded", budget),
    ]
}

pub(super) fn evict(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let mut pods = state.list_pods_of("guarded");
    // A pod that is not ready yet can be evicted outside the budget, and would never get ready.
    pods.retain(|pod| is_ready(pod));
    pods.sample(random, 2).map(|it| UserRequest::evict(state.namespace, name(it))).collect()
}

pub(super) fn run_plain_jobs(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    run_jobs(state, random, "NonIndexed")
}

pub(super) fn run_indexed_jobs(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    run_jobs(state, random, "Indexed")
}

/// Keeps two Jobs running. The pods of one Job in six fail.
fn run_jobs(state: State<'_>, random: &mut ChaCha8Rng, mode: &str) -> Vec<UserRequest> {
    if state.list("jobs").iter().filter(|job| !has_job_ended(job)).count() >= 2 {
        return Vec::new();
    }
    let script = if random.random_ratio(1, 6) { "false" } else { "true" };
    let job = json!({"spec": {
        "completions": random.random_range(2..16),
        "parallelism": random.random_range(1..7),
        "completionMode": mode,
        "backoffLimit": 1,
        "template": {"spec": build_task_spec(script)},
    }});
    vec![UserRequest::create("jobs", state.namespace, &name_next(state, random), job)]
}

/// Keeps a few CronJobs, makes each new one due, and now and then replaces one that has run.
pub(super) fn run_cron_jobs(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let cron_jobs = state.list("cronjobs");
    let mut requests = Vec::new();
    for (change, cron_job) in state.store.list(&state.key("cronjobs", ""), state.revision) {
        match text(&cron_job["status"]["lastScheduleTime"]) {
            "" => {
                let patch = json!({
                    "metadata": {"resourceVersion": change.revision.to_string()},
                    "status": {"lastScheduleTime": LONG_AGO},
                });
                let status = format!("{}/status", name(cron_job));
                requests.push(UserRequest::patch("cronjobs", state.namespace, &status, patch));
            }
            time if time != LONG_AGO && random.random_ratio(1, 20) => {
                requests.push(UserRequest::delete("cronjobs", state.namespace, name(cron_job)));
            }
            _ => {}
        }
    }
    if cron_jobs.len() < 3 {
        // Without a history, the name of a finished Job no longer prevents a second run.
        let cron_job = json!({"spec": {
            "schedule": "* * * * *",
            "timeZone": "Etc/UTC",
            "successfulJobsHistoryLimit": 0,
            "jobTemplate": {"spec": {"template": {"spec": build_task_spec("true")}}},
        }});
        let name = name_next(state, random);
        requests.push(UserRequest::create("cronjobs", state.namespace, &name, cron_job));
    }
    requests
}

/// Replaces an owner by another of the same name, sometimes while its first pods are being created.
pub(super) fn recreate_owners(state: State<'_>, random: &mut ChaCha8Rng) -> Vec<UserRequest> {
    let resource = pick(random, &["jobs", "statefulsets", "replicasets"]);
    let owner = if resource == "jobs" {
        json!({"spec": {"completions": 2, "template": {"spec": build_task_spec("true")}}})
    } else {
        build_owner(resource, 2)
    };
    let replacements = pick(random, &[0, 0, 0, 0, 0, 0, 1, 2]);
    let replace = |_| {
        [
            UserRequest::delete(resource, state.namespace, resource),
            UserRequest::create(resource, state.namespace, resource, owner.clone()),
        ]
    };
    (0..replacements).flat_map(replace).collect()
}
