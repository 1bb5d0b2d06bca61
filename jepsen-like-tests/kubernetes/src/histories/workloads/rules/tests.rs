//! Shows for each rule that it accepts a right history, and rejects a similar wrong one.

use serde_json::{Value, json};

use super::*;
use crate::histories::perturb::log::{Outcome, Role, Write, Writer};
use crate::histories::perturb::target::Target;

/// A key with `work-` left out of its namespace, and a merge patch of its object. A `null` deletes
/// the object. The first step has the revision 2.
type Steps = Vec<(&'static str, Value)>;

const FIRST: Writer = Writer { role: Role::Scheduler, server: 0, restarts: 0 };
const TRACKING: &str = "batch.kubernetes.io/job-tracking";

fn merge(object: &mut Value, patch: Value) {
    match patch {
        Value::Object(fields) => {
            fields.into_iter().for_each(|(name, value)| merge(&mut object[name], value));
        }
        value => *object = value,
    }
}

/// Gives each object its name as its UID.
fn build_history(steps: &[Steps]) -> StoreHistory {
    let mut history = StoreHistory::default();
    for (revision, (key, patch)) in (2..).zip(steps.concat()) {
        let key = key.replacen('/', "/work-", 1);
        let name = key.rsplit('/').next();
        let new = json!({"metadata": {"name": name, "uid": name}});
        let mut object = history.get(&key, revision).cloned().unwrap_or(new);
        merge(&mut object, patch);
        history.push(revision, &key, Some(object).filter(Value::is_object), Default::default());
    }
    history
}

/// Returns the rules that are broken. A rule that does not bind Kubernetes is in parentheses.
fn judge_with(log: &WriteLog, steps: &[Steps]) -> String {
    let findings = check(&build_history(steps), log, &Counts::default());
    let name =
        |it: &Finding| if it.binds_kubernetes { it.rule.into() } else { format!("({})", it.rule) };
    Vec::from_iter(findings.iter().map(name)).join(" ")
}

/// Checks the findings after each of several endings of one history.
#[track_caller]
fn expect(log: &WriteLog, start: &Steps, table: &[(Steps, &str)]) {
    for (row, (ending, expected)) in table.iter().enumerate() {
        assert_eq!(judge_with(log, &[start.clone(), ending.clone()]), *expected, "row {row}");
    }
}

/// Returns a log in which the write of this revision lost its response.
fn lose(verb: Verb, resource: &str, revision: u64) -> WriteLog {
    let namespace = if resource == "nodes" { "" } else { "work-n" }.to_owned();
    let target = Target { verb, resource: resource.to_owned(), namespace, name: String::new() };
    let outcome = Outcome::Applied(Some(revision));
    let writes = vec![Write { writer: FIRST, target, outcome, is_response_lost: true }];
    WriteLog { writes, terms: vec![(FIRST, 1)], ..WriteLog::default() }
}

/// Returns a log in which the write of this revision came from the previous leader.
fn outlive(verb: Verb, resource: &str, revision: u64) -> WriteLog {
    let mut log = lose(verb, resource, revision);
    log.terms.push((Writer { server: 1, ..FIRST }, revision - 1));
    log
}

fn with(mut object: Value, patch: Value) -> Value {
    merge(&mut object, patch);
    object
}

fn owned_by(kind: &str, name: &str) -> Value {
    json!({"metadata": {"ownerReferences": [{"kind": kind, "name": name, "uid": name}]}})
}

fn condition(kind: &str, reason: &str) -> Value {
    json!({"status": {"conditions": [{"type": kind, "status": "True", "reason": reason}]}})
}

fn phase(phase: &str) -> Value {
    json!({"status": {"phase": phase}})
}

fn bound(container: Value) -> Value {
    json!({"spec": {"nodeName": "work-a", "containers": [container]}})
}

fn ready(app: &str) -> Value {
    with(condition("Ready", ""), json!({"metadata": {"labels": {"app": app}}}))
}

#[test]
fn a_binding_respects_cpu_and_host_ports() {
    let cpu = |cpu: &str| bound(json!({"resources": {"requests": {"cpu": cpu}}}));
    let port = |port: u16| bound(json!({"ports": [{"hostPort": port}]}));
    let node = json!({"status": {"allocatable": {"cpu": "4"}}});
    let start = vec![("minions/a", node), ("pods/n/p", cpu("3")), ("pods/n/q", port(80))];
    let table = [
        (vec![("pods/n/r", cpu("1")), ("pods/n/s", port(81))], ""),
        (vec![("pods/n/r", cpu("2"))], "node-capacity"),
        (vec![("pods/n/p", phase("Succeeded")), ("pods/n/r", cpu("2"))], ""),
        (vec![("pods/n/r", port(80))], "host-ports"),
        (vec![("pods/n/q", Value::Null), ("pods/n/r", port(80))], ""),
    ];
    expect(&WriteLog::default(), &start, &table);
    let over = || vec![("pods/n/r", cpu("2"))];
    expect(&lose(Verb::Create, "pods/binding", 3), &start, &[(over(), "(node-capacity)")]);
    let mut rejected = lose(Verb::Create, "pods/binding", 3);
    rejected.writes[0].outcome = Outcome::Rejected;
    expect(&rejected, &start, &[(over(), "(node-capacity)")]);
    expect(&outlive(Verb::Create, "pods/binding", 5), &start, &[(over(), "")]);
    let older =
        WriteLog { terms: vec![(FIRST, 1)], older_views: [FIRST].into(), ..WriteLog::default() };
    expect(&older, &start, &[(over(), "(node-capacity)")]);
}

#[test]
fn a_device_has_one_claim_which_is_reserved_for_its_pod() {
    let claim = |device: &str| {
        let results = json!([{"pool": "work-a", "device": device}]);
        json!({"status": {"allocation": {"devices": {"results": results}}}})
    };
    let pod = json!({
        "spec": {"nodeName": "work-a", "resourceClaims": [{"name": "x"}]},
        "status": {"resourceClaimStatuses": [{"name": "x", "resourceClaimName": "c"}]},
    });
    let reserve = ("resourceclaims/n/c", json!({"status": {"reservedFor": [{"uid": "p"}]}}));
    let unreserve = ("resourceclaims/n/c", json!({"status": {"reservedFor": []}}));
    let free = ("resourceclaims/n/c", json!({"status": {"allocation": null}}));
    let elsewhere = with(pod.clone(), json!({"spec": {"nodeName": "work-b"}}));
    let table = [
        (vec![("resourceclaims/n/d", claim("1"))], ""),
        (vec![("resourceclaims/n/d", claim("0"))], "devices"),
        (vec![free, ("resourceclaims/n/d", claim("0"))], ""),
        (vec![reserve.clone(), ("pods/n/p", pod.clone())], ""),
        (vec![reserve.clone(), ("pods/n/p", elsewhere)], "devices"),
        (vec![reserve, unreserve, ("pods/n/p", pod.clone())], "(devices)"),
        (vec![("pods/n/p", pod)], "devices"),
    ];
    let start = vec![("resourceclaims/n/c", claim("0"))];
    expect(&WriteLog::default(), &start, &table);
    let late = outlive(Verb::Update, "resourceclaims/status", 3);
    expect(&late, &start, &[(table[1].0.clone(), "(devices)")]);
    for (claims, expected) in [(json!([{}]), "devices"), (json!([{}, {}]), "(devices)")] {
        let pod = ("pods/n/p", json!({"spec": {"resourceClaims": claims}}));
        let start = vec![pod, ("resourceclaims/n/c", with(claim("0"), owned_by("Pod", "p")))];
        let deleted = vec![start[0].clone(), ("pods/n/p", Value::Null), start[1].clone()];
        for start in [start, deleted] {
            expect(&WriteLog::default(), &start, &[(table[1].0.clone(), expected)]);
        }
    }
}

#[test]
fn a_pod_range_has_one_node() {
    let range = |range: &str| json!({"spec": {"podCIDR": range}});
    let start = vec![("minions/a", range("0"))];
    let table = [
        (vec![("minions/b", range("0"))], "pod-ranges"),
        (vec![("minions/b", range("1"))], ""),
        (vec![("minions/a", Value::Null), ("minions/b", range("0"))], ""),
    ];
    expect(&WriteLog::default(), &start, &table);
    expect(&outlive(Verb::Update, "nodes", 3), &start, &[(table[0].0.clone(), "")]);
}

#[test]
fn a_preemptor_has_one_victim() {
    let marked = condition("DisruptionTarget", "PreemptionByScheduler");
    let start = vec![
        ("pods/n/a", marked.clone()),
        ("pods/n/b", marked.clone()),
        ("pods/n/high", json!({"spec": {"priority": 9}})),
        ("pods/n/a", Value::Null),
    ];
    let second = ("pods/n/b", Value::Null);
    let table = [
        (vec![second.clone()], "(preemption)"),
        (vec![("pods/n/c", bound(json!({}))), second.clone()], ""),
        (vec![("pods/n/next", json!({"spec": {"priority": 9}})), second.clone()], ""),
        (vec![("pods/n/high", marked), ("pods/n/high", Value::Null)], "preemption"),
    ];
    expect(&WriteLog::default(), &start, &table);
    expect(&outlive(Verb::Delete, "pods", 6), &start, &[(vec![second], "")]);
}

#[test]
fn a_rollout_keeps_its_surge_and_its_available_pods() {
    let limits = json!({"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 1}});
    let template = json!({"metadata": {"annotations": {"release": "2"}}});
    let owner = json!({"spec": {"replicas": 2, "strategy": limits, "template": template}});
    let set = |size: u32| with(owned_by("Deployment", "web"), json!({"spec": {"replicas": size}}));
    let pods = [("pods/n/a", ready("web")), ("pods/n/b", ready("web"))];
    let both = vec![("pods/n/a", Value::Null), ("pods/n/b", Value::Null)];
    let start = [vec![("deployments/n/web", owner.clone())], pods.to_vec()].concat();
    let table = [
        (vec![("replicasets/n/old", set(2)), ("replicasets/n/new", set(1))], ""),
        (vec![("replicasets/n/old", set(2)), ("replicasets/n/new", set(2))], "max-surge"),
        (vec![both[0].clone(), ("pods/n/c", ready("web")), both[1].clone()], ""),
        (both.clone(), "(max-unavailable)"),
    ];
    expect(&WriteLog::default(), &start, &table);
    expect(&lose(Verb::Delete, "pods", 5), &start, &[(both.clone(), "")]);
    let start = [vec![("statefulsets/n/web", owner)], pods.to_vec()].concat();
    expect(&WriteLog::default(), &start, &[(both[..1].to_vec(), ""), (both, "max-unavailable")]);
}

#[test]
fn each_unknown_creation_allows_one_spare_pod() {
    let pod = |key| (key, owned_by("ReplicaSet", "r"));
    let start = vec![("replicasets/n/r", json!({"spec": {"replicas": 1}})), pod("pods/n/a")];
    let table = [
        (vec![pod("pods/n/b")], "spare-pods"),
        (vec![("pods/n/a", Value::Null), pod("pods/n/b")], ""),
    ];
    expect(&WriteLog::default(), &start, &table);
    let table =
        [(vec![pod("pods/n/b")], ""), (vec![pod("pods/n/b"), pod("pods/n/c")], "spare-pods")];
    expect(&lose(Verb::Create, "pods", 3), &start, &table);
}

#[test]
fn an_eviction_respects_the_budget() {
    let evict = |key| {
        let marks = json!([
            {"type": "Ready", "status": "True"},
            {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"},
        ]);
        vec![(key, json!({"status": {"conditions": marks}})), (key, Value::Null)]
    };
    let budget = ("poddisruptionbudgets/n/g", json!({"spec": {"minAvailable": 1}}));
    let start = vec![budget, ("pods/n/a", ready("g")), ("pods/n/b", ready("g"))];
    let table = [
        (evict("pods/n/a"), ""),
        ([evict("pods/n/a"), evict("pods/n/b")].concat(), "disruption-budget"),
        ([vec![("pods/n/a", Value::Null)], evict("pods/n/b")].concat(), ""),
    ];
    expect(&WriteLog::default(), &start, &table);
}

#[test]
fn a_job_counts_each_pod_once() {
    let pod =
        |key| (key, with(owned_by("Job", "j"), json!({"metadata": {"finalizers": [TRACKING]}})));
    let status = |status: Value| ("jobs/n/j", json!({"status": status}));
    let record = status(json!({"uncountedTerminatedPods": {"succeeded": ["a"]}}));
    let count = |count: u32| status(json!({"uncountedTerminatedPods": null, "succeeded": count}));
    let release = ("pods/n/a", json!({"metadata": {"finalizers": null}}));
    let end = |kind| ("jobs/n/j", condition(kind, ""));
    let job = json!({"spec": {"completions": 2, "parallelism": 2, "backoffLimit": 0}});
    let start = vec![("jobs/n/j", job), pod("pods/n/a"), ("pods/n/a", phase("Succeeded"))];
    let index =
        json!({"metadata": {"annotations": {"batch.kubernetes.io/job-completion-index": "1"}}});
    let table = [
        (vec![record.clone(), release.clone(), count(1)], ""),
        (vec![record.clone(), release.clone(), count(2)], "job-counts"),
        (vec![record, count(1)], "job-counts"),
        (vec![release.clone()], "job-counts"),
        (
            vec![("pods/n/a", index), status(json!({"completedIndexes": "0-2"})), release.clone()],
            "",
        ),
        (vec![status(json!({"failed": 1}))], "job-counts"),
        (vec![end("Complete")], "job-counts"),
        (vec![pod("pods/n/b"), ("pods/n/b", phase("Succeeded")), end("Complete")], ""),
        (vec![end("Failed")], "job-counts"),
        (vec![pod("pods/n/b"), ("pods/n/b", phase("Failed")), pod("pods/n/c"), end("Failed")], ""),
        (vec![pod("pods/n/b"), pod("pods/n/c")], "spare-pods"),
    ];
    expect(&WriteLog::default(), &start, &table);
    let spare = vec![pod("pods/n/b"), pod("pods/n/c"), release];
    expect(&lose(Verb::Create, "pods", 3), &start, &[(spare, "")]);
}

#[test]
fn a_cron_job_does_not_repeat_a_recorded_run() {
    let time = json!({"batch.kubernetes.io/cronjob-scheduled-timestamp": "noon"});
    let run =
        ("jobs/n/c-1", with(owned_by("CronJob", "c"), json!({"metadata": {"annotations": time}})));
    let start = vec![("cronjobs/n/c", json!({})), run.clone(), ("jobs/n/c-1", Value::Null)];
    let record = ("cronjobs/n/c", json!({"status": {"lastScheduleTime": "noon"}}));
    let table = [(vec![run.clone()], ""), (vec![record, run], "(cron-runs)")];
    expect(&WriteLog::default(), &start, &table);
}

#[test]
fn claims_and_volumes_stay_with_their_users() {
    let [first, second] = ["persistentvolumeclaims/n/data-0", "persistentvolumeclaims/n/data-1"];
    let labelled = json!({"metadata": {"labels": {"app": "s"}}});
    let claim = |volume: &str| with(labelled.clone(), json!({"spec": {"volumeName": volume}}));
    let policy = json!({"whenScaled": "Delete"});
    let set = json!({"spec": {"replicas": 1, "persistentVolumeClaimRetentionPolicy": policy}});
    let start = vec![("statefulsets/n/s", set), (first, claim("u")), (second, claim("v"))];
    let reference = json!({"namespace": "work-n", "name": "data-1", "uid": "data-1"});
    let release =
        ("persistentvolumes/v", with(phase("Released"), json!({"spec": {"claimRef": reference}})));
    let volumes = json!([{"persistentVolumeClaim": {"claimName": "data-1"}}]);
    let user = ("pods/n/p", with(bound(json!({})), json!({"spec": {"volumes": volumes}})));
    let begin = (second, json!({"metadata": {"deletionTimestamp": "noon"}}));
    let table = [
        (vec![("persistentvolumeclaims/n/other", claim("v"))], "volumes"),
        (vec![release.clone()], "volumes"),
        (vec![(second, Value::Null), release], ""),
        (vec![(first, Value::Null)], "claims"),
        (vec![user.clone(), begin.clone(), (second, Value::Null)], "claims"),
        (vec![begin, user, (second, Value::Null)], ""),
    ];
    expect(&WriteLog::default(), &start, &table);
}

#[test]
fn unfinished_work_is_reported_until_it_is_done() {
    let counts = json!({"status": {"replicas": 1, "readyReplicas": 1}});
    let set = ("statefulsets/n/s", with(json!({"spec": {"replicas": 1}}), counts));
    let finalizers = |list: Value| ("pods/n/p", json!({"metadata": {"finalizers": list}}));
    let last_run = |time| ("cronjobs/n/c", json!({"status": {"lastScheduleTime": time}}));
    let allocation = |value| ("resourceclaims/n/c", json!({"status": {"allocation": value}}));
    let table = [
        (set, ("pods/n/p", ready("s"))),
        (("jobs/n/j", json!({})), ("jobs/n/j", condition("Failed", ""))),
        (last_run(super::super::owners::LONG_AGO), last_run("noon")),
        (("pods/n/p", json!({"spec": {"restartPolicy": "Never"}})), ("pods/n/p", phase("Failed"))),
        (finalizers(json!([TRACKING])), finalizers(Value::Null)),
        (("pods/n/p", owned_by("Job", "gone")), ("pods/n/p", Value::Null)),
        (
            ("pods/n/p", json!({"metadata": {"deletionTimestamp": "noon"}})),
            ("pods/n/p", Value::Null),
        ),
        (allocation(json!({"devices": 1})), allocation(Value::Null)),
        (("minions/a", json!({})), ("minions/a", json!({"spec": {"podCIDR": "0"}}))),
    ];
    let log = WriteLog::default();
    for (begin, finish) in table {
        let left = progress::check(&build_history(&[vec![begin.clone()]]), &log);
        assert_eq!(left.len(), 1, "{begin:?}");
        assert_eq!(progress::check(&build_history(&[vec![begin, finish]]), &log), []);
    }
}

#[test]
fn kubernetes_need_not_finish_a_job_whose_name_was_used_before() {
    let (job, deletion) = (("jobs/n/j", json!({})), ("jobs/n/j", Value::Null));
    for (steps, binds) in [(vec![job.clone()], true), (vec![job.clone(), deletion, job], false)] {
        let left = progress::check(&build_history(&[steps]), &WriteLog::default());
        assert_eq!(Vec::from_iter(left.iter().map(|it| it.binds_kubernetes)), [binds]);
    }
}

#[test]
fn kubernetes_need_not_finish_a_rollout_after_it_failed_to_scale_an_old_set_down() {
    let spec = |replicas: u8, release: &str| {
        let template = json!({"metadata": {"annotations": {"release": release}}});
        json!({"spec": {"replicas": replicas, "template": template}})
    };
    // The namespace of the failed write, the surge, and the replicas of the old and the new set.
    let table = [
        ("work-n", 1, [3, 1], false),
        ("work-n", 0, [2, 1], false),
        ("work-n", 2, [1, 3], false),
        ("work-n", 1, [2, 1], true),
        ("work-n", 1, [0, 3], true),
        ("work-other", 1, [3, 1], true),
    ];
    for (namespace, surge, [old, new], binds) in table {
        let strategy = json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": surge}}}});
        let steps = vec![
            ("deployments/n/d", with(spec(3, "new"), strategy)),
            ("replicasets/n/old", with(spec(old, "old"), owned_by("Deployment", "d"))),
            ("replicasets/n/new", with(spec(new, "new"), owned_by("Deployment", "d"))),
        ];
        let last_failures = [("Update replicasets".to_owned(), namespace.to_owned())].into();
        let log = WriteLog { last_failures, ..WriteLog::default() };
        let left = progress::check(&build_history(&[steps]), &log);
        let found = Vec::from_iter(left.iter().map(|it| it.binds_kubernetes));
        assert_eq!(found, [binds], "{namespace}, {surge}, {old}, {new}");
    }
}
