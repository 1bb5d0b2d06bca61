//! The registry, which implements every API verb for any resource from the resource's declarative
//! description.
//!
//! A request arrives as a `Target` (resource, namespace, name and subresource), options and a
//! normalized value. The registry runs the stages of a write (`stages`), stores the value with a
//! compare-and-swap, and returns a `VerbResponse` or a `Status`.
//!
//! Invariants:
//! - The registry refers to no specific kind or admission plugin. Its creator supplies the kinds
//!   ([`Kinds`]) and the plugins, and kind-specific logic lives in a [`Behaviour`].
//! - An acknowledged write is in the store, and a rejected write has changed nothing.
//! - Several registries may share one store, because the store decides everything that must be
//!   unique.
//!
//! Must not know: HTTP, media types (except those of patches), how the store is reached.

pub mod admission;
mod apply;
mod behaviour;
mod catalogue;
mod cidr;
mod conversions;
mod create;
pub mod custom;
mod delete;
pub mod deletion;
pub mod empty_parts;
pub mod errors;
pub mod fields;
pub mod kind;
pub mod names;
pub mod object;
pub mod options;
mod parent_object;
mod parents;
mod patch;
mod port_range;
pub mod prepare;
pub mod quantities;
mod read;
pub mod request;
pub mod rules;
mod scale;
mod seams;
pub mod selectable;
pub mod served_resource;
mod serving;
mod stages;
pub mod state;
mod stored;
mod stored_writes;
pub mod strict;
pub mod system_objects;
mod unreadable;
mod unserved;
pub mod update;
mod validate;
mod verbs;
mod versions;
pub mod write;

use std::sync::{Arc, OnceLock};

use api_base::access::issuer::Issuer;
use api_storage::cache::Restores;
use api_storage::storage::Storage;
use arc_swap::ArcSwap;
use parking_lot::Mutex;

pub use behaviour::Behaviour;
pub use catalogue::{Catalogue, PathTaken};
pub use cidr::{Cidr, InvalidCidr, IpFamily, ServiceRanges};
pub use custom::{CustomResource, CustomRules};
pub use errors::from_watch_error;
pub use kind::{Conversion, Convert, Hooks, Kind, Kinds, NameRule, ObjectPart, Requester};
pub use options::{
    CreateOptions, DeleteOptions, FieldValidation, GetOptions, ListOptions, PatchOptions,
    Preconditions, Propagation, Query, UpdateOptions, WriteOptions,
};
pub use parent_object::ParentObject;
pub use port_range::{InvalidPortRange, PortRange};
pub use request::{Body, Creation, Input, PatchKind, RequestContext, Target, VerbResponse};
pub use rules::{DefaultPropagation, Generation, Grace, ResourceRule, Scale, StatusMetadata};
pub use seams::{Clock, Entropy, Seams, SystemClock, SystemEntropy};
pub use served_resource::{BodyType, ServedResource};
pub use serving::{ClusterPolicy, RegistryError, RegistryOptions};
pub use stored::parse_counter;
pub use validate::{WARNINGS_MAX, add_warnings};

/// The implementation of all API resources on top of one storage. `serving` creates it, and `verbs`
/// has its entry points.
pub struct Registry {
    kinds: Kinds,
    storage: Arc<dyn Storage>,
    other_stores: Vec<(Vec<String>, Arc<dyn Storage>)>,
    seams: Seams,
    service_ranges: Option<ServiceRanges>,
    node_ports: PortRange,
    event_ttl: Option<std::time::Duration>,
    policy: Option<ClusterPolicy>,
    plugins: OnceLock<Vec<Box<dyn admission::Plugin>>>,
    issuer: Option<Arc<Issuer>>,
    catalogue: ArcSwap<Catalogue>,
    /// A lock that serializes changes to the catalogue.
    changing: Mutex<()>,
    restores: Restores,
}
