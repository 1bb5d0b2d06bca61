//! The table columns of pods. The status column summarizes the phase, the conditions and the
//! container states.
//!
//! Order: init containers are examined first, up to the first that blocks the rest. Regular
//! containers count only after initialization has finished. A pending deletion overrides both.

use std::collections::HashSet;

use api_base::tables::age::{read, since};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{
    at, boolean_or, condition, integer, is_being_deleted, is_condition_true, items, text, text_or,
};
use jiff::Timestamp;
use schema::Value;
use serde_json::json;

pub(crate) const COLUMNS: Printer = Printer {
    conditions: Some(completed_condition),
    ..Printer::of(&[
        NAME,
        Column::string(
            "Ready",
            "The number of ready containers and of all containers.",
            |pod, now| {
                let sum = summarize(pod, now);
                json!(format!("{}/{}", sum.ready, sum.total))
            },
        ),
        Column::string("Status", "The aggregate status of the pod's containers.", |pod, now| {
            json!(summarize(pod, now).reason)
        }),
        Column::string("Restarts", "How often containers were restarted.", |pod, now| {
            json!(summarize(pod, now).restarts)
        }),
        AGE,
        Column::string("IP", "The pod's primary IP address.", |pod, _| {
            let first = items(pod, "status.podIPs").first().unwrap_or(&Value::Null);
            json!(text_or(first, "ip", "<none>"))
        })
        .wide(),
        Column::string("Node", "The node that runs the pod.", |pod, _| {
            json!(text_or(pod, "spec.nodeName", "<none>"))
        })
        .wide(),
        Column::string(
            "Nominated Node",
            "The node on which pods are preempted for this pod.",
            |pod, _| json!(text_or(pod, "status.nominatedNodeName", "<none>")),
        )
        .wide(),
        Column::string(
            "Readiness Gates",
            "The number of satisfied readiness gates and of all gates.",
            |pod, _| json!(readiness_gates(pod)),
        )
        .wide(),
    ])
};

/// Returns the `Completed` row condition for a pod that has succeeded or failed. kubectl does not
/// display this condition.
fn completed_condition(pod: &Value) -> Option<Value> {
    let phase = text(pod, "status.phase");
    let message = match phase {
        "Succeeded" => "The pod has completed successfully.",
        "Failed" => "The pod failed.",
        _ => return None,
    };
    Some(json!([{ "type": "Completed", "status": "True", "reason": phase, "message": message }]))
}

fn readiness_gates(pod: &Value) -> String {
    let gates = items(pod, "spec.readinessGates");
    if gates.is_empty() {
        return "<none>".to_owned();
    }
    let open =
        gates.iter().filter(|gate| is_condition_true(pod, text(gate, "conditionType"))).count();
    format!("{open}/{}", gates.len())
}

/// The values of the Ready, Status and Restarts columns, which are computed together.
struct PodSummary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: String,
}

fn summarize(pod: &Value, now: Timestamp) -> PodSummary {
    let mut initializing = InitContainerSummary::from_pod(pod);
    let mut restarts = std::mem::take(&mut initializing.all);
    let mut reason = reason_before_containers(pod);
    let mut ready = initializing.ready;
    let blocked = initializing.blocking_status.take();
    let initialized = is_condition_true(pod, "Initialized");
    if let Some(by) = &blocked {
        reason.clone_from(by);
    }
    if blocked.is_none() || initialized {
        restarts = initializing.restartable;
        let containers = ContainerSummary::from_pod(pod, &mut restarts);
        ready += containers.ready;
        reason = containers.reason(pod, reason);
    }
    let declared = items(pod, "spec.initContainers");
    let sidecars = declared.iter().filter(|c| is_restartable(c)).count();
    PodSummary {
        ready,
        total: items(pod, "spec.containers").len() + sidecars,
        reason: deletion_reason(pod).unwrap_or(reason),
        restarts: restarts.format(now),
    }
}

fn reason_before_containers(pod: &Value) -> String {
    let gated = items(pod, "status.conditions").iter().any(|condition| {
        text(condition, "type") == "PodScheduled" && text(condition, "reason") == "SchedulingGated"
    });
    if gated {
        return "SchedulingGated".to_owned();
    }
    text_or(pod, "status.reason", text(pod, "status.phase")).to_owned()
}

fn deletion_reason(pod: &Value) -> Option<String> {
    if !is_being_deleted(pod) {
        return None;
    }
    if text(pod, "status.reason") == "NodeLost" {
        return Some("Unknown".to_owned());
    }
    let is_finished = matches!(text(pod, "status.phase"), "Succeeded" | "Failed");
    (!is_finished).then(|| "Terminating".to_owned())
}

