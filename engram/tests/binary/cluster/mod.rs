//! Tests `engram cluster`, with several servers on the loopback interface.

mod joins;
mod keys;
mod maintenance;
mod manifests;
mod rejections;
mod reloaded_files;
mod repair;
pub(crate) mod rig;
mod security;
mod settings;
mod shared_settings;
mod stalls;
mod standard_parts;
mod unattended;
