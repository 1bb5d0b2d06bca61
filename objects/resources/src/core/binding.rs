//! Binding: assigns a pod to a node. A Binding is never stored. Creating it updates the pod
//! instead.

use api_base::status::Status;
use async_trait::async_trait;
use registry::request::{Creation, VerbResponse};
use registry::{Behaviour, Kind, Registry};

use super::pod::binding::{bind, binding_target};

/// The definition of the Binding kind.
pub(crate) const KIND: Kind = Kind { behaviour: &BindingBehaviour, ..Kind::of("", "Binding") };

struct BindingBehaviour;

#[async_trait]
#[outline::bodies]
impl Behaviour for BindingBehaviour {
    async fn create(
        &self,
        registry: &Registry,
        creation: Creation<'_>,
    ) -> Result<VerbResponse, Status> {
        let target = &binding_target(registry, creation.target, &creation.input)?;
        bind(registry, Creation { target, ..creation }).await
    }
}
