//! The management protocol, through which servers join and commands reach the other servers.
//!
//! It shares the API port. A connection starts with a byte that TLS never sends first, followed by
//! TLS, one request and one response. Each message is JSON after its length in four bytes.
//!
//! Invariants: the service needs no quorum; without a certificate of the peer CA, only the calls
//! for joining can be reached.

pub(crate) mod client;

use std::time::Duration;

use anyhow::{Result, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The first byte of a connection with mutual TLS.
pub(crate) const MUTUAL_BYTE: u8 = 0xe1;
/// The first byte of a connection from a joining server, which has a token but no certificate.
pub(crate) const JOIN_BYTE: u8 = 0xe2;
/// The first byte of a probe, to which a server replies with its ID in plain text.
pub(crate) const PROBE_BYTE: u8 = 0xe3;

pub(crate) const MESSAGE_BYTES_MAX: u32 = 4 << 20;
/// The timeout for a TCP connection, and for the TLS handshake.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The start of a message that 0.3.0 both sends and looks for, so it must not change.
const AWAITS_REPAIR: &str = "it waits for a repair";

#[derive(Serialize, Deserialize)]
pub(crate) struct CallRequest {
    /// The name of the call, which starts with its version, as in `v1/join`.
    pub(crate) call: String,
    pub(crate) body: Value,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CallResponse {
    Ok(Value),
    Error(CallError),
}

/// The error of a call that reached a server.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CallError {
    message: String,
    /// Whether repeating the call cannot help.
    pub(crate) is_final: bool,
    /// Whether the server has no data until it is repaired. Servers of 0.3.0 omit this field.
    awaits_repair: Option<bool>,
}

impl CallError {
    /// Returns the error of a server that has no data until it is repaired.
    pub(crate) fn for_repair(details: &str) -> Self {
        let message = format!("{AWAITS_REPAIR} ({details})");
        Self { message, is_final: false, awaits_repair: Some(true) }
    }

    /// Converts a handler's error for the response.
    pub(crate) fn from_handler(error: &anyhow::Error) -> Self {
        let cause = error.downcast_ref::<Self>();
        Self {
            message: format!("{error:#}"),
            is_final: cause.is_some_and(|it| it.is_final),
            awaits_repair: Some(cause.is_some_and(Self::awaits_repair)),
        }
    }

    /// Returns whether the server has no data until it is repaired.
    ///
    /// A server of 0.3.0 reports this only as text. With any other text, the server is assumed to
    /// have data, so that a recovery does not discard that data.
    pub(crate) fn awaits_repair(&self) -> bool {
        self.awaits_repair.unwrap_or_else(|| self.message.starts_with(AWAITS_REPAIR))
    }
}

impl std::fmt::Display for CallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for CallError {}

/// Returns an error after which the caller does not repeat the call.
pub(crate) fn reject<T>(message: impl Into<String>) -> Result<T> {
    Err(CallError { message: message.into(), is_final: true, awaits_repair: Some(false) }.into())
}

pub(crate) async fn write_message(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> Result<()> {
    let json = serde_json::to_vec(message)?;
    let frame = [&u32::try_from(json.len())?.to_be_bytes()[..], &json].concat();
    stream.write_all(&frame).await?;
    Ok(stream.flush().await?)
}

pub(crate) async fn read_message<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
) -> Result<T> {
    let length = stream.read_u32().await?;
    ensure!(length <= bytes_max, "a message of {length} bytes is too large");
    let mut json = vec![0; length as usize];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_field_or_the_known_text_of_an_older_server_means_a_repair() {
        let new = |error: anyhow::Error| json!(CallError::from_handler(&error));
        let old = |message: &str| json!({"message": message, "is_final": false});
        let repair = || anyhow::Error::from(CallError::for_repair("no leader"));
        for (sent, expected) in [
            (new(repair().context("another text")), true),
            (new(anyhow::anyhow!("it waits for a repair")), false),
            (old("it waits for a repair (no leader)"), true),
            (old("cannot tell whether it waits for a repair"), false),
            (old("it is still opening its data"), false),
            (old(""), false),
        ] {
            let received = CallError::deserialize(&sent).expect("an error");
            assert_eq!(received.awaits_repair(), expected, "{sent}");
        }
        assert_eq!(new(repair())["message"], "it waits for a repair (no leader)");
    }
}
