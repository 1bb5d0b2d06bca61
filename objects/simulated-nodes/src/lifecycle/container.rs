//! Advances a simulated container from its stored status to its current status.
//!
//! Invariant: an event is recorded only together with a status change, so it is recorded once.
//!
//! *Source* of the states, the backoff and the messages: the kubelet.

use controller_runtime::recorder::Severity::{self, Normal, Warning};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container, ContainerState, ContainerStateRunning, ContainerStateTerminated,
    ContainerStateWaiting, ContainerStatus, Pod,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use values::shell::{ScriptEnd, ScriptRun};

use super::probes::Prober;
use super::{Effects, PodEnvironment, resize};
use crate::program::{self, after, whole_seconds};

/// The exit code of a container that was killed.
pub(super) const KILLED: i32 = 137;
/// The backoff delays before restarts, in seconds and as the kubelet prints them.
const BACK_OFFS: [(i64, &str); 7] = [
    (0, "0s"),
    (10, "10s"),
    (20, "20s"),
    (40, "40s"),
    (80, "1m20s"),
    (160, "2m40s"),
    (300, "5m0s"),
];
/// A container that ran for at least this many seconds restarts without backoff.
const HEALTHY_SECONDS: i64 = 600;
const CRASH_LOOP: &str = "CrashLoopBackOff";

/// The role of a container in its pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ContainerRole {
    Init,
    Sidecar,
    Main,
    Ephemeral,
}

/// A container with its status.
pub(super) struct SimulatedContainer<'a> {
    pub(super) spec: &'a Container,
    pub(super) role: ContainerRole,
    pub(super) status: ContainerStatus,
    pod: &'a Pod,
    environment: &'a PodEnvironment,
    effects: &'a Effects,
}

impl<'a> SimulatedContainer<'a> {
    /// Creates the container from its stored status, or in a waiting state if it has no status yet.
    pub(super) fn new(
        pod: &'a Pod,
        spec: &'a Container,
        role: ContainerRole,
        known: Option<&ContainerStatus>,
        environment: &'a PodEnvironment,
        effects: &'a Effects,
    ) -> Self {
        let status = known.cloned().unwrap_or_else(|| ContainerStatus {
            name: spec.name.clone(),
            image: spec.image.clone().unwrap_or_default(),
            state: Some(waiting("PodInitializing", None)),
            last_state: Some(ContainerState::default()),
            started: Some(false),
            ..ContainerStatus::default()
        });
        Self { spec, role, status, pod, environment, effects }
    }

    pub(super) fn running_since(&self) -> Option<Timestamp> {
        Some(self.status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0)
    }

    /// Returns the exit code if the container has terminated and will not restart.
    pub(super) fn exit_code(&self) -> Option<i32> {
        Some(self.status.state.as_ref()?.terminated.as_ref()?.exit_code)
    }

    pub(super) fn has_run(&self) -> bool {
        self.status.container_id.is_some()
    }

    /// Returns whether the containers that come after this container may start.
    pub(super) fn lets_others_start(&self) -> bool {
        match self.role {
            ContainerRole::Init => self.exit_code() == Some(0),
            ContainerRole::Sidecar => self.status.started == Some(true),
            ContainerRole::Main | ContainerRole::Ephemeral => true,
        }
    }

    /// Applies all state transitions that are due.
    pub(super) fn advance(&mut self) {
        let run = self.program();
        self.apply_spec_changes();
        // The loop terminates, because a start always happens at the current time and only the
        // first restart has no backoff.
        while self.exit_code().is_none() {
            let has_moved = match self.running_since() {
                Some(started) => self.run(&run, started),
                None => self.start(),
            };
            if !has_moved {
                break;
            }
        }
    }

    /// Stops the container permanently.
    pub(super) fn stop(&mut self, exit_code: i32) {
        if self.running_since().is_some() {
            self.record(Normal, "Killing", format!("Stopping container {}", self.spec.name));
        }
        if self.waiting_reason() == CRASH_LOOP {
            self.status.state = self.status.last_state.replace(ContainerState::default());
        } else if self.exit_code().is_none() {
            self.terminate(exit_code, self.environment.now, false);
        }
    }

    fn program(&self) -> ScriptRun {
        let run = program::simulate_command(self.pod, self.spec);
        match (run.end, self.role) {
            // An init container with an unknown command succeeds. Otherwise no pod with a real init
            // container would ever start.
            (ScriptEnd::Unknown, ContainerRole::Init) => {
                ScriptRun { end: ScriptEnd::Exit(0), ..run }
            }
            (ScriptEnd::Unknown, ContainerRole::Main) => {
                program::simulate_annotation_script(self.pod, self.spec).unwrap_or(run)
            }
            _ => run,
        }
    }

