//! Warnings: lines of a header that kubectl shows to its user.

use http::header::WARNING;

use super::answer::{self, Answer};
use crate::registry::ServedResource;

/// Adds warnings, each once. Compat: characters not allowed in a quoted string are left out.
pub(crate) fn warn(answer: &mut Answer, warnings: &[String]) {
    for warning in warnings {
        let text: String = warning.chars().filter(|c| !c.is_control()).collect();
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
        let line = format!("299 - \"{quoted}\"");
        let is_duplicate =
            answer.headers().get_all(WARNING).iter().any(|one| one.as_bytes() == line.as_bytes());
        if !is_duplicate {
            answer::header(answer, WARNING, &line);
        }
    }
}

/// Compat: the warning of a version stands before all others.
pub(crate) fn warn_of_version(answer: &mut Answer, row: &ServedResource) {
    let Some(warning) = row.deprecation_warning() else { return };
    let headers = answer.headers_mut();
    let others: Vec<_> = headers.get_all(WARNING).iter().cloned().collect();
    headers.remove(WARNING);
    warn(answer, &[warning]);
    for other in others {
        if answer.headers().get_all(WARNING).iter().all(|given| given != other) {
            answer.headers_mut().append(WARNING, other);
        }
    }
}
