//! Tests the lifecycle of simulated pods, second by second.

use controller_runtime::objects::pods::is_ready;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::{Effects, PodAction, PodEnvironment};
use crate::lifecycle;

/// A pod on a fake server that accepts every status.
struct TestPod {
    json: Value,
    second: i64,
    events: Vec<String>,
}

fn script(name: &str, text: &str) -> Value {
    json!({"name": name, "image": "demo", "command": ["sh", "-c", text]})
}

fn with(mut container: Value, field: &str, value: Value) -> Value {
    container[field] = value;
    container
}

impl TestPod {
    fn new(policy: &str, init: &[Value], main: Value) -> Self {
        let spec = json!({"restartPolicy": policy, "initContainers": init, "containers": [main]});
        Self {
            json: json!({"metadata": {"name": "p"}, "spec": spec}),
            second: 0,
            events: Vec::new(),
        }
    }

    /// Advances the pod from one wake-up to the next until the second `end`. Returns each change as
    /// `second phase[+ready] state/restarts…`.
    fn until(&mut self, end: i64) -> Vec<String> {
        let mut lines = Vec::new();
        let probes_annotated = Timestamp::from_second(self.second).unwrap();
        while self.second < end {
            let now = Timestamp::from_second(self.second).unwrap();
            let environment = PodEnvironment { now, probes_annotated, ..PodEnvironment::default() };
            let effects = Effects::default();
            match lifecycle::next_action(&self.typed(), &environment, &effects) {
                PodAction::Nothing => {
                    self.second = effects.alarm.get().map_or(end, |at| at.as_second().min(end));
                }
                PodAction::Remove => {
                    return [lines, vec![format!("{} gone", self.second)]].concat();
                }
                PodAction::Report(status) => {
                    self.json["status"] = json!(status);
                    lines.push(self.line());
                    assert!(lines.len() < 50, "{lines:?}");
                }
            }
            self.events.extend(effects.events.take().into_iter().map(|it| it.message));
        }
        lines
    }

    fn typed(&self) -> Pod {
        serde_json::from_value(self.json.clone()).unwrap()
    }

    fn line(&self) -> String {
        let ready = if is_ready(&self.typed()) { "+ready" } else { "" };
        let status = self.typed().status.unwrap();
        let mut line = format!("{} {}{ready}", self.second, status.phase.unwrap());
        for it in
            status.init_container_statuses.into_iter().chain(status.container_statuses).flatten()
        {
            let state = it.state.unwrap();
            let exit = state.terminated.map(|it| format!("exit{}", it.exit_code));
            let label = exit.or(state.waiting.and_then(|it| it.reason));
            line += &format!(" {}/{}", label.as_deref().unwrap_or("up"), it.restart_count);
        }
        line
    }
}

#[test]
fn an_unknown_command_runs_until_it_is_stopped_unless_the_pod_has_a_script() {
    let mut pod = TestPod::new("Never", &[script("i", "migrate")], script("c", "perl"));
    assert_eq!(pod.until(99), ["0 Running+ready exit0/0 up/0"]);
    pod.json["metadata"]["annotations"] = json!({"engram.dev/script": "sleep 100; exit 3"});
    assert_eq!(pod.until(999), ["100 Failed exit0/0 exit3/0"]);
}

#[test]
fn first_restart_is_immediate_then_backoff_doubles_up_to_five_minutes() {
    let lines = TestPod::new("OnFailure", &[], script("c", "false")).until(1000);
    let seconds = [0, 10, 30, 70, 150, 310, 610, 910].into_iter().zip(1..);
    let expected =
        seconds.map(|(second, count)| format!("{second} Running CrashLoopBackOff/{count}"));
    assert_eq!(lines, expected.collect::<Vec<_>>());
}

