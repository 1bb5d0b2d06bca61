//! The pure part of server-side apply: field ownership and merging.
//!
//! [`FieldSet`] is a set of fields in the format of `metadata.managedFields`. [`Layout`] describes
//! how each position in an object is merged, and guides all traversals: [`changes`] compares two
//! states, [`fields_of`] lists the fields of an object, [`merge()`] and [`prune`] modify an object,
//! and [`validation_error`] reports why an object cannot be applied.
//!
//! Invariants: a value is traversed once, to its full depth (which decoding bounds). No traversal
//! panics on a value that does not match its type. Must not know: managers, versions, requests.
//!
//! *Source*: the semantics of `structured-merge-diff`, as kube-apiserver 1.37 uses it.

mod changes;
mod element;
mod layout;
mod merge;
mod owned;
mod prune;
mod set;
mod validate;

pub use changes::{Changes, changes};
pub use element::FieldSetError;
pub use element::UnnamedElement;
pub use layout::{Layout, LayoutForm};
pub use merge::merge;
pub use owned::{fields_of, reconcile_with_schema, with_named_fields};
pub use prune::prune;
pub use set::{FieldSet, Mask};
pub use validate::validation_error;

#[cfg(test)]
mod tests;
