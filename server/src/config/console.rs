//! `--console`: which clients are served the web console. Must not know: HTTP.

use super::ConfigError;

/// Which clients are served `/console/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleReach {
    /// The console is disabled.
    Off,
    /// The console is served only to clients on this machine that also use a loopback host name.
    Loopback,
    /// The console is served to every client that can reach the port.
    Everywhere,
}

impl ConsoleReach {
    pub(super) fn read(text: &str) -> Result<Self, ConfigError> {
        match text {
            "off" => Ok(Self::Off),
            "loopback" => Ok(Self::Loopback),
            "everywhere" => Ok(Self::Everywhere),
            _ => Err(ConfigError::new(format!(
                "invalid value {text:?} for --console: expected loopback, everywhere or off"
            ))),
        }
    }
}
