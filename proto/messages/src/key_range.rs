//! Key ranges, as requests express them with `key` and `range_end`.

/// Returns the `range_end` that selects all keys with this prefix. If no key follows them, it is a
/// zero byte, which means that the range has no end.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end;
        }
    }
    vec![0]
}

/// Returns the start of a key up to the slash after `count` segments, or up to its last slash if it
/// has fewer. A leading slash does not end a segment. The result is empty if there is no slash.
#[must_use]
pub fn first_segments(key: &[u8], count: usize) -> &[u8] {
    let slashes = key.iter().enumerate().filter(|(_, byte)| **byte == b'/');
    let last = slashes.take(count + usize::from(key.starts_with(b"/"))).last();
    &key[..last.map_or(0, |(at, _)| at + 1)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_its_successor() {
        assert_eq!(prefix_end(b"ab"), b"ac");
        assert_eq!(prefix_end(b"a\xff"), b"b");
        assert_eq!(prefix_end(b"\xff\xff"), b"\0");
        assert_eq!(prefix_end(b""), b"\0");
    }
}
