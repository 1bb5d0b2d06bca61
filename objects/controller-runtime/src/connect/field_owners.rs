//! Cuts `metadata.managedFields` out of the events of a watch before they are parsed.
//!
//! No controller reads them, and parsing them costs more than the rest of a pod does.
//! Invariant: the list becomes `null` and every other byte stays, wherever the chunks are cut.

/// The keys that lead to the list.
const PATH: [&[u8]; 3] = [b"object", b"metadata", b"managedFields"];
/// This many bytes of a string are enough to distinguish it from those keys.
const KEY_BYTES_MAX: usize = 16;

/// The state between two chunks of a stream of JSON.
#[derive(Debug, Default)]
pub(super) struct FieldOwnersFilter {
    /// How many objects and lists are open.
    depth: usize,
    /// How many of them, besides the outermost, were opened under the keys of the path.
    matched: usize,
    /// The start of the last string.
    key: Vec<u8>,
    in_string: bool,
    is_escaped: bool,
}

impl FieldOwnersFilter {
    /// What is left of the next chunk.
    pub(super) fn pass(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut kept = Vec::with_capacity(chunk.len());
        let mut from = 0;
        for (at, &byte) in chunk.iter().enumerate() {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' if self.in_string => self.in_string = false,
                _ if self.in_string => {
                    self.is_escaped = byte == b'\\';
                    if self.depth == self.matched + 1 && self.key.len() < KEY_BYTES_MAX {
                        self.key.push(byte);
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
    fn only_the_objects_own_list_is_cut_wherever_the_chunks_end() {
        let event = r#"{"object":{"spec":{"managedFields":[1],"metadata":{"managedFields":[2]}},
            "metadata":{"a":"\"managedFields\":[\\","managedFields":OWNERS,"b":[3]}}}"#;
        let stream = event.replace("OWNERS", r#"[{"k:{\"a\":\"]\"}":{}},[]]"#).repeat(2);
        for size in 1..=stream.len() {
            let mut filter = FieldOwnersFilter::default();
            let kept = stream.as_bytes().chunks(size).flat_map(|chunk| filter.pass(chunk));
            let kept = String::from_utf8(kept.collect()).unwrap();
            assert_eq!(kept, event.replace("OWNERS", "null").repeat(2));
        }
    }
}
