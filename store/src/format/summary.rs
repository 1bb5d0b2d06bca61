//! The summary of a history row: its `KeyValue` without the value, its length and its checksum.
//!
//! ```text
//! name    0x00 | the name of the history row                      in the `Meta` space
//! value   the row's `KeyValue`, whose value is replaced by: row length u32 | remainder u32
//! ```

use bytes::Bytes;
use prost::encoding::encoded_len_varint;

use super::key_value::{self, KeyValueView};
use crate::error::StorageError;

/// The first byte of the name of every summary. Summaries sort before the other `Meta` rows.
pub(crate) const SUMMARY_PREFIX: &[u8] = &[0];
/// The smallest name after all summaries.
pub(crate) const SUMMARIES_END: &[u8] = &[1];

static ZEROS: [u8; 32 << 10] = [0; 32 << 10];

/// Everything that the key index, the quota and `HashKV` need to know about a history row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RowSummary<'a> {
    /// The fields of the row. The value is empty.
    pub(crate) kv: KeyValueView<'a>,
    /// The length of the row. *Units*: bytes.
    pub(crate) length: usize,
    /// The CRC-32C of the row, without the initial and the final inversion.
    remainder: u32,
}

impl<'a> RowSummary<'a> {
    /// Summarizes a history row.
    pub(crate) fn of(row: &'a [u8]) -> Result<Self, StorageError> {
        let kv = KeyValueView { value: &[], ..key_value::read(row)? };
        Ok(Self { kv, length: row.len(), remainder: !crc32c::crc32c_append(!0, row) })
    }

    pub(crate) fn decode(stored: &'a [u8]) -> Result<Self, StorageError> {
        let kv = key_value::read(stored)?;
        let (&[length, remainder], []) = kv.value.as_chunks::<4>() else {
            return Err(StorageError::Damaged("the summary of a change is malformed".to_owned()));
        };
        Ok(Self {
            kv: KeyValueView { value: &[], ..kv },
            length: u32::from_le_bytes(length) as usize,
            remainder: u32::from_le_bytes(remainder),
        })
    }

    pub(crate) fn encode(&self) -> Bytes {
        let length = u32::try_from(self.length).expect("a row is far below 4 GiB");
        let value = [length.to_le_bytes(), self.remainder.to_le_bytes()];
        KeyValueView { value: value.as_flattened(), ..self.kv }.encode().0
    }

    /// Returns the length of the key plus the length of the value.
    pub(crate) fn content_bytes(&self) -> u64 {
        // The rest of the row is the value's field: a tag, the length as a varint, and the value.
        let field = self.length.saturating_sub(self.kv.encode().0.len());
        let is_value = |length: &usize| 1 + encoded_len_varint(*length as u64) + length == field;
        let value = (field.saturating_sub(6)..field).find(is_value).unwrap_or(0);
        (self.kv.key.len() + value) as u64
    }

    /// Continues a CRC-32C as if the row's bytes were appended. A CRC is linear, so appending the
    /// row equals appending as many zeros and adding the row's remainder.
    pub(crate) fn append_to(&self, mut crc: u32) -> u32 {
        for start in (0..self.length).step_by(ZEROS.len()) {
            crc = crc32c::crc32c_append(crc, &ZEROS[..ZEROS.len().min(self.length - start)]);
        }
        crc ^ self.remainder
    }
}

/// Returns the name of the summary of the history row with this name.
pub(crate) fn summary_name(row_name: &[u8]) -> Vec<u8> {
    [SUMMARY_PREFIX, row_name].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_continues_a_checksum_as_its_row_does() {
        for length in [0, 1, 300, ZEROS.len() - 7, 3 * ZEROS.len()] {
            let value: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
            let row = KeyValueView { key: b"k", value: &value, ..Default::default() }.encode().0;
            let stored = RowSummary::of(&row).unwrap().encode();
            let summary = RowSummary::decode(&stored).unwrap();
            assert_eq!(summary.append_to(77), crc32c::crc32c_append(77, &row), "{length}");
        }
    }

    #[test]
    fn summary_encoding_is_stable() {
        let summary = RowSummary::of(b"\x0a\x01k\x18\x02\x2a\x01v").unwrap();
        let summary = RowSummary { remainder: 0x0403_0201, ..summary };
        assert_eq!(summary.encode(), &b"\x0a\x01k\x18\x02\x2a\x08\x08\0\0\0\x01\x02\x03\x04"[..]);
        assert_eq!(summary_name(b"name"), b"\0name");
    }
}
