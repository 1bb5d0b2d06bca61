//! Splits DER into its values.
//!
//! Invariant: every byte belongs to a value, or the whole input is rejected. The libraries stop
//! silently at the first value that they cannot read, or demand an order that Go does not.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const NULL: u8 = 0x05;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
/// The constructed tag `[0]`.
pub(crate) const CONTEXT_0: u8 = 0xa0;

/// One DER value: a tag, a length and the content.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Element<'a> {
    /// The tag as the whole first byte, so that the tag class is part of every comparison.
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
        Self::read_all(self.expect(tag)?)
    }

    /// Reads input that is any number of values.
    pub(crate) fn read_all(mut rest: &'a [u8]) -> Option<Vec<Self>> {
        let mut children = Vec::new();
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
    /// identifiers can be compared as bytes. Compat: Go limits each component to 31 bits.
    pub(crate) fn oid(self) -> Option<&'a [u8]> {
        let is_small = |number: &[u8]| number.len() < 5 || (number.len() == 5 && number[0] < 0x88);
        self.long_oid().filter(|bytes| bytes.split_inclusive(|byte| *byte < 0x80).all(is_small))
    }

    /// Returns the content of an object identifier whose numbers have any size.
    pub(crate) fn long_oid(self) -> Option<&'a [u8]> {
        let bytes = self.expect(OID)?;
        let mut numbers = bytes.split_inclusive(|byte| *byte < 0x80);
        (*bytes.last()? < 0x80 && numbers.all(|number| number[0] != 0x80)).then_some(bytes)
    }

    /// Returns the OID of an AlgorithmIdentifier, which may have at most one parameter.
    pub(crate) fn algorithm(self) -> Option<&'a [u8]> {
        let ([kind] | [kind, _]) = self.children(SEQUENCE)?[..] else { return None };
        kind.oid()
    }

    pub(crate) fn boolean(self) -> Option<bool> {
        match self.expect(BOOLEAN)? {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// Returns an integer that is not negative and fits into four bytes.
    pub(crate) fn count(self) -> Option<usize> {
        let digits = unsigned(self.expect(INTEGER)?).filter(|digits| digits.len() <= 4)?;
        Some(digits.iter().fold(0, |number, digit| number << 8 | usize::from(*digit)))
    }

    /// Returns the bytes of a bit string, whose unused bits must be zero.
    pub(crate) fn bits(self) -> Option<&'a [u8]> {
        let (unused, bytes) = self.expect(BIT_STRING)?.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(*unused) <= zeros).then_some(bytes)
    }

    /// Returns the bytes of a bit string that has no unused bits.
    pub(crate) fn whole_bytes(self) -> Option<&'a [u8]> {
        self.expect(BIT_STRING)?.strip_prefix(&[0])
    }
}

/// Returns the digits of an integer that is not negative and has its shortest encoding.
pub(crate) fn unsigned(content: &[u8]) -> Option<&[u8]> {
    match content {
        [] | [0x80..=0xff, ..] | [0, 0..=0x7f, ..] => None,
        [0, _, ..] => Some(&content[1..]),
        _ => Some(content),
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
