//! Membership changes: adding, promoting and removing members, and the checks before each step.

pub(crate) mod change;
mod draft;
pub(crate) mod marks;
pub(crate) mod pending_voters;
pub(crate) mod removal;
mod rules;
mod state_version;
mod survey;