    /// Applies a changed image or changed resources from the spec.
    fn apply_spec_changes(&mut self) {
        if self.exit_code().is_some() {
            return;
        }
        let (name, image) = (&self.spec.name, self.spec.image.as_deref().unwrap_or_default());
        let may_resize =
            self.environment.resize_deferral.is_none() || self.status.resources.is_none();
        let restart_reason = if self.status.image != image {
            Some("definition changed, will be restarted")
        } else {
            (may_resize && resize::needs_restart(self.spec, &self.status))
                .then_some("resize requires restart")
        };
        if let Some(restart_reason) = restart_reason {
            if self.running_since().is_some() {
                self.record(Normal, "Killing", format!("Container {name} {restart_reason}"));
                self.terminate(0, self.environment.now, true);
            }
            self.status.state = Some(waiting("ContainerCreating", None));
            image.clone_into(&mut self.status.image);
        }
        if may_resize && self.role != ContainerRole::Ephemeral {
            let resources = self.spec.resources.clone().unwrap_or_default();
            self.status.allocated_resources.clone_from(&resources.requests);
            self.status.resources = Some(resources);
        }
    }

    /// Starts the container if its backoff has ended and its image exists. Returns whether it
    /// started.
    fn start(&mut self) -> bool {
        if self.waiting_reason() == CRASH_LOOP && !self.back_off() {
            return false;
        }
        let image = self.status.image.clone();
        if program::is_missing(&image) {
            self.fail_to_pull(&image);
            return false;
        }
        let present = "already present on machine and can be accessed by the pod";
        self.record(Normal, "Pulled", format!("Container image {image:?} {present}"));
        self.record(Normal, "Created", "Container created".to_owned());
        self.record(Normal, "Started", "Container started".to_owned());
        let restarts = self.status.restart_count.saturating_add(self.has_run().into());
        let uid = self.pod.uid().unwrap_or_default();
        let running = Some(ContainerStateRunning { started_at: Some(Time(self.environment.now)) });
        self.status.restart_count = restarts;
        self.status.container_id = Some(format!("simulated://{uid}-{}-{restarts}", self.spec.name));
        self.status.image_id = image;
        self.status.state = Some(ContainerState { running, ..ContainerState::default() });
        true
    }

    /// Returns whether the restart backoff has ended. If not, reports the backoff in the status and
    /// in an event.
    fn back_off(&mut self) -> bool {
        let last = self.status.last_state.as_ref().and_then(|it| it.terminated.as_ref());
        let times =
            last.and_then(|it| Some((it.started_at.as_ref()?.0, it.finished_at.as_ref()?.0)));
        let Some((started, finished)) = times else { return true };
        let restarts = usize::try_from(self.status.restart_count).unwrap_or(usize::MAX);
        let (seconds, text) = BACK_OFFS[restarts.min(BACK_OFFS.len() - 1)];
        if after(started, HEALTHY_SECONDS) <= finished || self.is_due(after(finished, seconds)) {
            return true;
        }
        let [namespace, uid] =
            [self.pod.namespace(), self.pod.uid()].map(Option::unwrap_or_default);
        let (name, pod) = (&self.spec.name, format!("{}_{namespace}({uid})", self.pod.name_any()));
        if self.wait(
            CRASH_LOOP,
            format!("back-off {text} restarting failed container={name} pod={pod}"),
        ) {
            self.record(
                Warning,
                "BackOff",
                format!("Back-off restarting failed container {name} in pod {pod}"),
            );
        }
        false
    }

    fn fail_to_pull(&mut self, image: &str) {
        let error = format!("failed to resolve reference {image:?}: not found");
        if self.spec.image_pull_policy.as_deref() == Some("Never") {
            let message =
                format!("Container image {image:?} is not present with pull policy of Never");
            if self.wait("ErrImageNeverPull", message.clone()) {
                self.record(Warning, "ErrImageNeverPull", message);
            }
        } else if self.waiting_reason().contains("ImagePull") {
            let message = format!("Back-off pulling image {image:?}");
            if self.wait("ImagePullBackOff", format!("{message}: ErrImagePull: {error}")) {
                self.record(Normal, "BackOff", message);
                self.record(Warning, "Failed", "Error: ImagePullBackOff".to_owned());
            }
        } else {
            self.record(Normal, "Pulling", format!("Pulling image {image:?}"));
            self.record(Warning, "Failed", format!("Failed to pull image {image:?}: {error}"));
            self.record(Warning, "Failed", "Error: ErrImagePull".to_owned());
            self.wait("ErrImagePull", error);
        }
    }

