//! Prepares text for the log: keys and user names from clients, and the causes of errors.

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

/// Returns the message of an error's root cause, because the outer errors add no information.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
