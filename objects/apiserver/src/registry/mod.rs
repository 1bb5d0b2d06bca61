//! The registry: every verb of the API over any resource, by its declarative row.
//!
//! A request comes in as a `Target` (the row, the namespace, the name, the subresource), options
//! and a normalised value; it is prepared, checked and written by compare-and-swap, and leaves as
//! an `VerbAnswer` or as a `Status`.
//!
//! Invariants:
//! - It names no kind: the creator of a registry gives it the kinds ([`Kinds`]), and what a kind
//!   does that others do not is its [`Behaviour`].
//! - A write that was answered is in the store; a refused one changed nothing.
//! - Several registries may stand on one store: whatever must be unique is decided by the store.
//!
//! Must not know: HTTP, media types (except those of patches), how the store is reached.

mod apply;
mod behaviour;
pub(crate) mod catalogue;
mod cidr;
mod create;
pub(crate) mod custom;
mod delete;
pub(crate) mod deletion;
pub(crate) mod empty_parts;
pub(crate) mod fields;
pub(crate) mod kind;
mod lifecycle;
pub(crate) mod names;
pub(crate) mod object;
pub(crate) mod options;
mod patch;
pub(crate) mod plugin;
pub(crate) mod prepare;
mod read;
pub(crate) mod refusals;
pub(crate) mod request;
pub(crate) mod rules;
mod scale;
mod seams;
pub(crate) mod selectable;
pub(crate) mod served_resource;
pub(crate) mod serving;
mod shown;
mod stages;
pub(crate) mod state;
mod stored;
pub(crate) mod strict;
pub(crate) mod system_objects;
mod unreadable;
pub(crate) mod update;
mod versions;

#[cfg(test)]
mod tests;

pub use behaviour::Behaviour;
pub use catalogue::{Catalogue, PathTaken};
pub use cidr::{Cidr, InvalidCidr};
pub use custom::{CustomResource, CustomRules};
pub use kind::{Conversion, Convert, Hooks, Kind, Kinds, NameRule, ObjectPart, Requester};
pub use options::{
    CreateOptions, DeleteOptions, FieldValidation, GetOptions, ListOptions, PatchOptions,
    Preconditions, Propagation, Query, UpdateOptions, WriteOptions,
};
pub use plugin::{Admission, GiveBack, Mutation, MutationRounds, Plugin};
pub use refusals::of_watch as watch_refusal;
pub use request::{Body, Creation, Input, PatchKind, RequestContext, Target, VerbAnswer};
pub use rules::{DefaultPropagation, Generation, Grace, ResourceRule, Scale, StatusMetadata};
pub use seams::{Clock, Entropy, Seams, SystemClock, SystemEntropy};
pub use served_resource::{BodyType, ServedResource};
pub use serving::{Registry, RegistryError, RegistryOptions};
