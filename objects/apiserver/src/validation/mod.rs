//! The building blocks for the validation and defaulting of all kinds.
//!
//! Must not know: any kind.

pub(crate) mod at;
pub(crate) mod checks;
pub(crate) mod conditions;
pub(crate) mod edit;
pub(crate) mod field_check;
pub(crate) mod ip;
pub(crate) mod metadata;
pub(crate) mod url;
