//! Stored key-values: encoded `mvccpb.KeyValue` messages, which are written once on apply and
//! afterwards read without copying.
//!
//! Invariant: the bytes are the canonical encoding and equal etcd's, because they are stored, sent
//! in responses and events, and hashed by `HashKV`. Only this crate writes them, so bytes that do
//! not decode indicate corruption.

use bytes::Bytes;
pub(crate) use proto::spliced::KeyValueView;

use crate::error::StorageError;

/// Reads a stored row.
pub(crate) fn read(row: &[u8]) -> Result<KeyValueView<'_>, StorageError> {
    KeyValueView::parse(row)
        .map_err(|error| StorageError::Damaged(format!("a stored KeyValue: {error}")))
}

/// Returns the key as a slice of its encoded `KeyValue`, without copying. The key is the first
/// field.
pub(crate) fn key_of(row: &Bytes, key: &[u8]) -> Bytes {
    if key.is_empty() {
        return Bytes::new();
    }
    let start = 1 + prost::encoding::encoded_len_varint(key.len() as u64);
    let shared = row.slice(start..start + key.len());
    debug_assert_eq!(shared, key, "the key is the first field");
    shared
}

/// Encodes the `KeyValue` of a delete event, which has only the key and the revision of the
/// deletion.
pub(crate) fn encode_deleted(key: &[u8], revision: i64) -> Bytes {
    KeyValueView { key, mod_revision: revision, ..KeyValueView::default() }.encode().0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_sliced_from_its_encoded_row() {
        for length in [0, 1, 127, 128, 20_000] {
            let key = vec![b'k'; length];
            let kv = KeyValueView { key: &key, version: 1, value: b"v", ..Default::default() };
            let row = kv.encode().0;
            assert_eq!(key_of(&row, &key), key);
            assert_eq!(read(&row).expect("own bytes"), kv);
        }
    }

    #[test]
    fn truncated_row_fails_to_decode() {
        let row = encode_deleted(b"key", 7);
        assert!(read(&row[..row.len() - 1]).is_err());
    }
}