/// The number of container restarts, and the time of the last restart.
#[derive(Default)]
struct Restarts {
    count: i64,
    last: Option<(Timestamp, Value)>,
}

impl Restarts {
    fn add(&mut self, container: &Value) {
        self.count += integer(container, "restartCount");
        let finished = at(container, "lastState.terminated.finishedAt");
        if let Some(time) = read(finished)
            && self.last.as_ref().is_none_or(|(last, _)| *last < time)
        {
            self.last = Some((time, finished.clone()));
        }
    }

    fn format(&self, now: Timestamp) -> String {
        match &self.last {
            Some((_, last)) if self.count != 0 => {
                format!("{} ({} ago)", self.count, since(last, now))
            }
            _ => self.count.to_string(),
        }
    }
}

fn is_restartable(container: &Value) -> bool {
    text(container, "restartPolicy") == "Always"
}

/// A summary of the init containers, up to the first that has not finished.
#[derive(Default)]
struct InitContainerSummary {
    ready: usize,
    all: Restarts,
    restartable: Restarts,
    blocking_status: Option<String>,
}

impl InitContainerSummary {
    fn from_pod(pod: &Value) -> Self {
        let declared = items(pod, "spec.initContainers");
        let sidecars = declared.iter().filter(|it| is_restartable(it));
        let sidecars: HashSet<&str> = sidecars.map(|it| text(it, "name")).collect();
        let mut sum = Self::default();
        for (index, status) in items(pod, "status.initContainerStatuses").iter().enumerate() {
            let restartable = sidecars.contains(text(status, "name"));
            sum.all.add(status);
            if restartable {
                sum.restartable.add(status);
            }
            let terminated = at(status, "state.terminated");
            if terminated.is_object() && integer(terminated, "exitCode") == 0 {
                continue;
            }
            if restartable && boolean_or(status, "started", false) {
                sum.ready += usize::from(boolean_or(status, "ready", false));
                continue;
            }
            sum.blocking_status = Some(init_status(status, index, declared.len()));
            break;
        }
        sum
    }
}

fn init_status(status: &Value, index: usize, total: usize) -> String {
    let terminated = at(status, "state.terminated");
    let waiting = text(status, "state.waiting.reason");
    if terminated.is_object() {
        format!("Init:{}", termination_reason(terminated))
    } else if !waiting.is_empty() && waiting != "PodInitializing" {
        format!("Init:{waiting}")
    } else {
        format!("Init:{index}/{total}")
    }
}

/// Returns why a container terminated: its reason, or else the signal, or else the exit code.
fn termination_reason(terminated: &Value) -> String {
    match (text(terminated, "reason"), integer(terminated, "signal")) {
        ("", 0) => format!("ExitCode:{}", integer(terminated, "exitCode")),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

/// A summary of the regular containers. They are visited from last to first, so the first
/// container's reason wins.
#[derive(Default)]
struct ContainerSummary {
    ready: usize,
    running: bool,
    reason: Option<String>,
    failed: Option<String>,
}

impl ContainerSummary {
    fn from_pod(pod: &Value, restarts: &mut Restarts) -> Self {
        let mut sum = Self::default();
        for status in items(pod, "status.containerStatuses").iter().rev() {
            restarts.add(status);
            let terminated = at(status, "state.terminated");
            let waiting = text(status, "state.waiting.reason");
            if !waiting.is_empty() {
                sum.reason = Some(waiting.to_owned());
            } else if terminated.is_object() {
                sum.reason = Some(termination_reason(terminated));
                if integer(terminated, "exitCode") != 0 {
                    sum.failed.clone_from(&sum.reason);
                }
            } else if boolean_or(status, "ready", false) && at(status, "state.running").is_object()
            {
                sum.running = true;
                sum.ready += 1;
            }
        }
        sum
    }

    /// Returns the status to display. A pod is not shown as `Completed` while a container is still
    /// running or if a container failed.
    fn reason(self, pod: &Value, before: String) -> String {
        let reason = self.reason.unwrap_or(before);
        if reason != "Completed" {
            return reason;
        }
        let is_ready = condition(items(pod, "status.conditions"), "Ready")
            .is_some_and(|condition| text(condition, "status") == "True");
        match (self.running, self.failed) {
            (true, _) if is_ready => "Running".to_owned(),
            (_, Some(failed)) => failed,
            (true, None) => "NotReady".to_owned(),
            (false, None) => reason,
        }
    }
}
