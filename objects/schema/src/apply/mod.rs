//! The pure part of server-side apply: field ownership and merging.
//!
//! [`FieldSet`] is a set of fields in the form in which `metadata.managedFields` carries them.
//! [`Layout`] describes how each place in an object is merged; everything else walks an object by
//! it: [`changes`] compares two states, [`fields_of`] names the fields of one, [`merge()`] and
//! [`prune`] change one, [`fault`] says why one cannot be applied.
//!
//! Invariants: a value is walked once, as deep as it is (decoding bounds that); no walk panics on a
//! value that does not fit its type. Must not know: managers, versions, requests.
//!
//! *Source*: the semantics of `structured-merge-diff`, as kube-apiserver 1.37 uses it.

mod changes;
mod element;
mod fault;
mod layout;
mod merge;
mod owned;
mod prune;
mod set;

pub use changes::{Changes, changes};
pub use element::FieldSetError;
pub use element::UnnamedElement;
pub use fault::fault;
pub use layout::{Layout, LayoutForm};
pub use merge::merge;
pub use owned::{fields_of, settled, with_named_fields};
pub use prune::prune;
pub use set::{FieldSet, Mask};

#[cfg(test)]
mod tests;
