//! Calls the admission plugins for one request, in order.
//!
//! Invariant: the first rejection ends a phase.

use api_base::metrics::MetricFamily;
use api_base::status::Status;
use schema::Value;

use super::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use crate::Registry;
use crate::request::{RequestContext, Target};

/// The admission of one request.
pub(crate) struct AdmissionChain<'a> {
    cluster: ClusterView<'a>,
    plugins: &'a [Box<dyn Plugin>],
    pub(crate) request: AdmissionAttributes<'a>,
}

impl<'a> AdmissionChain<'a> {
    pub(crate) fn new(
        registry: &'a Registry,
        plugins: &'a [Box<dyn Plugin>],
        request: AdmissionAttributes<'a>,
    ) -> Self {
        let assumed = request.context.assumed.as_deref().filter(|_| request.dry_run);
        Self { cluster: ClusterView { registry, assumed }, plugins, request }
    }

    /// Returns whether no plugin takes part in the request.
    pub(crate) fn is_empty(&self) -> bool {
        let handles = |phase| {
            self.plugins.iter().any(|plugin| plugin.handles(self.cluster, &self.request, phase))
        };
        !handles(Phase::Mutating) && !handles(Phase::Validating)
    }

    /// Runs the mutating phase. If a webhook or policy changes the object, the built-in plugins run
    /// once more, and so do the webhooks and policies that request reinvocation.
    pub(crate) async fn mutate(&self, object: &mut Value) -> Result<(), Status> {
        self.run_mutating_round(object, None).await?;
        if !self.request.reinvocation().is_changed() {
            return Ok(());
        }
        self.request.reinvocation().start_second_round();
        let after_first_round = object.clone();
        self.run_mutating_round(object, Some(&after_first_round)).await
    }

    async fn run_mutating_round(
        &self,
        object: &mut Value,
        after_first_round: Option<&Value>,
    ) -> Result<(), Status> {
        for plugin in self.plugins {
            if plugin.handles(self.cluster, &self.request, Phase::Mutating) {
                plugin.mutate(self.cluster, &self.request, object).await?;
                // Built-in plugins do not record their changes, which also trigger reinvocation.
                if after_first_round.is_some_and(|before| before != object) {
                    self.request.reinvocation().record_change();
                }
            }
        }
        Ok(())
    }

    /// Runs the validating phase.
    pub(crate) async fn validate(&self, object: &Value) -> Result<(), Status> {
        for plugin in self.plugins {
            if plugin.handles(self.cluster, &self.request, Phase::Validating) {
                plugin.validate(self.cluster, &self.request, object).await?;
            }
        }
        Ok(())
    }

    /// Undoes the side effects of the plugins, because the object was not stored.
    pub(crate) async fn roll_back(&self) {
        for rollback in self.request.take_rollbacks() {
            rollback.await;
        }
    }
}

impl Registry {
    /// Runs both phases for a request whose object is not stored, such as a binding, an eviction,
    /// the options of `exec`, or the null object of a deletion.
    pub(crate) async fn admit_unstored(
        &self,
        request: AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        let admission = AdmissionChain::new(self, self.plugins(), request);
        admission.mutate(object).await?;
        admission.validate(object).await
    }

    /// Runs admission for the options of a connect request such as `exec`. These options have no
    /// metadata.
    pub async fn admit_connection(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &mut Value,
    ) -> Result<(), Status> {
        let operation = AdmissionOperation::Connect;
        let request = AdmissionAttributes::new(context, target, operation, None, false);
        self.admit_unstored(request, options).await
    }

    /// Returns the metrics of all plugins.
    pub fn plugin_metrics(&self) -> Vec<MetricFamily> {
        self.plugins().iter().flat_map(|plugin| plugin.metrics()).collect()
    }
}
