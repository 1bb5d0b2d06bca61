//! One evaluation of an autoscaler: reads the scale, computes a replica count, writes it, and
//! reports each step in conditions and events. *Source* of the messages: kube-controller-manager
//! 1.37.

use std::sync::Arc;

use controller_runtime::error::{is_conflict, is_rejected, message_of};
use controller_runtime::key::ObjectKey;
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::autoscaling::v2::{
    HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition, HorizontalPodAutoscalerStatus,
    MetricSpec,
};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::Instant;
use values::selector::LabelSelector;

use super::behavior::ScalingHistory;
use super::error::{EvaluationError, SourceError};
use super::estimate::Estimator;
use super::proposal::{MetricProposal, ScaleTarget};
use super::{Autoscalers, CONFLICTS_MAX};

const ABLE: &str = "AbleToScale";
const ACTIVE: &str = "ScalingActive";
const LIMITED: &str = "ScalingLimited";
const AT_ZERO: &str = "ScaledToZero";
const UNKNOWN: &str = "Unknown";
const ABOVE_MAX: &str = "Current number of replicas above Spec.MaxReplicas";
const BELOW_MIN: &str = "Current number of replicas below Spec.MinReplicas";

pub(super) struct AutoscalerEvaluation<'a> {
    controller: &'a Autoscalers,
    autoscaler: &'a HorizontalPodAutoscaler,
    key: ObjectKey,
    status: HorizontalPodAutoscalerStatus,
}

impl<'a> AutoscalerEvaluation<'a> {
    pub(super) fn new(
        controller: &'a Autoscalers,
        autoscaler: &'a HorizontalPodAutoscaler,
    ) -> Self {
        let status = autoscaler.status.clone().unwrap_or_default();
        Self { controller, autoscaler, key: ObjectKey::of(autoscaler), status }
    }

    /// Returns the autoscaler's new status.
    pub(super) async fn run(mut self) -> HorizontalPodAutoscalerStatus {
        let (path, scale) = match self.read_scale().await {
            Ok(found) => found,
            Err(cause) => {
                self.warn("FailedGetScale", &cause.to_string());
                let message = "the HPA controller was unable to get the target's current scale";
                self.set_condition(ABLE, false, "FailedGetScale", &format!("{message}: {cause}"));
                return self.status;
            }
        };
        let message = "the HPA controller was able to get the target's current scale";
        self.set_condition(ABLE, true, "SucceededGetScale", message);
        let current = replicas(&scale);
        self.with_history(|history| history.start(current, Instant::now()));
        self.status.observed_generation = self.autoscaler.metadata.generation;
        self.status.current_replicas = Some(current).filter(|count| *count != 0);
        self.status.current_metrics = None;
        let decision = self.decide(&scale).await;
        let tries_zero_again = current > 0 && matches!(decision, Ok((0, _)));
        if self.zero_status() == Some(UNKNOWN) && !tries_zero_again {
            self.set_at_zero(current == 0);
        }
        match decision {
            Err(cause) => self.warn("FailedComputeMetricsReplicas", &cause.to_string()),
            Ok((size, _)) if size == current => self.status.desired_replicas = size,
            Ok((size, reason)) => self.rescale(&path, scale, size, &reason).await,
        }
        self.status
    }

    async fn read_scale(&self) -> Result<(String, Scale), SourceError> {
        let sources = &self.controller.sources;
        let path =
            sources.scale_path(&self.key.namespace, &self.autoscaler.spec.scale_target_ref).await?;
        let scale = sources.get(&path).await?;
        Ok((path, scale))
    }

    /// Returns the desired replica count and the reason to report in the event.
    async fn decide(&mut self, scale: &Scale) -> Result<(i32, String), EvaluationError> {
        let (spec, current) = (&self.autoscaler.spec, replicas(scale));
        let min = spec.min_replicas.unwrap_or(1);
        if current == 0 && !self.may_leave_zero() {
            let message = "scaling is disabled since the replica count of the target is zero";
            self.set_condition(ACTIVE, false, "ScalingDisabled", message);
            return Ok((0, String::new()));
        } else if current > spec.max_replicas {
            return Ok((spec.max_replicas, ABOVE_MAX.to_owned()));
        } else if (1..min).contains(&current) {
            return Ok((min, BELOW_MIN.to_owned()));
        }
        let proposal = self.highest_proposal(scale).await?;
        let window = self.controller.settings.downscale_stabilization;
        let step = self.with_history(|history| {
            history.next_step(spec, window, current, proposal.replicas, Instant::now())
        });
        self.set_condition(ABLE, true, step.stabilization.reason, step.stabilization.message);
        self.set_condition(LIMITED, step.is_limited(), step.limit.reason, step.limit.message);
        let reason = if proposal.replicas > current {
            format!("{} above target", proposal.description)
        } else if proposal.replicas < current {
            "All metrics below target".to_owned()
        } else if current < min {
            BELOW_MIN.to_owned()
        } else {
            String::new()
        };
        Ok((step.replicas.max(min), reason))
    }

