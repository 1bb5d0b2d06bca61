//! The interface between the registry and the admission plugins, with Kubernetes' two phases.
//!
//! A [`Plugin`] receives the [`AdmissionAttributes`] of a request, the request's object, and a
//! [`ClusterView`] for reading other objects. `chain` calls the plugins in order.
//!
//! Must not know: any specific plugin.

mod attributes;
mod chain;
mod conversion;
mod reinvocation;
mod view;

use std::fmt::Debug;

use async_trait::async_trait;
use schema::Value;

pub use self::attributes::{AdmissionAttributes, AdmissionOperation};
pub(super) use self::chain::AdmissionChain;
pub use self::view::{ClusterView, ResourceId};
use api_base::metrics::MetricFamily;
use api_base::status::Status;

/// A phase of admission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The phase of [`Plugin::mutate`].
    Mutating,
    /// The phase of [`Plugin::validate`].
    Validating,
}

/// An admission plugin. *Shape*: in both phases, `object` is in the stored version, and is null for
/// a deletion.
#[async_trait]
pub trait Plugin: Debug + Send + Sync {
    /// Returns whether the plugin takes part in this phase of a request. Every write calls this
    /// method on every plugin, so it must be cheap.
    fn handles(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        phase: Phase,
    ) -> bool;

    /// Changes or rejects an object that has its defaults, but is not yet prepared or validated.
    /// Runs a second time if a webhook or policy changes the object, so it must be idempotent.
    async fn mutate(
        &self,
        _cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        _object: &mut Value,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Accepts or rejects the final, valid object just before it is stored.
    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        _object: &Value,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Returns the metrics of the plugin.
    fn metrics(&self) -> Vec<MetricFamily> {
        Vec::new()
    }
}
