//! Strips `metadata.managedFields` from watch events before they are parsed.
//!
//! No controller reads these fields, and parsing them costs more than parsing the rest of a pod.
//! Invariant: the list is replaced by `null` and every other byte is kept, regardless of where the
//! chunk boundaries fall.

/// The JSON keys that lead from a watch event to the `managedFields` list.
const PATH: [&[u8]; 3] = [b"object", b"metadata", b"managedFields"];
/// The number of bytes of a string that suffice to distinguish it from the keys in `PATH`.
const KEY_BYTES_MAX: usize = 16;

/// A streaming filter that removes `managedFields` from JSON. It keeps the scanner's state between
/// chunks.
#[derive(Debug, Default)]
pub(super) struct FieldOwnersFilter {
    /// The number of open JSON objects and arrays.
    depth: usize,
    /// The number of open objects and arrays, excluding the outermost, that were opened under the
    /// keys in `PATH`.
    matched: usize,
    /// The first bytes of the most recent string.
    key: Vec<u8>,
    in_string: bool,
    is_escaped: bool,
}

impl FieldOwnersFilter {
    /// Filters the next chunk and returns the bytes to keep.
    pub(super) fn filter_chunk(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut kept = Vec::with_capacity(chunk.len());
        let mut from = 0;
        let mut at = 0;
        while let Some(&byte) = chunk.get(at) {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' if self.in_string => self.in_string = false,
                _ if self.in_string => {
                    self.is_escaped = byte == b'\\';
                    if self.depth == self.matched + 1 && self.key.len() < KEY_BYTES_MAX {
                        self.key.push(byte);
                    } else if !self.is_escaped {
                        let rest = &chunk[at + 1..];
                        at += memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
                    }
                }
                b'"' => {
                    self.in_string = true;
                    self.key.clear();
                }
                b'{' | b'[' => {
                    if self.depth == self.matched + 1
                        && PATH.get(self.matched) == Some(&&self.key[..])
                    {
                        self.matched += 1;
                        if self.matched == PATH.len() {
                            kept.extend_from_slice(&chunk[from..at]);
                            kept.extend_from_slice(b"null");
                        }
                    }
                    self.depth += 1;
                }
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if self.depth == self.matched {
                        from = if self.matched == PATH.len() { at + 1 } else { from };
                        self.matched = self.matched.saturating_sub(1);
                    }
                }
                _ => {}
            }
            at += 1;
        }
        if self.matched < PATH.len() {
            kept.extend_from_slice(&chunk[from..]);
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_top_level_managed_fields_are_removed_for_any_chunk_size() {
        let event = r#"{"object":{"spec":{"managedFields":[1],"metadata":{"managedFields":[2]}},
            "metadata":{"a":"\"managedFields\":[\\","managedFields":OWNERS,"b":[3]}}}"#;
        let stream = event.replace("OWNERS", r#"[{"k:{\"a\":\"]\"}":{}},[]]"#).repeat(2);
        for size in 1..=stream.len() {
            let mut filter = FieldOwnersFilter::default();
            let kept = stream.as_bytes().chunks(size).flat_map(|chunk| filter.filter_chunk(chunk));
            let kept = String::from_utf8(kept.collect()).unwrap();
            assert_eq!(kept, event.replace("OWNERS", "null").repeat(2));
        }
    }
}
