//! What comes next in a pod's life: which containers may run, its phase, and its end.
//!
//! Invariants: a pure function of the pod and its circumstances; called again at the time it names,
//! it goes on; called too early, it changes nothing.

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
use resize::ResizeRefusal;

use crate::program::{self, after};

const OVERDUE: &str = "Pod was active on the node longer than the specified deadline";

/// What a pod's life depends on besides the pod.
#[derive(Debug, Default)]
pub(super) struct PodSurroundings {
    /// In whole seconds, as a status has it.
    pub(super) now: Timestamp,
    pub(super) host_ip: String,
    pub(super) pod_ip: String,
    /// Since when the annotation about failing probes is as it is.
    pub(super) probes_annotated: Timestamp,
    /// Why the pod does not get the resources that its spec asks for now.
    pub(super) resize_refusal: Option<ResizeRefusal>,
}

/// What is to be done with a pod.
#[derive(Debug)]
pub(super) enum PodAction {
    Nothing,
    Report(PodStatus),
    /// It was deleted, and nothing of it runs any more.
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

/// What goes with an action.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// To be recorded once the action has succeeded.
    pub(super) events: RefCell<Vec<KubeletEvent>>,
    /// When to look at the pod again.
    pub(super) alarm: Cell<Option<Timestamp>>,
}

impl Effects {
    /// Returns whether a time has come, and sets the alarm for it if not.
    pub(super) fn has_come(&self, time: Timestamp, now: Timestamp) -> bool {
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

/// What comes next.
pub(super) fn next(pod: &Pod, around: &PodSurroundings, effects: &Effects) -> PodAction {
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
            SimulatedContainer::new(pod, container, role, known, around, effects)
        })
        .collect();
    if stopped_at(pod, &containers).is_some_and(|at| !effects.has_come(at, around.now)) {
        return PodAction::Nothing;
    }
    let started = pod.status.as_ref().and_then(|it| it.start_time.as_ref());
    let started = started.map_or(around.now, |time| time.0);
    let deadline = spec.active_deadline_seconds.map(|seconds| after(started, seconds));
    let is_overdue = deadline.is_some_and(|at| effects.has_come(at, around.now));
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
    let mut status = status::of(pod, around, &containers, phase);
    resize::report(pod, around, &mut status, effects);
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

/// Lets the containers run in their order, and returns the pod's phase.
fn advance(containers: &mut [SimulatedContainer<'_>]) -> &'static str {
    // A sidecar that fails later does not hold up what has started behind it.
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

/// When the hooks of a deleted pod are done, or its grace period is over. None if it has no hooks.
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