    fn zero_status(&self) -> Option<&str> {
        let mut conditions = self.status.conditions.iter().flatten();
        conditions.find(|it| it.type_ == AT_ZERO).map(|it| it.status.as_str())
    }

    fn may_leave_zero(&self) -> bool {
        let needs_no_pods = |metric: &MetricSpec| matches!(&*metric.type_, "Object" | "External");
        matches!(self.zero_status(), Some("True" | UNKNOWN))
            && (self.autoscaler.spec.min_replicas != Some(0)
                || self.metrics().iter().any(needs_no_pods))
    }

    async fn highest_proposal(&mut self, scale: &Scale) -> Result<MetricProposal, EvaluationError> {
        let observed = scale.status.clone().unwrap_or_default();
        let (selector, pods) = self.select_pods(&observed.selector.unwrap_or_default())?;
        let settings = &self.controller.settings;
        let target = ScaleTarget {
            clock: self.controller.clock,
            sources: &self.controller.sources,
            settings,
            namespace: &self.key.namespace,
            selector: selector.to_string(),
            pods,
            existing: observed.replicas,
            estimator: Estimator::new(&self.autoscaler.spec, settings.tolerance, replicas(scale)),
        };
        let (mut highest, mut failures) = (None::<MetricProposal>, Vec::new());
        for metric in self.metrics() {
            let result = target.propose(metric).await;
            let status = result.as_ref().map(|it| it.status.clone()).unwrap_or_default();
            self.status.current_metrics.get_or_insert_default().push(status);
            match result {
                Ok(new) => {
                    highest = highest.filter(|it| it.replicas >= new.replicas.max(1)).or(Some(new))
                }
                Err(failure) => {
                    self.warn(&failure.reason, &failure.cause.to_string());
                    failures.push(failure);
                }
            }
        }
        if let Some(highest) =
            highest.filter(|it| failures.is_empty() || it.replicas >= replicas(scale))
        {
            let message = "the HPA was able to successfully calculate a replica count from";
            self.set_condition(
                ACTIVE,
                true,
                "ValidMetricFound",
                &format!("{message} {}", highest.description),
            );
            return Ok(highest);
        }
        let (invalid, total) = (failures.len(), self.metrics().len());
        let first = failures.into_iter().next().ok_or(EvaluationError::NoMetrics)?;
        let message = format!("the HPA was unable to compute the replica count: {}", first.cause);
        self.set_condition(ACTIVE, false, &first.reason, &message);
        Err(EvaluationError::InvalidMetrics { invalid, total, first: Box::new(first) })
    }

    fn select_pods(
        &mut self,
        text: &str,
    ) -> Result<(LabelSelector, Vec<Arc<Pod>>), EvaluationError> {
        if text.is_empty() {
            let error = EvaluationError::NoSelector;
            self.warn("SelectorRequired", &error.to_string());
            self.set_condition(
                ACTIVE,
                false,
                "InvalidSelector",
                "the HPA target's scale is missing a selector",
            );
            return Err(error);
        }
        let selector = LabelSelector::parse(text).map_err(|error| {
            self.deactivate("InvalidSelector", EvaluationError::InvalidSelector(error))
        })?;
        let pods = self.controller.exclusive_pods(&self.key, &selector).map_err(|other| {
            let mut keys = [self.key.clone(), other];
            keys.sort();
            let ([first, second], selector) = (keys, text.to_owned());
            let error = EvaluationError::AmbiguousSelector { selector, first, second };
            self.deactivate("AmbiguousSelector", error)
        })?;
        Ok((selector, pods))
    }

