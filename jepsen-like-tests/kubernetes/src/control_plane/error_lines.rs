//! Extracts the error lines from the logs of Kubernetes components, in a form that can be compared
//! between runs.
//!
//! Invariant: two lines are equal if a component logged them at the same source location with the
//! same text, ignoring numbers, generated names and gRPC error descriptions. The errors of requests
//! in flight when the leader is killed vary randomly on both stores; [`CHANCE`] lists them, each
//! with a reason.
//!
//! Must not know: what caused a line.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

/// The error lines of a run.
#[derive(Debug, Default)]
pub(super) struct ErrorLines {
    /// The masked lines, each with its first unmasked example.
    pub(super) lines: BTreeMap<String, String>,
    /// The number of lines that each entry of [`CHANCE`] excluded, by pattern.
    pub(super) chance: BTreeMap<&'static str, usize>,
}

impl ErrorLines {
    fn append(&mut self, mut other: ErrorLines) {
        self.lines.append(&mut other.lines);
        for (pattern, count) in other.chance {
            *self.chance.entry(pattern).or_default() += count;
        }
    }
}

/// The patterns of error lines that occur by chance and are ignored, each with the reason.
pub(crate) const CHANCE: [(&str, &str); 8] = [
    ("code = Unavailable", "the member that got the request, or the leader, was killed"),
    ("code:0xe,", "the same, as the client library prints it"),
    ("context deadline exceeded", "the request waited for the election"),
    ("code = DeadlineExceeded", "the same, as the client library prints it"),
    ("is not as new as written version", "a watch was connected to the killed member"),
    ("etcdserver: request timed out", "the same, as kube-apiserver passes it on"),
    // This occurs at kube-apiserver's start, also with a single etcd: in 15 and 17 of 24 starts.
    (
        "err=\"namespaces \\\"kube-system\\\" not found",
        "kube-apiserver writes its lease and a ConfigMap before it has created their namespace",
    ),
    // The compactor of kube-apiserver logs this about its own watch.
    (
        "]): etcdserver: mvcc: required revision",
        "kube-apiserver's compactor reopens its watch at a revision that the suite has compacted",
    ),
];

/// An error line that gives no reason, and the patterns of the preceding line that gives the
/// reason.
///
/// In kube-controller-manager, `SwapNodeControllerTaint` logs its error and returns `false`, and
/// then its caller logs the failure. This also happens with etcd, in 3 of 14 runs.
const WITHOUT_REASON: (&str, [&str; 2]) = (
    "\"Failed to taint NoSchedule on node, requeue it\"",
    ["err=\"unable to taint ", "err=\"unable to remove "],
);

/// Reads the logs of the upstream Kubernetes components below a folder.
pub(super) fn read(folder: &Path) -> Result<ErrorLines> {
    let mut seen = ErrorLines::default();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            seen.append(read(&path)?);
            continue;
        }
        let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
        let component = name.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-');
        if !["apiserver", "kube-controller-manager", "kube-scheduler"].contains(&component) {
            continue;
        }
        let text = std::fs::read(&path)?;
        for (read, line) in read_log(&String::from_utf8_lossy(&text)) {
            match read {
                LineClass::NoError => {}
                LineClass::Chance(pattern) => *seen.chance.entry(pattern).or_default() += 1,
                LineClass::Error(masked) => {
                    let key = format!("{component} {masked}");
                    seen.lines.entry(key).or_insert_with(|| line.to_owned());
                }
            }
        }
    }
    Ok(seen)
}

/// Classifies each line of a log. A line that only repeats a failure gets the class of the line
/// that gave the reason.
fn read_log(text: &str) -> Vec<(LineClass, &str)> {
    let (repeats, reasons) = WITHOUT_REASON;
    let mut read = Vec::new();
    // The pattern that matched the last line with a reason, kept until that failure is repeated.
    let mut chance = None;
    for line in text.lines() {
        let mut this = read_line(line);
        let message = klog_error(line).map_or("", |(_, text)| text);
        if reasons.iter().any(|reason| message.contains(reason)) {
            chance = if let LineClass::Chance(pattern) = this { Some(pattern) } else { None };
        } else if message.starts_with(repeats) {
            this = chance.take().map_or(this, LineClass::Chance);
        }
        read.push((this, line));
    }
    read
}

