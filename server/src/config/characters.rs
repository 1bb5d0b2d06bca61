//! Detects control characters in flag values. They usually come from an environment file with
//! Windows line endings, and are invisible in a terminal.
//!
//! Invariant: a member that already has data still starts, whatever its name is.

use super::{ConfigError, FlagValues};

const LINE_ENDINGS: &str = "check whether the file that sets it has Windows line endings";

/// Adds a warning for each suspicious value. Returns the error that stops a new member whose name
/// has a control character.
pub(super) fn check(given: &FlagValues, warnings: &mut Vec<String>) -> Option<ConfigError> {
    let mut error = None;
    for (flag, value) in given.flags() {
        if flag.name == "name" && value.contains(char::is_control) {
            let mut text = format!("--name {value:?} contains a control character");
            if value.contains('\r') {
                text = format!("{text}; {LINE_ENDINGS}");
            }
            error = Some(ConfigError::unusable(&text));
            warnings.push(text);
        } else if value.ends_with('\r') {
            // The value is left out, because it may be a password.
            warnings.push(format!("--{} ends in a carriage return; {LINE_ENDINGS}", flag.name));
        }
    }
    error
}
