//! Builds messages of a limited length from parts that can have any size.

use std::fmt::{self, Display, Write as _};

const ELLIPSIS: &str = " ...";

/// Formats `text` up to `bytes_max` bytes. A truncated text ends with ` ...` within that limit.
pub fn truncate(text: impl Display, bytes_max: usize) -> String {
    join_truncated([text], "", bytes_max)
}

/// Joins the parts, and truncates the result like [`truncate`]. It reads no part beyond the limit.
pub fn join_truncated(
    parts: impl IntoIterator<Item = impl Display>,
    separator: &str,
    bytes_max: usize,
) -> String {
    let mut message = LimitedMessage { text: String::new(), bytes_max };
    let written = parts.into_iter().enumerate().try_for_each(|(index, part)| {
        write!(message, "{}{part}", if index == 0 { "" } else { separator })
    });
    let mut text = message.text;
    if written.is_err() {
        text.truncate(text.floor_char_boundary(bytes_max.saturating_sub(ELLIPSIS.len())));
        text.push_str(ELLIPSIS);
    }
    text
}

struct LimitedMessage {
    text: String,
    bytes_max: usize,
}

impl fmt::Write for LimitedMessage {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        let end = part.floor_char_boundary(self.bytes_max - self.text.len());
        self.text.push_str(&part[..end]);
        if end == part.len() { Ok(()) } else { Err(fmt::Error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ends_at_its_limit_and_later_parts_are_not_read() {
        assert_eq!([truncate("ääää", 8), truncate("ääää", 7)], ["ääää", "ä ..."]);
        let mut parts = 0..1000;
        assert_eq!(join_truncated(&mut parts, ", ", 8), "0, 1 ...");
        assert_eq!(parts.next(), Some(4));
    }
}
