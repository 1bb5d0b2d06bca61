//! Writes records in etcd's file format. Used by tests, and by fuzzers, which cannot guess a
//! rolling checksum.

use bytes::Bytes;
use prost::Message as _;

use crate::record::{Record, record_kind};

/// Encodes records, each given as kind and data, as one log file. `crc` carries the rolling
/// checksum from file to file. A file starts with a `CHECKSUM` record, which has no data.
#[must_use]
pub fn seal(crc: &mut u32, records: &[(i64, Bytes)]) -> Vec<u8> {
    let mut file = Vec::new();
    for (kind, data) in records {
        if *kind != record_kind::CHECKSUM {
            *crc = crc32c::crc32c_append(*crc, data);
        }
        let record = Record { kind: *kind, crc: *crc, data: data.clone() }.encode_to_vec();
        let padding = (8 - record.len() % 8) % 8;
        let mut length = record.len() as u64;
        if padding > 0 {
            length |= (0x80 | padding as u64) << 56;
        }
        file.extend(length.to_le_bytes());
        file.extend(record);
        file.resize(file.len() + padding, 0);
    }
    file
}
