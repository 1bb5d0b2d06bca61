//! `--console`: which clients are served the web console. Must not know: HTTP.

use super::ConfigError;

/// Which clients are served `/console/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsoleReach {
    /// No client.
    Off,
    /// Clients on this machine that also call it by a loopback name.
    Loopback,
    /// Every client of the port.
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