/// The classification of a log line.
#[derive(Debug, PartialEq, Eq)]
enum LineClass {
    NoError,
    /// An ignored error that matches this entry of [`CHANCE`].
    Chance(&'static str),
    /// An error line with its variable parts masked.
    Error(String),
}

/// Classifies one log line. *Shape*: `E1121 16:10:24.123456 123 place.go:12] text` becomes
/// `place.go:12] text`.
fn read_line(line: &str) -> LineClass {
    if line.starts_with("panic: ") || line.starts_with("fatal error: ") {
        return LineClass::Error(line.to_owned());
    }
    let Some((place, text)) = klog_error(line) else { return LineClass::NoError };
    if let Some((pattern, _)) = CHANCE.iter().find(|(part, _)| text.contains(part)) {
        return LineClass::Chance(pattern);
    }
    let text = text.split_once("desc = ").map_or(text, |(before, _)| before);
    let words: Vec<_> = text.split(' ').map(mask_word).collect();
    LineClass::Error(format!("{place}] {}", words.join(" ")))
}

/// Returns the source location and text of a klog error line.
fn klog_error(line: &str) -> Option<(&str, &str)> {
    let rest = line.strip_prefix(['E', 'F'])?;
    if !rest.get(..4)?.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (head, text) = rest.split_once("] ")?;
    Some((head.rsplit(' ').next()?, text))
}

/// Masks the parts of a word that contain digits, such as numbers and the suffixes of generated
/// names.
fn mask_word(word: &str) -> String {
    let mut out = String::new();
    for part in word.split_inclusive(['-', '/', '"', '=', '.', ':', ',']) {
        if part.bytes().any(|byte| byte.is_ascii_digit()) {
            out.push('#');
            out.extend(part.chars().last().filter(|last| last.is_ascii_punctuation()));
        } else {
            out.push_str(part);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::{LineClass, read_line, read_log};

    fn masked(line: &str) -> Option<String> {
        match read_line(line) {
            LineClass::Error(masked) => Some(masked),
            LineClass::NoError | LineClass::Chance(_) => None,
        }
    }

    #[test]
    fn error_lines_that_differ_only_in_variable_parts_are_equal() {
        let first = "E1121 16:10:24.1 77 wr.go:12] \"Failed\" err=\"rpc error: code = NotFound \
                     desc = none\" pod=\"default/web-5d8f-x7k2p\"";
        let second = "E1122 06:01:02.2 78 wr.go:12] \"Failed\" err=\"rpc error: code = NotFound \
                      desc = no such\"";
        let message = "wr.go:12] \"Failed\" err=\"rpc error: code = NotFound ";
        assert_eq!(masked(first).as_deref(), Some(message));
        assert_eq!(masked(first), masked(second));
        let other = "E1122 06:01:02.2 78 wr.go:13] \"Failed\" pod=\"default/web-5d8f-x7k2p\" n=3";
        assert_eq!(
            masked(other).as_deref(),
            Some("wr.go:13] \"Failed\" pod=\"default/web-#-#\" n=#")
        );
    }

    #[test]
    fn a_failure_line_without_a_reason_inherits_the_preceding_reason_once() {
        let reason = |cause: &str| {
            format!(
                "E1121 16:10:24.1 77 runtime.go:256] \"Unhandled Error\" err=\"unable to taint [] \
                 unresponsive Node \\\"node-2\\\": {cause}\"\n"
            )
        };
        let repeated = "E1121 16:10:24.1 77 node.go:5] \"Failed to taint NoSchedule on node, \
                        requeue it\" err=\"failed to swap taints\"\n";
        let read =
            |text: &str| read_log(text).into_iter().map(|(read, _)| read).collect::<Vec<_>>();
        let timed_out = LineClass::Chance("etcdserver: request timed out");
        let [of_chance, other] = [reason("etcdserver: request timed out"), reason("no such node")];
        let lines = read(&format!("{of_chance}{repeated}{repeated}"));
        assert_eq!(lines[..2], [timed_out, LineClass::Chance("etcdserver: request timed out")]);
        assert!(matches!(lines[2], LineClass::Error(_)), "it has no reason of its own");
        assert!(matches!(read(&format!("{other}{repeated}"))[1], LineClass::Error(_)));
        assert!(matches!(read(&format!("{of_chance}{other}{repeated}"))[2], LineClass::Error(_)));
    }

    #[test]
    fn non_error_lines_and_known_transient_errors_are_ignored() {
        assert_eq!(masked("I1121 16:10:24.1 77 wr.go:12] Error"), None);
        assert_eq!(masked("W1121 16:10:24.1 77 wr.go:12] Error"), None);
        let unreachable = "E1121 16:10:24.1 77 wr.go:12] \"Failed\" err=\"code = Unavailable\"";
        assert_eq!(read_line(unreachable), LineClass::Chance("code = Unavailable"));
        let early = "E1121 19:18:30.405115   20205 controller.go:208] \"Failed to ensure lease \
                     exists, will retry\" err=\"namespaces \\\"kube-system\\\" not found\" \
                     interval=\"200ms\"";
        assert!(matches!(read_line(early), LineClass::Chance(_)));
        assert_eq!(masked("Each of them"), None);
        assert_eq!(masked("Error: no"), None);
        assert!(masked("panic: runtime error").is_some());
    }
}
