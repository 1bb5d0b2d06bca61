//! Computes the output of simulated shell commands, and where it is redirected.

use std::time::Duration;

use jiff::Timestamp;

use super::{DATE, Environment, REDIRECT, UNKNOWN, look_up};

/// The output of one simulated command.
#[derive(Debug, PartialEq, Eq)]
pub struct ScriptOutput {
    /// The time since the start of the script.
    pub after: Duration,
    /// Whether the output goes to standard error.
    pub is_error: bool,
    pub(super) text: String,
}

impl ScriptOutput {
    /// Returns the output text as printed at `time`. References to unknown variables are left
    /// unexpanded.
    pub fn text(&self, time: Timestamp) -> String {
        let date = time.strftime("%a %b %e %H:%M:%S UTC %Y").to_string();
        self.text.replace(UNKNOWN, "").replace(DATE, &date)
    }
}

/// Where a command's standard output goes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum OutputTarget {
    #[default]
    Stdout,
    Stderr,
    File,
}

/// Returns a command's words without the redirections, and the resulting target of its standard
/// output.
pub(super) fn without_redirections(words: Vec<&str>) -> (Vec<&str>, OutputTarget) {
    let (mut words, mut kept, mut target) = (words.into_iter(), Vec::new(), OutputTarget::Stdout);
    while let Some(word) = words.next() {
        let Some((from, to)) = word.split_once(REDIRECT) else {
            kept.push(word);
            continue;
        };
        let to = Some(to.trim_start_matches(REDIRECT)).filter(|to| !to.is_empty());
        target = match (from, to.or_else(|| words.next())) {
            ("2", _) | (_, Some("&1" | "/dev/stdout")) => target,
            (_, Some("&2" | "/dev/stderr")) => OutputTarget::Stderr,
            _ => OutputTarget::File,
        };
    }
    (kept, target)
}

/// Returns a command's output, or `None` if it is not one of the supported commands that only
/// print.
pub(super) fn command_output(
    name: &str,
    arguments: &[&str],
    environment: Environment<'_>,
) -> Option<String> {
    Some(match (name, arguments) {
        ("echo", ["-n", words @ ..]) => words.join(" "),
        ("echo", ["-e", words @ ..]) => unescape(&words.join(" ")) + "\n",
        ("echo", words) => words.join(" ") + "\n",
        ("printf", [format, values @ ..]) => {
            let format = unescape(format).replace("%d", "%s");
            let values = values.iter().copied().chain(std::iter::repeat(""));
            let before = std::iter::once("").chain(values);
            before.zip(format.split("%s")).flat_map(<[&str; 2]>::from).collect()
        }
        ("date", _) => format!("{DATE}\n"),
        ("hostname", _) => format!("{}\n", look_up(environment, "HOSTNAME").unwrap_or_default()),
        ("printenv", [name]) => format!("{}\n", look_up(environment, name)?),
        // Limit the total size, because any number of variables can hold the value of one large
        // annotation.
        ("env" | "printenv", [])
            if environment.iter().map(|it| it.1.len()).sum::<usize>()
                <= super::OUTPUT_BYTES_MAX =>
        {
            environment.iter().flat_map(|&(name, value)| [name, "=", value, "\n"]).collect()
        }
        _ => return None,
    })
}

fn unescape(text: &str) -> String {
    text.replace("\\n", "\n").replace("\\t", "\t")
}
