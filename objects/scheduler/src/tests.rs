//! Tests the scheduler's decisions on an in-memory cluster, with an API server that never responds.

use std::time::Duration;

use controller_runtime::informer::Change;
use kube::client::Body;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

const HEAD: &str = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n";

pub(super) fn object<K: DeserializeOwned>(name: &str, fields: &str) -> Arc<K> {
    let mut tree: Value = serde_saphyr::from_str(&format!("{{{fields}}}")).unwrap();
    for (field, value) in [("name", name), ("uid", name), ("namespace", "default")] {
        tree["metadata"][field] = json!(value);
    }
    Arc::new(serde_json::from_value(tree).unwrap())
}

/// Creates a scheduler with these nodes. Each node has 4 CPUs, and its zone is the first letter of
/// its name.
fn cluster(config: &str, nodes: &[&str]) -> Scheduler {
    let silence = |_| std::future::pending::<Result<http::Response<Body>, tower::BoxError>>();
    let client = kube::Client::new(tower::service_fn(silence), "default");
    let scheduler = SchedulerConfig::parse(&format!("{HEAD}{config}")).unwrap();
    let context = Context::new(client, Default::default(), Default::default());
    let mut it = Scheduler::new(context, scheduler);
    nodes.iter().for_each(|name| it.add_node(name));
    it
}

pub(super) fn web(cpus: u32, spec: &str) -> String {
    let container = format!("{{name: c, resources: {{requests: {{cpu: '{cpus}'}}}}}}");
    format!("metadata: {{labels: {{app: web}}}}, spec: {{containers: [{container}], {spec}}}")
}

fn rule(kind: &str) -> String {
    let term = "{topologyKey: zone, labelSelector: {matchLabels: {app: web}}}";
    format!("affinity: {{{kind}: {{requiredDuringSchedulingIgnoredDuringExecution: [{term}]}}}}")
}

impl Scheduler {
    pub(super) fn add_node(&mut self, name: &str) {
        let status = "status: {allocatable: {cpu: '4', memory: 8Gi, pods: '110'}}";
        let fields = format!("metadata: {{labels: {{zone: {}}}}}, {status}", &name[..1]);
        self.apply(SchedulerInput::Node(Change::Added(object(name, &fields))));
    }

    fn add_pod(&mut self, name: &str, fields: &str) {
        self.apply(SchedulerInput::Pod(Change::Added(object(name, fields))));
    }

    fn delete_pod(&mut self, name: &str) {
        self.apply(SchedulerInput::Pod(Change::Deleted(object(name, ""))));
    }

    fn next_name(&mut self) -> String {
        self.queue.pop().map(|pod| pod.uid.clone()).unwrap_or_default()
    }

    /// Schedules a new pod. Returns its node, or the failure message and the names of the
    /// preemption victims.
    pub(super) async fn try_pod(&mut self, name: &str, fields: &str) -> String {
        self.add_pod(name, fields);
        let pod = self.queue.pop().unwrap();
        let outcome = match self.decide(&pod).await {
            Ok(placement) => placement.unwrap().node,
            Err(failure) => {
                let victims = failure.preemption.iter().flat_map(|it| &it.victims);
                format!("{} {:?}", failure.message, Vec::from_iter(victims.map(|it| &it.uid)))
            }
        };
        self.schedule(pod).await;
        outcome
    }
}

#[tokio::test]
async fn pods_are_queued_by_priority_then_by_arrival() {
    let mut it = cluster("", &[]);
    for (name, spec) in [("b", ""), ("a", ""), ("c", "priority: 1"), ("d", "schedulerName: x")] {
        it.add_pod(name, &web(0, spec));
    }
    assert_eq!([(); 4].map(|()| it.next_name()), ["c", "b", "a", ""]);
}

#[tokio::test(start_paused = true)]
async fn node_added_while_a_failure_is_written_requeues_the_pod() {
    let mut it = cluster("", &[]);
    assert!(it.try_pod("p", &web(0, "")).await.starts_with("no nodes available"));
    it.add_node("a");
    assert_eq!(it.next_name(), "", "one attempt at a time");
    it.queue.park("p", &[Trigger::Node]);
    assert_eq!(it.next_name(), "p");
    it.queue.park("p", &[Trigger::Node]);
    it.queue.wake(Trigger::Storage);
    assert_eq!(it.next_name(), "");
    tokio::time::advance(Duration::from_secs(300)).await;
    assert_eq!(it.next_name(), "p");
}