    async fn rescale(&mut self, path: &str, scale: Scale, size: i32, reason: &str) {
        let (before, event_message) =
            (replicas(&scale), format!("New size: {size}; reason: {reason}"));
        let has_policies = self.autoscaler.spec.behavior.is_some();
        if let Err(error) = self.write_scale(path, scale, size).await {
            if has_policies && !is_rejected(&error) {
                self.with_history(|history| history.record_attempt(before, size));
            }
            let cause = message_of(&error);
            self.warn("FailedRescale", &format!("{event_message}; error: {cause}"));
            let message =
                format!("the HPA controller was unable to update the target scale: {cause}");
            return self.set_condition(ABLE, false, "FailedUpdateScale", &message);
        }
        self.controller.recorder.normal(self.autoscaler, "SuccessfulRescale", event_message);
        let message = format!("the HPA controller was able to update the target scale to {size}");
        self.set_condition(ABLE, true, "SucceededRescale", &message);
        self.set_at_zero(size == 0);
        if has_policies {
            self.with_history(|history| history.record_change(before, size, Instant::now()));
        }
        self.status.desired_replicas = size;
        self.status.last_scale_time = Some(Time(self.controller.clock.now()));
    }

    fn set_at_zero(&mut self, is_at_zero: bool) {
        let (reason, message) = match is_at_zero {
            true => (AT_ZERO, "the HPA controller scaled the workload to zero"),
            false => ("NotScaledToZero", "the HPA controller did not scale the workload to zero"),
        };
        self.set_condition(AT_ZERO, is_at_zero, reason, message);
    }

    /// Stores in the status that the target is about to be scaled to zero. Otherwise a lost write
    /// or a crash would leave a zero that looks like a user's, and the target would never grow.
    async fn announce_zero(&mut self) -> Result<(), kube::Error> {
        let message = "the HPA controller is scaling the workload to zero";
        self.set_status(AT_ZERO, UNKNOWN, "ScalingToZero", message);
        self.controller.write_status(self.autoscaler, self.status.clone()).await
    }

    /// Writes the new replica count. Every update of the target's status causes a conflict, so
    /// conflicts are retried. The retries stop if the target's replica count has changed, because
    /// the decision was based on the old count.
    async fn write_scale(
        &mut self,
        path: &str,
        mut scale: Scale,
        size: i32,
    ) -> Result<(), kube::Error> {
        if size == 0 && self.zero_status() != Some(UNKNOWN) {
            self.announce_zero().await?;
        }
        let (sources, before, mut conflicts) = (&self.controller.sources, replicas(&scale), 0);
        loop {
            scale.spec.get_or_insert_default().replicas = Some(size);
            let conflict = match sources.put_scale(path, &scale).await {
                Err(error) if is_conflict(&error) && conflicts < CONFLICTS_MAX => error,
                result => return result,
            };
            conflicts += 1;
            scale = sources.get(path).await?;
            if replicas(&scale) != before {
                return Err(conflict);
            }
        }
    }

    fn metrics(&self) -> &'a [MetricSpec] {
        self.autoscaler.spec.metrics.as_deref().unwrap_or_default()
    }

    fn with_history<T>(&self, action: impl FnOnce(&mut ScalingHistory) -> T) -> T {
        action(self.controller.histories.lock().entry(self.key.clone()).or_default())
    }

    /// Reports the error in an event and in the `ScalingActive` condition, and returns it.
    fn deactivate(&mut self, reason: &str, error: EvaluationError) -> EvaluationError {
        let message = error.to_string();
        self.warn(reason, &message);
        self.set_condition(ACTIVE, false, reason, &message);
        error
    }

    fn warn(&self, reason: &str, message: &str) {
        self.controller.recorder.warning(self.autoscaler, reason, message);
    }

    fn set_condition(&mut self, type_: &str, holds: bool, reason: &str, message: &str) {
        self.set_status(type_, if holds { "True" } else { "False" }, reason, message);
    }

    fn set_status(&mut self, type_: &str, status: &str, reason: &str, message: &str) {
        let mut stored =
            self.autoscaler.status.iter().flat_map(|it| it.conditions.iter().flatten());
        let unchanged = stored.find(|it| it.type_ == type_ && it.status == status);
        let since = unchanged.and_then(|it| it.last_transition_time.clone());
        let condition = HorizontalPodAutoscalerCondition {
            type_: type_.to_owned(),
            status: status.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_transition_time: since.or_else(|| Some(Time(self.controller.clock.now()))),
            observed_generation: None,
        };
        let conditions = self.status.conditions.get_or_insert_default();
        match conditions.iter_mut().find(|it| it.type_ == type_) {
            Some(old) => *old = condition,
            None => conditions.push(condition),
        }
    }
}

fn replicas(scale: &Scale) -> i32 {
    scale.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(0).max(0)
}
