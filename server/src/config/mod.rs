//! A member's configuration: etcd's flags, parsed into one checked value.
//!
//! The flow is one way: `parse` turns arguments and environment into `FlagValues` values (which
//! flag was given, where), `resolve` turns those into a `ServerConfig` or a `ConfigError`.
//! Everything here is a pure function of its inputs: the process environment and the arguments are
//! read by the binary. Must not know: sockets, files, the rooms below.

mod access;
mod auth;
mod auth_token;
mod characters;
mod cluster;
mod compaction;
mod console;
mod discovery;
mod file;
mod flags;
mod gates;
mod limits;
mod listeners;
mod logs;
mod parse;
mod resolve;
mod server_config;
mod spans;
mod text;
mod timing;
mod tls;
mod urls;
mod values;

pub(crate) use auth_token::JwtOptions;
pub use auth_token::{AuthTokenError, AuthTokenOptions};
pub use cluster::{ClusterMember, ClusterState, InitialCluster};
pub use compaction::AutoCompaction;
pub use console::ConsoleReach;
pub use discovery::{DiscoveryDomain, DiscoverySettings, Secret};
pub use file::FILE_BYTES_MAX;
pub use flags::{FLAGS, Flag, FlagKind, Treatment};
pub use gates::FeatureGates;
pub use limits::StoreLimits;
pub use logs::{LogFormat, LogRotation};
pub use parse::{FlagValues, ValueSource, parse};
pub use resolve::{Resolution, resolve};
pub use server_config::{MetricsDetail, ServerConfig, SocketOptions};
pub use spans::{SAMPLES_OF, SpanSettings};
pub use text::nearest;
pub use tls::{AllowedNames, CIPHER_SUITES, TlsFiles, TlsSettings, TlsVersion};
pub use urls::{Endpoint, Scheme};

use std::collections::BTreeMap;
use std::net::IpAddr;

/// Why a configuration was refused. The text is for the operator and names the flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConfigError {
    /// For the operator.
    pub text: String,
    /// The words could be read, but what they say cannot be done. etcd ends with code 1 then, and
    /// with code 2 when it cannot read them.
    pub unusable: bool,
}

impl ConfigError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        ConfigError { text: text.into(), unusable: false }
    }

    /// Of a value that could be read.
    pub(crate) fn unusable(text: impl Into<String>) -> Self {
        ConfigError { text: text.into(), unusable: true }
    }
}

/// What a configuration asks of the machine that it is read on.
pub trait Machine {
    /// The bytes of the file that `--config-file` names.
    ///
    /// *Errors*: with the text for the operator.
    fn file(&self, path: &str) -> Result<Vec<u8>, ConfigError>;
    /// Where others reach this machine: the address that it sends from by its default route.
    fn address(&self) -> Option<IpAddr>;
}

/// A machine without files and addresses, for flags that need none.
struct NoMachine;

impl Machine for NoMachine {
    fn file(&self, path: &str) -> Result<Vec<u8>, ConfigError> {
        let text = format!("open {path}: a configuration file is not expected here");
        Err(ConfigError::unusable(text))
    }

    fn address(&self) -> Option<IpAddr> {
        None
    }
}

/// Reads arguments (without the program's name) and environment into a checked configuration.
///
/// *Errors*: the first problem found; nothing has been touched. A `--config-file` is refused.
/// *Source*: flag > environment > default; etcd refuses a key that is given in both, we warn.
pub fn read(
    args: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<Resolution, ConfigError> {
    read_on(&NoMachine, args, environment)
}

/// As [`read`], on a machine. A `--config-file` stands alone, as in etcd: flags and variables given
/// beside it do not count.
pub fn read_on(
    machine: &dyn Machine,
    args: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<Resolution, ConfigError> {
    let given = parse(args, environment)?;
    let Some(path) = parse::config_file(&given, environment) else {
        return resolve(given, machine);
    };
    let mut resolved = resolve(file::read(&machine.file(path)?)?, machine)?;
    resolved.config_file = Some(path.to_owned());
    Ok(resolved)
}

#[cfg(test)]
mod tests;