#[tokio::test(start_paused = true)]
async fn backoff_after_an_error_doubles_up_to_its_limit() {
    let mut it = cluster("", &[]);
    it.add_pod("p", &web(0, ""));
    for seconds in [1, 2, 4, 8, 10, 10] {
        assert_eq!(it.next_name(), "p");
        it.queue.park("p", &[]);
        tokio::time::advance(Duration::from_millis(seconds * 1000 - 1)).await;
        assert_eq!(it.next_name(), "");
        tokio::time::advance(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn assumed_pod_holds_node_capacity_until_its_binding_fails() {
    let mut it = cluster("", &["a"]);
    it.add_pod("p", &web(3, ""));
    let pod = it.queue.pop().unwrap();
    let placement = Arc::new(it.decide(&pod).await.unwrap().unwrap());
    it.start_binding(placement.clone());
    assert!(it.try_pod("q", &web(3, "")).await.contains("1 Insufficient cpu."));
    it.end_binding(&placement, Err(BindingError::Devices(write_error::WriteError::Timeout)));
    assert_eq!(it.try_pod("r", &web(3, "")).await, "a");
}

#[tokio::test]
async fn node_reports_a_limited_number_of_missing_resources() {
    let requests: Value = (0..100).map(|number| (format!("a.test/r{number}"), "1")).collect();
    let fields =
        format!("spec: {{containers: [{{name: c, resources: {{requests: {requests}}}}}]}}");
    let message = cluster("", &["a"]).try_pod("p", &fields).await;
    assert_eq!(message.matches("Insufficient").count(), 32);
}

#[test]
fn requests_account_for_sidecars_pod_level_resources_and_resizes() {
    let cpu = |count| format!("resources: {{requests: {{cpu: '{count}'}}}}");
    let inits = format!("{{name: s, restartPolicy: Always, {}}}, {{name: i, {}}}", cpu(2), cpu(4));
    let granted = format!("containerStatuses: [{{name: c, {}}}]", cpu(3));
    let totals = format!("allocatedResources: {{cpu: '2'}}, {}", cpu(1));
    for (fields, cpus) in [
        (web(1, &format!("initContainers: [{inits}]")), 6),
        (web(1, &format!("{}, overhead: {{cpu: '1'}}", cpu(7))), 8),
        (format!("{}, status: {{{granted}}}", web(1, "")), 3),
        (format!("{}, status: {{{granted}, {totals}}}", web(1, "")), 2),
    ] {
        assert_eq!(PodInfo::new(object("p", &fields)).requests.get("cpu"), cpus * 1000, "{fields}");
    }
}

#[tokio::test]
async fn anti_affinity_holds_in_both_directions_until_the_pod_is_gone() {
    let (mut it, apart) = (cluster("", &["a1", "a2", "b1"]), web(0, &rule("podAntiAffinity")));
    assert_eq!([it.try_pod("p", &apart).await, it.try_pod("q", &apart).await], ["a1", "b1"]);
    assert!(it.try_pod("r", &apart).await.contains("3 node(s) didn't match pod anti-affinity"));
    assert!(it.try_pod("s", &web(0, "")).await.contains("3 node(s) didn't satisfy existing pods"));
    it.delete_pod("q");
    assert_eq!(it.try_pod("t", &apart).await, "b1");
}

#[tokio::test]
async fn first_pod_with_self_affinity_goes_anywhere_and_others_join_it() {
    let (mut it, near) = (cluster("", &["a", "b"]), web(2, &rule("podAffinity")));
    assert_eq!([it.try_pod("p", &near).await, it.try_pod("q", &near).await], ["a", "a"]);
    assert!(it.try_pod("r", &near).await.contains("1 node(s) didn't match pod affinity rules"));
}

#[tokio::test]
async fn zones_of_unequal_size_get_equal_numbers_of_pods() {
    let mut it = cluster("", &["a1", "a2", "a3", "b1"]);
    let spread = "topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, \
                  whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}]";
    for number in 0..12 {
        it.try_pod(&format!("p{number}"), &web(0, spread)).await;
    }
    assert_eq!(it.snapshot.node("b1").unwrap().pods.len(), 6);
}

#[tokio::test]
async fn preemption_evicts_the_lowest_priority_pod_and_reserves_its_capacity() {
    let mut it = cluster("", &["a", "b"]);
    it.add_pod("middle", &web(4, "nodeName: a, priority: 2"));
    it.add_pod("low", &web(2, "nodeName: b, priority: 1"));
    it.add_pod("high", &web(2, "nodeName: b, priority: 3"));
    assert!(it.try_pod("p", &web(2, "priority: 9")).await.ends_with("[\"low\"]"));
    it.delete_pod("low");
    assert!(it.try_pod("q", &web(2, "")).await.contains("2 Insufficient cpu"));
    it.delete_pod("p");
    assert_eq!(it.try_pod("r", &web(2, "")).await, "b");
}

#[tokio::test]
async fn each_profile_has_its_plugins_and_arguments() {
    let config = "profiles:
    - schedulerName: default-scheduler
    - schedulerName: packer
      pluginConfig: [{name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}]
    - {schedulerName: careless, plugins: {filter: {disabled: [{name: '*'}]}}}";
    let mut it = cluster(config, &["a", "b"]);
    it.add_pod("first", &web(1, "nodeName: b"));
    assert_eq!(it.try_pod("p", &web(1, "schedulerName: packer")).await, "b");
    assert_eq!(it.try_pod("q", &web(1, "")).await, "a");
    assert_eq!(it.try_pod("r", &web(99, "schedulerName: careless")).await.len(), 1);
}

#[test]
fn invalid_configuration_is_rejected_with_a_specific_error() {
    for (config, error) in [
        ("profile: []", "unknown field `profile`"),
        ("percentageOfNodesToScore: 101", "not in valid range"),
        ("podInitialBackoffSeconds: 11", "podMaxBackoffSeconds"),
        ("profiles: [{schedulerName: a}, {}]", "profiles[1].schedulerName: Required"),
        ("profiles: [{plugins: {score: {enabled: [{name: Luck}]}}}]", "\"Luck\" does not exist"),
        ("profiles: [{plugins: {score: {enabled: [{name: NodePorts}]}}}]", "does not extend"),
        ("profiles: [{plugins: {bind: {disabled: [{name: '*'}]}}}]", "one plugin is required"),
        ("profiles: [{pluginConfig: [{name: VolumeBinding, args: {a: 1}}]}]", "unknown field `a`"),
        (
            "profiles: [{pluginConfig: [{name: DynamicResources, args: {bindingTimeout: 0s}}]}]",
            "profiles[0].pluginConfig[DynamicResources]: bindingTimeout: must be positive",
        ),
        ("extenders: [{urlPrefix: nowhere}]", "extenders[0].urlPrefix"),
    ] {
        let found = SchedulerConfig::parse(&format!("{HEAD}{config}")).unwrap_err();
        assert!(found.to_string().contains(error), "{config}: {found}");
    }
}

#[tokio::test]
async fn panic_while_scheduling_a_pod_does_not_block_the_next_pod() {
    let mut it = cluster("", &["a"]);
    // Breaks the invariant that every pod in the queue has a profile.
    it.queue.put(PodInfo::new(object("odd", "spec: {schedulerName: none}")), true);
    it.add_pod("web", &web(1, ""));
    while let Some(pod) = it.queue.pop() {
        it.schedule_guarded(pod).await;
    }
    assert!(it.snapshot.is_placed("web") && it.queue.next_timer().is_some());
}

/// Returns the CPU time for placing one large pod and scheduling a second one against the same
/// node.
#[cfg(target_os = "linux")]
async fn measure_large_pods(size: i32) -> u64 {
    let read_clock = || -> u64 {
        let text = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let fields = text.rsplit(')').next().unwrap().split_whitespace();
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().unwrap()).sum()
    };
    let large_pod = |name: &str, node: Option<&str>, first: i32| {
        let numbers = || first..first + size;
        let labels: Value = numbers().map(|at| (format!("k{at}"), format!("v{at}"))).collect();
        let containers = numbers().map(|at| {
            let resources = json!({"requests": {format!("example.com/r{at}"): "1"}});
            json!({"name": at.to_string(), "ports": [{"hostPort": at}], "resources": resources})
        });
        let statuses: Value = numbers().map(|at| json!({"name": at.to_string()})).collect();
        let pod = json!({
            "metadata": {"name": name, "uid": name, "labels": labels},
            "spec": {"nodeName": node, "initContainers": containers.collect::<Value>()},
            "status": {"initContainerStatuses": statuses},
        });
        SchedulerInput::Pod(Change::Added(Arc::new(serde_json::from_value(pod).unwrap())))
    };
    let (mut it, start) = (cluster("", &["a"]), read_clock());
    it.apply(large_pod("placed", Some("a"), 1));
    it.apply(large_pod("waiting", None, size + 1));
    let pod = it.queue.pop().unwrap();
    assert!(it.decide(&pod).await.is_err());
    read_clock() - start
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn scheduling_time_grows_linearly_with_pod_size() {
    let (small, large) = (measure_large_pods(1000).await, measure_large_pods(10_000).await);
    assert!(large < 30 * (small + 2), "{small} and {large} clock ticks");
}
