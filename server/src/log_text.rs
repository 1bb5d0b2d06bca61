//! Makes text from clients, such as keys and user names, safe for the log.

/// The maximum length of client text in a log line. *Units*: bytes.
const LOGGED_BYTES_MAX: usize = 128;

/// Returns the start of `text` as printable ASCII, so that it cannot forge or flood log lines.
pub(crate) fn escape_for_log(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    match text.split_at_checked(LOGGED_BYTES_MAX) {
        Some((start, [_, ..])) => format!("{}... ({} bytes)", start.escape_ascii(), text.len()),
        _ => text.escape_ascii().to_string(),
    }
}
