//! The operations of clients and the responses that they received.
//!
//! Invariants: values are unique within a history, so a value identifies the write that produced
//! it. Times are nanoseconds on one monotonic clock of the harness process.
//!
//! Must not know: how operations are sent.

use std::fmt;

use crate::finding::Seconds;

/// The maximum number of characters of a value that are displayed.
const VALUE_CHARS_MAX: usize = 40;

/// One request of one client.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The client that sent the request. Each client has one operation in flight at a time.
    pub client: usize,
    /// The key that the operation reads or writes.
    pub key: String,
    /// The time at which the request was sent.
    pub invoked_ns: u64,
    /// The time at which the response arrived. `None` if there was no response, or if it left the
    /// outcome unknown.
    pub returned_ns: Option<u64>,
    /// The revision in the response header, or 0 if there was no response.
    pub revision: i64,
    /// The request and its result.
    pub action: ClientAction,
}

/// A client request together with its result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientAction {
    /// A linearizable read and its result.
    Read {
        /// The value and its mod revision, or `None` if the key does not exist.
        found: Option<ReadValue>,
    },
    /// A put of a unique value.
    Write {
        /// The value that is written.
        value: String,
    },
    /// A compare-and-swap, which puts a unique value if the key still has the value that the client
    /// last saw.
    Swap {
        /// The value that the client last saw, or `None` if the key did not exist.
        expected: Option<String>,
        /// The value to put.
        value: String,
        /// The result in the response, or `None` if it is unknown.
        outcome: Option<SwapOutcome>,
    },
    /// A deletion of the key.
    Delete {
        /// Whether the key existed, or `None` if that is unknown.
        existed: Option<bool>,
    },
}

/// The result of a compare-and-swap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SwapOutcome {
    /// The key had the expected value and was written.
    Done,
    /// The key did not have the expected value. This holds its actual value.
    Mismatch(Option<ReadValue>),
}

/// A value that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadValue {
    /// The value of the key.
    pub value: String,
    /// The revision at which the key was last modified.
    pub mod_revision: i64,
}

/// One change in the store's order, as a watcher receives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreChange {
    /// The revision of the change.
    pub revision: i64,
    /// The key that changed.
    pub key: String,
    /// The new value, or `None` for a deletion.
    pub value: Option<String>,
}

impl Operation {
    /// Returns the value that the request asked to put.
    #[must_use]
    pub fn written_value(&self) -> Option<&str> {
        match &self.action {
            ClientAction::Write { value } | ClientAction::Swap { value, .. } => Some(value),
            ClientAction::Read { .. } | ClientAction::Delete { .. } => None,
        }
    }
}

impl ClientAction {
    /// Returns whether the action may have changed the key.
    #[must_use]
    pub fn writes(&self) -> bool {
        match self {
            Self::Read { .. } => false,
            Self::Write { .. } | Self::Delete { .. } => true,
            Self::Swap { outcome, .. } => !matches!(outcome, Some(SwapOutcome::Mismatch(_))),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, key, invoked_ns, returned_ns, revision, action } = self;
        write!(out, "{} client {client}: ", Seconds(*invoked_ns))?;
        match action {
            ClientAction::Read { .. } => write!(out, "get {key:?}")?,
            ClientAction::Write { value } => write!(out, "put {key:?} = {}", QuotedValue(value))?,
            ClientAction::Delete { .. } => write!(out, "delete {key:?}")?,
            ClientAction::Swap { expected: Some(expected), value, .. } => {
                write!(
                    out,
                    "put {key:?} = {} if it is {}",
                    QuotedValue(value),
                    QuotedValue(expected)
                )?;
            }
            ClientAction::Swap { value, .. } => {
                write!(out, "put {key:?} = {} if it is not there", QuotedValue(value))?;
            }
        }
        let Some(returned_ns) = returned_ns else { return out.write_str("; no response") };
        write!(out, "; {} response at revision {revision}", Seconds(*returned_ns))?;
        match action {
            ClientAction::Read { found }
            | ClientAction::Swap { outcome: Some(SwapOutcome::Mismatch(found)), .. } => match found
            {
                Some(ReadValue { value, mod_revision }) => {
                    write!(out, ": it is {}, of revision {mod_revision}", QuotedValue(value))
                }
                None => out.write_str(": it is not there"),
            },
            ClientAction::Delete { existed: Some(false) } => out.write_str(": it was not there"),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for StoreChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, key, value } = self;
        match value {
            Some(value) => {
                write!(out, "put {key:?} = {} at revision {revision}", QuotedValue(value))
            }
            None => write!(out, "delete {key:?} at revision {revision}"),
        }
    }
}

/// A wrapper that displays a value in quotes, truncated if it is long.
struct QuotedValue<'a>(&'a str);

impl fmt::Display for QuotedValue<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.char_indices().nth(VALUE_CHARS_MAX) {
            None => write!(out, "{:?}", self.0),
            Some((end, _)) => write!(out, "{:?}… ({} bytes)", &self.0[..end], self.0.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientAction, Operation, ReadValue, StoreChange, SwapOutcome};

    #[test]
    fn operations_and_changes_are_displayed_as_readable_text() {
        let operation = |returned_ns, action| Operation {
            client: 3,
            key: "k".into(),
            invoked_ns: 1_500_000_000,
            returned_ns,
            revision: 7,
            action,
        };
        let returned_at = Some(2_000_000_000);
        let write = ClientAction::Write { value: "v".into() };
        let found = Some(ReadValue { value: "w".into(), mod_revision: 5 });
        let mismatch = Some(SwapOutcome::Mismatch(found));
        let swap = ClientAction::Swap { expected: None, value: "v".into(), outcome: mismatch };
        let rows = [
            (operation(None, write), "1.500 s client 3: put \"k\" = \"v\"; no response"),
            (
                operation(returned_at, ClientAction::Read { found: None }),
                "1.500 s client 3: get \"k\"; 2.000 s response at revision 7: it is not there",
            ),
            (
                operation(returned_at, swap),
                "1.500 s client 3: put \"k\" = \"v\" if it is not there; 2.000 s response at \
                 revision 7: it is \"w\", of revision 5",
            ),
        ];
        for (operation, text) in rows {
            assert_eq!(operation.to_string(), text);
        }
        let change = StoreChange { revision: 7, key: "k".into(), value: Some("x".repeat(1000)) };
        let text = format!("put \"k\" = \"{}\"… (1000 bytes) at revision 7", "x".repeat(40));
        assert_eq!(change.to_string(), text);
    }
}
