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

pub(crate) mod admission;
mod apply;
mod behaviour;
pub(crate) mod catalogue;
mod cidr;
mod create;
pub(crate) mod custom;
mod delete;
pub(crate) mod deletion;
pub(crate) mod empty_parts;
pub(crate) mod errors;
pub(crate) mod fields;
pub(crate) mod kind;
pub(crate) mod names;
pub(crate) mod object;
pub(crate) mod options;
mod patch;
pub(crate) mod prepare;
mod read;
pub(crate) mod request;
pub(crate) mod rules;
mod scale;
mod seams;
pub(crate) mod selectable;
pub(crate) mod served_resource;
pub(crate) mod serving;
pub(crate) mod stages;
pub(crate) mod state;
mod stored;
pub(crate) mod strict;
pub(crate) mod system_objects;
mod unreadable;
pub(crate) mod update;
mod validate;
mod versions;

pub use behaviour::Behaviour;
pub use catalogue::{Catalogue, PathTaken};
pub use cidr::{Cidr, InvalidCidr};
pub use custom::{CustomResource, CustomRules};
pub use errors::from_watch_error;
pub use kind::{Conversion, Convert, Hooks, Kind, Kinds, NameRule, ObjectPart, Requester};
pub use options::{
    CreateOptions, DeleteOptions, FieldValidation, GetOptions, ListOptions, PatchOptions,
    Preconditions, Propagation, Query, UpdateOptions, WriteOptions,
};
pub use request::{Body, Creation, Input, PatchKind, RequestContext, Target, VerbResponse};
pub use rules::{DefaultPropagation, Generation, Grace, ResourceRule, Scale, StatusMetadata};
pub use seams::{Clock, Entropy, Seams, SystemClock, SystemEntropy};
pub use served_resource::{BodyType, ServedResource};
pub use serving::{Registry, RegistryError, RegistryOptions};