    /// Simulates the running container up to the current time. Returns whether it has terminated.
    fn run(&mut self, run: &ScriptRun, started: Timestamp) -> bool {
        let (spec, annotated) = (self.spec, self.environment.probes_annotated);
        let prober = Prober { pod: self.pod, container: spec, run, started, annotated };
        let startup = prober.times("startup", spec.startup_probe.as_ref(), started);
        let was_up = self.status.started == Some(true);
        let up = if was_up && startup.passes == Timestamp::MAX { started } else { startup.passes };
        let (name, fatal) = if up == Timestamp::MAX {
            ("Startup", startup)
        } else {
            ("Liveness", prober.times("liveness", spec.liveness_probe.as_ref(), up))
        };
        let exits = after(started, whole_seconds(run.takes));
        if let ScriptEnd::Exit(code) = run.end
            && exits <= fatal.gives_up
            && self.is_due(exits)
        {
            self.terminate(code, exits, self.restarts_after(code));
            return true;
        }
        if self.is_due(fatal.gives_up) {
            let restarts = self.restarts_after(KILLED);
            let (probe, then) =
                (name.to_lowercase(), if restarts { ", will be restarted" } else { "" });
            self.record(Warning, "Unhealthy", format!("{name} probe failed: {}", fatal.output));
            self.record(
                Normal,
                "Killing",
                format!("Container {} failed {probe} probe{then}", spec.name),
            );
            self.terminate(KILLED, fatal.gives_up, restarts);
            return true;
        }
        let readiness = prober.times("readiness", spec.readiness_probe.as_ref(), up);
        let (is_up, was_ready) = (self.is_due(up), self.status.ready);
        // After a restart, this process does not know how long the annotation has been set, so an
        // unready container stays unready.
        let stays_unready = was_up && !was_ready && readiness.fails <= self.environment.now;
        self.status.started = Some(is_up);
        self.status.ready = matches!(self.role, ContainerRole::Main | ContainerRole::Sidecar)
            && (was_ready || self.is_due(readiness.passes))
            && !stays_unready
            && !self.is_due(readiness.gives_up);
        if (was_ready && !self.status.ready)
            || (is_up && !was_up && readiness.passes == Timestamp::MAX)
        {
            self.record(
                Warning,
                "Unhealthy",
                format!("Readiness probe failed: {}", readiness.output),
            );
        }
        false
    }

    fn restarts_after(&self, code: i32) -> bool {
        let rules = self.spec.restart_policy_rules.iter().flatten();
        let by_rule = rules.flat_map(|rule| &rule.exit_codes).any(|codes| {
            codes.values.iter().flatten().any(|it| *it == code) == (codes.operator == "In")
        });
        let pod_policy = self.pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
        match (self.role, self.spec.restart_policy.as_deref().or(pod_policy)) {
            (ContainerRole::Ephemeral, _) => false,
            (ContainerRole::Init, _) if code == 0 => false,
            (_, Some("Never")) => by_rule,
            (_, Some("OnFailure")) => by_rule || code != 0,
            _ => true,
        }
    }

    fn terminate(&mut self, exit_code: i32, at: Timestamp, restarts: bool) {
        let terminated = Some(ContainerStateTerminated {
            exit_code,
            reason: Some(if exit_code == 0 { "Completed" } else { "Error" }.to_owned()),
            started_at: Some(Time(self.running_since().unwrap_or(at))),
            finished_at: Some(Time(at)),
            container_id: self.status.container_id.clone(),
            ..ContainerStateTerminated::default()
        });
        self.status.state = Some(ContainerState { terminated, ..ContainerState::default() });
        if restarts {
            self.status.last_state = self.status.state.replace(waiting(CRASH_LOOP, None));
        }
        self.status.started = Some(false);
        self.status.ready = self.role == ContainerRole::Init && self.exit_code() == Some(0);
    }

    fn waiting_reason(&self) -> &str {
        let waiting = self.status.state.as_ref().and_then(|state| state.waiting.as_ref());
        waiting.and_then(|it| it.reason.as_deref()).unwrap_or_default()
    }

    /// Puts the container into a waiting state. Returns whether the state changed.
    fn wait(&mut self, reason: &str, message: String) -> bool {
        self.status.state.replace(waiting(reason, Some(message))) != self.status.state
    }

    fn is_due(&self, time: Timestamp) -> bool {
        self.effects.is_due(time, self.environment.now)
    }

    fn record(&self, severity: Severity, reason: &'static str, message: String) {
        let list = match self.role {
            ContainerRole::Init | ContainerRole::Sidecar => "initContainers",
            ContainerRole::Main => "containers",
            ContainerRole::Ephemeral => "ephemeralContainers",
        };
        let field_path = format!("spec.{list}{{{}}}", self.spec.name);
        self.effects.record(Some(field_path), severity, reason, message);
    }
}

fn waiting(reason: &str, message: Option<String>) -> ContainerState {
    let waiting = Some(ContainerStateWaiting { reason: Some(reason.to_owned()), message });
    ContainerState { waiting, ..ContainerState::default() }
}
