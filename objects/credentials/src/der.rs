//! Splits DER into its values.
//!
//! Invariant: every byte belongs to a value, or the whole input is rejected. The libraries stop
//! silently at the first value that they cannot read, or demand an order that Go does not.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The constructed tag `[0]`.
pub(crate) const CONTEXT_0: u8 = 0xa0;

/// One value.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Element<'a> {
    /// The whole first byte, so that the class is part of every comparison.
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// The content with its tag and length.
    pub(crate) raw: &'a [u8],
}

impl<'a> Element<'a> {
    /// Reads input that is exactly one value.
    pub(crate) fn read(input: &'a [u8]) -> Option<Self> {
        split(input).and_then(|(element, rest)| rest.is_empty().then_some(element))
    }

    /// Returns the content if the value has this tag.
    pub(crate) fn expect(self, tag: u8) -> Option<&'a [u8]> {
        (self.tag == tag).then_some(self.content)
    }

    /// Returns the nested values if the value has this tag.
    pub(crate) fn children(self, tag: u8) -> Option<Vec<Self>> {
        let (mut rest, mut children) = (self.expect(tag)?, Vec::new());
        while !rest.is_empty() {
            let (child, next) = split(rest)?;
            children.push(child);
            rest = next;
        }
        Some(children)
    }

    /// Returns the members of a sequence of exactly `N` values.
    pub(crate) fn fields<const N: usize>(self) -> Option<[Self; N]> {
        self.children(SEQUENCE)?.try_into().ok()
    }

    /// Returns the content of an object identifier. Only the shortest encoding is valid, so
    /// identifiers can be compared as bytes.
    pub(crate) fn oid(self) -> Option<&'a [u8]> {
        let bytes = self.expect(OID)?;
        let mut numbers = bytes.split_inclusive(|byte| *byte < 0x80);
        (*bytes.last()? < 0x80 && numbers.all(|number| number[0] != 0x80)).then_some(bytes)
    }
}

fn split(input: &[u8]) -> Option<(Element<'_>, &[u8])> {
    let [tag, first, rest @ ..] = input else { return None };
    // X.509 has no tags of several bytes.
    if tag & 0x1f == 0x1f {
        return None;
    }
    let (length, rest) = match first {
        0..=0x7f => (usize::from(*first), rest),
        0x81..=0x84 => {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            let length = digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit));
            (digits[0] != 0 && length >= 0x80).then_some((length, rest))?
        }
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((Element { tag: *tag, content, raw: &input[..input.len() - rest.len()] }, rest))
}