#[test]
fn container_restart_rules_override_the_pod_restart_policy() {
    let rules = json!([{"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}}]);
    for (text, line) in
        [("exit 42", "0 Running CrashLoopBackOff/1"), ("exit 1", "0 Failed exit1/0")]
    {
        let main = with(script("c", text), "restartPolicy", json!("Never"));
        let main = with(main, "restartPolicyRules", rules.clone());
        assert_eq!(TestPod::new("Always", &[], main).until(5), [line]);
    }
}

#[test]
fn failing_init_container_keeps_the_pod_pending_or_fails_it() {
    let lines = |policy| TestPod::new(policy, &[script("i", "exit 2")], script("c", "x")).until(5);
    assert_eq!(lines("Always"), ["0 Pending CrashLoopBackOff/1 PodInitializing/0"]);
    assert_eq!(lines("Never"), ["0 Failed exit2/0 PodInitializing/0"]);
}

#[test]
fn a_failing_sidecar_is_restarted_and_does_not_fail_the_pod() {
    let sidecar = with(script("s", "sleep 3; false"), "restartPolicy", json!("Always"));
    let mut pod = TestPod::new("Never", &[sidecar, script("i", "sleep 2")], script("c", "sleep 6"));
    let expected = [
        "0 Pending up/0 up/0 PodInitializing/0",
        "2 Running+ready up/0 exit0/0 up/0",
        "3 Running+ready up/1 exit0/0 up/0",
        "6 Running CrashLoopBackOff/1 exit0/0 up/0",
        "8 Succeeded exit1/1 exit0/0 exit0/0",
    ];
    assert_eq!(pod.until(99), expected);
}

#[test]
fn missing_image_blocks_the_start_and_image_change_restarts_the_container() {
    let mut pod = TestPod::new("Always", &[], json!({"name": "c", "image": "web:missing"}));
    assert_eq!(pod.until(5), ["0 Pending ErrImagePull/0", "0 Pending ImagePullBackOff/0"]);
    pod.json["spec"]["containers"][0]["image"] = json!("web:1");
    assert_eq!(pod.until(9), ["5 Running+ready up/0"]);
    pod.json["spec"]["containers"][0]["image"] = json!("web:2");
    assert_eq!(pod.until(99), ["9 Running+ready up/1"]);
}

#[test]
fn liveness_probe_kills_a_container_that_removed_the_probed_file() {
    let probe = json!({"exec": {"command": ["cat", "/ok"]}, "periodSeconds": 5});
    let main =
        with(script("c", "touch /ok; sleep 30; rm -f /ok; sleep 600"), "livenessProbe", probe);
    let mut pod = TestPod::new("Always", &[], main);
    assert_eq!(pod.until(50), ["0 Running+ready up/0", "40 Running+ready up/1"]);
    assert_eq!(pod.events[4], "Container c failed liveness probe, will be restarted");
}

#[test]
fn a_failing_startup_probe_keeps_a_container_unready_until_it_is_killed() {
    let main = with(script("c", "x"), "startupProbe", json!({"exec": {"command": ["false"]}}));
    assert_eq!(
        TestPod::new("Never", &[], main).until(99),
        ["0 Running up/0", "20 Failed exit137/0"]
    );
}

#[test]
fn readiness_honors_initial_delay_and_failure_annotation_across_restarts() {
    let probe = json!({"tcpSocket": {"port": 80}, "initialDelaySeconds": 7, "periodSeconds": 2});
    let mut pod = TestPod::new("Always", &[], with(script("c", "x"), "readinessProbe", probe));
    assert_eq!(pod.until(10), ["0 Running up/0", "7 Running+ready up/0"]);
    pod.json["metadata"]["annotations"] = json!({"engram.dev/failing-probes": "readiness"});
    assert_eq!(pod.until(20), ["14 Running up/0"]);
    assert!(pod.until(30).is_empty());
    pod.json["metadata"]["annotations"].take();
    assert_eq!(pod.until(40), ["30 Running+ready up/0"]);
}

#[test]
fn a_deleted_pod_waits_for_its_hook_but_not_beyond_its_grace_period() {
    for (hook, end) in [(0, 10), (5, 15), (99, 40)] {
        let lifecycle = json!({"preStop": {"exec": {"command": ["sleep", hook.to_string()]}}});
        let mut pod = TestPod::new("Always", &[], with(script("c", "x"), "lifecycle", lifecycle));
        pod.until(10);
        pod.json["metadata"] = json!({"finalizers": ["a/b"],
            "deletionTimestamp": "1970-01-01T00:00:40Z", "deletionGracePeriodSeconds": 30});
        assert_eq!(pod.until(99), [format!("{end} Failed exit137/0"), format!("{end} gone")]);
    }
}

#[test]
fn a_pod_past_its_deadline_fails() {
    let mut pod = TestPod::new("Never", &[], script("c", "sleep 100"));
    pod.json["spec"]["activeDeadlineSeconds"] = json!(10);
    assert_eq!(pod.until(999), ["0 Running+ready up/0", "10 Failed exit137/0"]);
    assert_eq!(pod.json["status"]["reason"], "DeadlineExceeded");
}
