//! The arguments that specify a range of keys, and the parsing of hexadecimal lease IDs.
//!
//! Must not know: how the range is used.

use clap::Args;
use proto::key_range::prefix_end;

use crate::ToolError;

/// The keys to operate on: a single key, a range, a prefix, or all keys from a given key on.
#[derive(Debug, Args)]
pub(crate) struct Range {
    /// The key, or the first key of the range.
    pub(crate) key: String,
    /// The end of the range (exclusive).
    #[arg(conflicts_with_all = ["prefix", "from_key"])]
    range_end: Option<String>,
    /// Select every key that starts with KEY.
    #[arg(long, conflicts_with = "from_key")]
    prefix: bool,
    /// Select every key at or after KEY.
    #[arg(long)]
    from_key: bool,
}

impl Range {
    /// Returns whether the arguments select a single key rather than a range.
    pub(crate) fn is_one_key(&self) -> bool {
        self.range_end.is_none() && !self.prefix && !self.from_key
    }

    /// Returns the key and range end for a request.
    ///
    /// *Errors*: `Usage` if the arguments specify the range in two ways, which is possible in a
    /// line of a transaction.
    pub(crate) fn key_range(&self) -> Result<(Vec<u8>, Vec<u8>), ToolError> {
        key_range(&self.key, self.range_end.as_deref(), self.prefix, self.from_key)
    }
}

/// Returns the key and range end for a single key, an explicit range, `--prefix` or `--from-key`.
pub(crate) fn key_range(
    key: &str,
    range_end: Option<&str>,
    prefix: bool,
    from_key: bool,
) -> Result<(Vec<u8>, Vec<u8>), ToolError> {
    if usize::from(prefix) + usize::from(from_key) + usize::from(range_end.is_some()) > 1 {
        let text = "RANGE_END, --prefix and --from-key are mutually exclusive";
        return Err(ToolError::Usage(text.to_owned()));
    }
    // Compat: etcd rejects an empty key, so a range over all keys starts at the smallest key, `\0`.
    let start = |key: &str| if key.is_empty() { vec![0] } else { key.as_bytes().to_vec() };
    Ok(match (prefix, from_key, range_end) {
        (true, _, _) => (start(key), prefix_end(key.as_bytes())),
        (_, true, _) => (start(key), vec![0]),
        (_, _, Some(end)) => (key.as_bytes().to_vec(), end.as_bytes().to_vec()),
        _ => (key.as_bytes().to_vec(), Vec::new()),
    })
}

/// A lease ID that is not a hexadecimal number.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("bad lease ID {0:?}, expecting ID in Hex")]
pub(crate) struct InvalidLeaseId(String);

/// Parses a lease ID in etcdctl's format: hexadecimal without `0x`.
pub(crate) fn parse_lease_id(text: &str) -> Result<i64, InvalidLeaseId> {
    i64::from_str_radix(text, 16).map_err(|_| InvalidLeaseId(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::{key_range, parse_lease_id};

    #[test]
    fn range_end_prefix_and_from_key_are_mutually_exclusive() {
        assert!(key_range("a", Some("b"), true, false).is_err());
        assert_eq!(key_range("a", None, true, false).ok(), Some((b"a".to_vec(), b"b".to_vec())));
        assert_eq!(key_range("", None, true, false).ok(), Some((vec![0], vec![0])));
        assert_eq!(key_range("a", None, false, true).ok(), Some((b"a".to_vec(), vec![0])));
    }

    #[test]
    fn lease_ids_are_parsed_as_hexadecimal() {
        assert_eq!(parse_lease_id("7f"), Ok(127));
        assert!(parse_lease_id("xyz").is_err());
    }
}
