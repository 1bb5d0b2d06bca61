//! Binding: assigns a pod to a node. A Binding is never stored. Creating it updates the pod
//! instead.

use async_trait::async_trait;

use super::pod::binding::{bind, bound_pod};
use crate::registry::request::{Creation, VerbAnswer};
use crate::registry::{Behaviour, Kind, Registry};
use crate::status::Status;

/// The definition of the Binding kind.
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
