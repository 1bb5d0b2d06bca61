//! Binding: says on which node a pod runs. It is never stored; the pod is changed.

use async_trait::async_trait;

use super::pod::binding::{bind, bound_pod};
use crate::registry::request::{Creation, VerbAnswer};
use crate::registry::{Behaviour, Kind, Registry};
use crate::status::Status;

/// What the server knows of Binding.
pub(crate) const KIND: Kind = Kind { behaviour: &Bindings, ..Kind::of("", "Binding") };

struct Bindings;

#[async_trait]
impl Behaviour for Bindings {
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbAnswer, Status> {
        let target = &bound_pod(registry, creation.target, &creation.input)?;
        bind(registry, Creation { target, ..creation }).await
    }
}
