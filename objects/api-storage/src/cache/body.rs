//! The JSON of a cached object. It is compressed if it has the size of a pod or a node, because
//! such objects fill the cache of a large cluster and shrink to a third.

use std::ops::Range;

use bytes::{BufMut as _, BytesMut};

/// The lengths at which a body is compressed. Smaller bodies gain little, and larger ones are few
/// and often hold data that is compressed already.
const COMPRESSED_BYTES: Range<usize> = 3 << 10..64 << 10;

/// The JSON that follows `"kind":…,"apiVersion":…,`, which is all other fields and the closing
/// brace.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ObjectBody {
    /// The JSON, or an LZ4 block with the JSON if this is shorter than `length`.
    stored: Box<[u8]>,
    length: usize,
}

impl ObjectBody {
    pub(super) fn new(json: &[u8]) -> Self {
        let length = json.len();
        let block = COMPRESSED_BYTES.contains(&length).then(|| lz4_flex::block::compress(json));
        let block = block.filter(|block| block.len() < length / 4 * 3);
        Self { stored: block.as_deref().unwrap_or(json).into(), length }
    }

    /// Returns the length of the JSON.
    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// Appends the JSON to `out`.
    pub(super) fn put(&self, out: &mut BytesMut) {
        if self.stored.len() == self.length {
            return out.put_slice(&self.stored);
        }
        let start = out.len();
        out.resize(start + self.length, 0);
        let written = lz4_flex::block::decompress_into(&self.stored, &mut out[start..]);
        assert_eq!(written.ok(), Some(self.length), "the block was compressed in this process");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_of_the_size_of_a_pod_takes_less_memory_and_reads_the_same() {
        for (count, is_compressed) in [(1, false), (300, true), (9000, false)] {
            let json =
                Vec::from_iter((0..count).map(|it| format!(r#""f:variable-{it}":{{}}"#))).join(",");
            let (body, mut out) = (ObjectBody::new(json.as_bytes()), BytesMut::from("{"));
            body.put(&mut out);
            assert_eq!(out, format!("{{{json}"));
            assert_eq!(body.stored.len() < json.len() / 2, is_compressed);
        }
    }
}
