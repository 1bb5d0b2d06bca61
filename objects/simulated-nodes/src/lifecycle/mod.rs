//! Computes the next step in a simulated pod's lifecycle: which containers run, the pod's phase,
//! and its termination.
//!
//! Invariants: the step is a pure function of the pod and its environment. Called again at the
//! wake-up time that it sets, the function advances the pod; called earlier, it changes nothing.

mod container;
pub(crate) mod probes;
pub(crate) mod resize;
mod status;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};

use container::ContainerRole::{Ephemeral, Init, Main, Sidecar};
use container::{KILLED, SimulatedContainer};
use controller_runtime::objects::pods::{container_statuses, is_finished};
use controller_runtime::recorder::Severity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, PodStatus};
use resize::ResizeDeferral;

use crate::program::{self, after};

const OVERDUE: &str = "Pod was active on the node longer than the specified deadline";

/// The inputs to a pod's lifecycle other than the pod itself.
#[derive(Debug, Default)]
pub(super) struct PodEnvironment {
    /// The current time, truncated to whole seconds like the times in a status.
    pub(super) now: Timestamp,
    pub(super) host_ips: Vec<String>,
    pub(super) pod_ips: Vec<String>,
    /// The time of the last change to the pod's failing-probes annotation.
    pub(super) probes_annotated: Timestamp,
    /// The reason why the pod's requested resize cannot be granted yet, if any.
    pub(super) resize_deferral: Option<ResizeDeferral>,
}

/// The API write to perform for a pod.
#[derive(Debug)]
pub(super) enum PodAction {
    Nothing,
    Report(PodStatus),
    /// Remove the pod: it is being deleted, and none of its containers is running.
    Remove,
}

/// An event about a pod or one of its containers.
#[derive(Debug)]
pub(super) struct KubeletEvent {
    pub(super) field_path: Option<String>,
    pub(super) severity: Severity,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

/// The side effects of a `PodAction`.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// The events to record once the action has succeeded.
    pub(super) events: RefCell<Vec<KubeletEvent>>,
    /// The time at which to reconcile the pod again.
    pub(super) alarm: Cell<Option<Timestamp>>,
}

impl Effects {
    /// Returns whether `time` has been reached. If not, schedules a wake-up for that time.
    pub(super) fn is_due(&self, time: Timestamp, now: Timestamp) -> bool {
        if now < time && time < self.alarm.get().unwrap_or(Timestamp::MAX) {
            self.alarm.set(Some(time));
        }
        time <= now
    }

    pub(super) fn record(
        &self,
        field_path: Option<String>,
        severity: Severity,
        reason: &'static str,
        message: String,
    ) {
        self.events.borrow_mut().push(KubeletEvent { field_path, severity, reason, message });
    }
}

/// Returns the next action for the pod.
pub(super) fn next_action(pod: &Pod, environment: &PodEnvironment, effects: &Effects) -> PodAction {
    let is_deleted = pod.metadata.deletion_timestamp.is_some();
    let Some(spec) = pod.spec.as_ref().filter(|_| !is_finished(pod)) else {
        let has_grace = pod.metadata.deletion_grace_period_seconds != Some(0);
        return if is_deleted && has_grace { PodAction::Remove } else { PodAction::Nothing };
    };
    let (ephemeral, statuses) = (ephemeral_containers(spec), container_statuses(pod));
    let init = spec.init_containers.iter().flatten();
    let mut containers: Vec<_> = init
        .map(|it| (it, if it.restart_policy.as_deref() == Some("Always") { Sidecar } else { Init }))
        .chain(spec.containers.iter().map(|it| (it, Main)))
        .chain(ephemeral.iter().map(|it| (it, Ephemeral)))
        .map(|(container, role)| {
            let known = statuses.get(container.name.as_str()).copied();
            SimulatedContainer::new(pod, container, role, known, environment, effects)
        })
        .collect();
    if stopped_at(pod, &containers).is_some_and(|at| !effects.is_due(at, environment.now)) {
        return PodAction::Nothing;
    }
    let started = pod.status.as_ref().and_then(|it| it.start_time.as_ref());
    let started = started.map_or(environment.now, |time| time.0);
    let deadline = spec.active_deadline_seconds.map(|seconds| after(started, seconds));
    let is_overdue = deadline.is_some_and(|at| effects.is_due(at, environment.now));
    let phase = if is_deleted || is_overdue {
        containers.iter_mut().for_each(|it| it.stop(KILLED));
        "Failed"
    } else {
        advance(&mut containers)
    };
    // The final status is written only if a finalizer shows that a controller waits for it.
    if is_deleted && pod.metadata.finalizers.as_ref().is_none_or(Vec::is_empty) {
        return PodAction::Remove;
    }
    let mut status = status::build(pod, environment, &containers, phase);
    resize::report(pod, environment, &mut status, effects);
    if is_overdue {
        effects.record(None, Severity::Normal, "DeadlineExceeded", OVERDUE.to_owned());
        status.reason = Some("DeadlineExceeded".to_owned());
        status.message = Some(OVERDUE.to_owned());
    }
    if pod.status.as_ref() == Some(&status) {
        PodAction::Nothing
    } else {
        PodAction::Report(status)
    }
}

/// Advances the containers in order, and returns the pod's phase.
fn advance(containers: &mut [SimulatedContainer<'_>]) -> &'static str {
    // A sidecar that fails later does not block the containers that have already started after it.
    let reached = containers.iter().rposition(|it| it.role != Ephemeral && it.has_run());
    let mut is_blocked = false;
    for (position, container) in containers.iter_mut().enumerate() {
        if !is_blocked || container.role == Ephemeral {
            container.advance();
            is_blocked |= !container.lets_others_start() && Some(position) >= reached;
        }
    }
    let with = |role| containers.iter().filter(move |it| it.role == role);
    let has_failed = |role| with(role).any(|it| it.exit_code().is_some_and(|code| code != 0));
    if !has_failed(Init) && with(Main).any(|it| it.exit_code().is_none()) {
        return if with(Main).all(SimulatedContainer::has_run) { "Running" } else { "Pending" };
    }
    let phase = if has_failed(Init) || has_failed(Main) { "Failed" } else { "Succeeded" };
    containers.iter_mut().filter(|it| it.has_run()).for_each(|it| it.stop(0));
    phase
}

/// Returns the time at which the `preStop` hooks of a deleted pod finish or its grace period ends.
/// Returns `None` if the pod has no hooks.
fn stopped_at(pod: &Pod, containers: &[SimulatedContainer<'_>]) -> Option<Timestamp> {
    let latest = pod.metadata.deletion_timestamp.as_ref()?.0;
    let grace = pod.metadata.deletion_grace_period_seconds?;
    let running = containers.iter().filter(|it| it.running_since().is_some());
    let hooks = running.map(|it| program::stop_seconds(pod, it.spec)).max()?.min(grace);
    (hooks > 0).then(|| after(latest, hooks - grace))
}

fn ephemeral_containers(spec: &PodSpec) -> Vec<Container> {
    let all = spec.ephemeral_containers.iter().flatten().cloned();
    all.map(|it| Container {
        name: it.name,
        image: it.image,
        image_pull_policy: it.image_pull_policy,
        command: it.command,
        args: it.args,
        env: it.env,
        ..Container::default()
    })
    .collect()
}
