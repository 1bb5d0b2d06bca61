//! Operating system facilities that several subcommands use.

pub(crate) mod dns;
pub(crate) mod exec;
pub(crate) mod file_limit;
pub(crate) mod machine;
pub(crate) mod notify;
pub(crate) mod service;
pub(crate) mod signals;
