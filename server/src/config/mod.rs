//! A member's configuration: etcd's flags, parsed into one validated value.
//!
//! `parse` turns the arguments and environment into `FlagValues` (which flags were set, and where),
//! and `resolve` turns those into a `ServerConfig` or a `ConfigError`. Everything here is a pure
//! function of its inputs; the binary reads the process environment and the arguments. Must not
//! know: sockets, files, the lower-level crates.

mod access;
mod auth;
mod auth_token;
mod backup;
mod characters;
mod cluster;
mod compaction;
mod console;
mod discovery;
mod file;
mod flags;
mod follow;
mod gates;
mod limits;
mod listeners;
mod logs;
mod parse;
mod resolve;
mod secrets;
mod server_config;
mod spans;
mod text;
mod timing;
mod tls;
mod upkeep;
mod urls;
mod values;

pub(crate) use auth_token::JwtOptions;
pub use auth_token::{AuthTokenError, AuthTokenOptions};
pub use backup::BackupSettings;
pub use cluster::{ClusterMember, ClusterState, InitialCluster};
pub use compaction::AutoCompaction;
pub use console::ConsoleReach;
pub use discovery::{DiscoveryDomain, DiscoverySettings, Secret};
pub use file::{FILE_BYTES_MAX, decode_text};
pub use flags::{FLAGS, Flag, FlagKind, Treatment};
pub use follow::FollowFlags;
pub use gates::FeatureGates;
pub use limits::StoreLimits;
pub use logs::{LogFormat, LogRotation};
pub use parse::{FlagValues, ValueSource, parse};
pub use resolve::{Resolution, resolve};
pub use secrets::{
    SECRET_MASK, guard_credentials, mask_command_line, mask_url_value, mask_urls, mask_value,
};
pub use server_config::{MetricsDetail, ServerConfig, SocketOptions};
pub use spans::{SAMPLES_OF, SpanSettings};
pub use text::{FlagToken, go_bool, nearest};
pub use tls::{AllowedNames, CIPHER_SUITES, DeniedNames, TlsFiles, TlsSettings, TlsVersion};
pub use upkeep::UpkeepSettings;
pub use urls::{Endpoint, Scheme};

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The reason why a configuration was rejected. The message is for the operator and names the flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConfigError {
    /// The error message for the operator.
    pub text: String,
    /// Whether the flags were parsed successfully but cannot be used. etcd exits with code 1 in
    /// that case, and with code 2 for a parse error.
    pub unusable: bool,
}

impl ConfigError {
    pub(crate) fn new(text: impl Into<String>) -> Self {
        ConfigError { text: text.into(), unusable: false }
    }

    /// Creates an error for a value that was parsed successfully but cannot be used.
    pub(crate) fn unusable(text: impl Into<String>) -> Self {
        ConfigError { text: text.into(), unusable: true }
    }
}

/// The access to the host that resolving a configuration needs.
pub trait Machine {
    /// Reads the file named by `--config-file`.
    ///
    /// *Errors*: the file cannot be read; the message is for the operator.
    fn file(&self, path: &str) -> Result<Vec<u8>, ConfigError>;
    /// Returns the address at which others can reach this machine, which is the source address of
    /// its default route.
    fn address(&self) -> Option<IpAddr>;
}

/// A stub host without files or addresses, for flags that need neither.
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

/// Parses the arguments (without the program name) and the environment into a validated
/// configuration.
///
/// *Errors*: the first problem found; there are no side effects. `--config-file` is rejected.
/// *Source*: a flag overrides the environment, which overrides the default. etcd rejects a setting
/// given in both; Engram logs a warning.
pub fn read(
    args: &[String],
    environment: &BTreeMap<String, String>,
) -> Result<Resolution, ConfigError> {
    read_on(&NoMachine, args, environment)
}

/// Like [`read`], but with access to the host's files and address. As in etcd, flags and
/// environment variables are ignored if `--config-file` is set.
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
