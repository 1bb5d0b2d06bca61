//! Keeps the settings of the servers equal: compares them, records them, and changes them.
//!
//! The `command` restarts one server at a time, each in a `trial` of the new settings. The `record`
//! is written last, so it only ever has values with which all servers were ready.

mod command;
mod origins;
pub(crate) mod record;
mod report;
pub(crate) mod trial;

pub(crate) use command::SettingsCommand;
pub(crate) use origins::list_settings;
pub(crate) use report::{REPORT_CALL, SettingsReport, collect_reports, describe_differences};
