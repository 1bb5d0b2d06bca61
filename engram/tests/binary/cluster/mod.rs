//! Tests `engram cluster`, with several servers on the loopback interface.

mod joins;
mod keys;
mod maintenance;
mod manifests;
mod rejections;
mod repair;
mod rig;
mod security;
mod settings;
