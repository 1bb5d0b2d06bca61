//! The controller of disruption budgets.

pub mod disruption;
