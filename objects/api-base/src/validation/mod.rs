//! The building blocks for the validation and defaulting of all kinds.
//!
//! Must not know: any kind.

pub mod at;
pub mod checks;
pub mod conditions;
pub mod edit;
pub(crate) mod field_check;
pub mod go_value;
pub mod ip;
pub mod metadata;
pub mod url;
