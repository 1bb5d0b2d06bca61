//! Normalizes etcdctl's output by masking server-specific values: IDs, ports, terms, sizes and
//! times.
//!
//! Must not know: how etcdctl was run.

use rig::transcript::script::ScriptLine;

/// The IDs and URLs that are specific to one member.
pub(super) struct MemberSpecifics {
    pub(super) cluster_id: u64,
    pub(super) member_id: u64,
    pub(super) client_url: String,
    pub(super) peer_url: String,
    /// The leases that the member had after an `elect` command.
    pub(super) leases: Vec<u64>,
}

/// The JSON fields whose numeric values are server-specific.
const SERVER_SPECIFIC_NUMBERS: &[&str] = &[
    "raft_term",
    "raftTerm",
    "raftIndex",
    "raftAppliedIndex",
    "dbSize",
    "dbSizeInUse",
    "remaining",
    "RaftTerm",
    "RaftIndex",
    "RaftAppliedIndex",
    "DBSize",
    "DBSizeInUse",
];

impl MemberSpecifics {
    /// Returns the normalized lines of a command's output.
    pub(super) fn normalize(&self, line: &ScriptLine, output: &str) -> Vec<String> {
        let is = |words: &[&str]| line.words.iter().zip(words).all(|(word, other)| word == other);
        let measures = is(&["endpoint", "status"]) || is(&["endpoint", "health"]);
        let grants = is(&["lease", "grant"]);
        let identifies = is(&["member", "list"]);
        let lines = output.lines().map(|text| {
            let text = mask_server_numbers(&self.mask_ids_and_urls(&mask_log_line(text)));
            let text = if grants { mask_number(&text, "ID") } else { text };
            let text = if identifies { self.widen_border(&text) } else { text };
            let words = text.split_whitespace().map(|word| mask_word(&self.leases, word));
            let words = words.collect::<Vec<_>>().join(" ");
            if measures { mask_all_numbers(&words) } else { words }
        });
        lines.collect()
    }

    /// Widens the border of a member table as if the ID had all 16 digits. etcdctl omits an ID's
    /// leading zeros.
    fn widen_border(&self, text: &str) -> String {
        let first = border_of(format!("{:x}", self.member_id).len());
        for corner in ['┌', '├', '└'] {
            let end = text.strip_prefix(corner).and_then(|rest| rest.strip_prefix(&first));
            if let Some(end) = end.filter(|end| !end.starts_with('─')) {
                return format!("{corner}{}{end}", border_of(16));
            }
        }
        text.to_owned()
    }

    fn mask_ids_and_urls(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (id, name) in [(self.cluster_id, "<cluster>"), (self.member_id, "<member>")] {
            text = text.replace(&format!("{id:x}"), name).replace(&id.to_string(), name);
        }
        for (url, name) in [(&self.client_url, "<client>"), (&self.peer_url, "<peer>")] {
            let address = url.trim_start_matches("http://");
            text = text.replace(address, name);
        }
        text
    }
}

/// Returns the table border for an ID column, including one space of padding on each side.
fn border_of(digits: usize) -> String {
    "─".repeat(digits + 2)
}

fn mask_server_numbers(text: &str) -> String {
    SERVER_SPECIFIC_NUMBERS.iter().fold(text.to_owned(), |text, name| mask_number(&text, name))
}

/// Masks the numeric value of the field `name` in JSON or `-w fields` output.
fn mask_number(text: &str, name: &str) -> String {
    let mut text = text.to_owned();
    for separator in [":", " : "] {
        let start = format!("\"{name}\"{separator}");
        let mut from = 0;
        while let Some(at) = text[from..].find(&start) {
            let begin = from + at + start.len();
            let digits = text[begin..].bytes().take_while(u8::is_ascii_digit).count();
            text.replace_range(begin..begin + digits, "<n>");
            from = begin;
        }
    }
    text
}

/// Masks one word if it is a duration, or a key that ends in a session's lease ID.
fn mask_word(leases: &[u64], word: &str) -> String {
    let bare = word.trim_matches(['(', ')', ',', '.', '"', ':', '|']);
    let number = bare.trim_end_matches(|unit: char| unit.is_alphabetic());
    let unit = &bare[number.len()..];
    let is_number = number.parse::<f64>().is_ok();
    if let Some((name, lease)) = bare.rsplit_once('/')
        && leases.iter().any(|id| format!("{id:x}") == lease)
    {
        return word.replace(bare, &format!("{name}/<lease>"));
    }
    if is_number && ["ns", "µs", "us", "ms", "s", "m0"].contains(&unit) {
        return word.replace(bare, "<time>");
    }
    word.to_owned()
}

/// Masks the run-specific parts of a client library log line: the timestamp, source location,
/// addresses, duration and size.
fn mask_log_line(line: &str) -> String {
    let strings = ["ts", "caller", "target", "size", "took"];
    let line = strings.iter().fold(line.to_owned(), |line, name| {
        mask_between(&line, &format!("\"{name}\":\""), "\"", name)
    });
    mask_between(&line, "LocalAddr: '", "'", "local")
}

/// Replaces the text between `start` and `end` with a placeholder called `name`.
fn mask_between(text: &str, start: &str, end: &str, name: &str) -> String {
    let Some(begin) = text.find(start).map(|at| at + start.len()) else { return text.to_owned() };
    let end = text[begin..].find(end).map_or(text.len(), |at| begin + at);
    format!("{}<{name}>{}", &text[..begin], &text[end..])
}

/// Replaces each number in a member's status output with `#`.
fn mask_all_numbers(text: &str) -> String {
    let mut masked = String::new();
    for letter in text.chars() {
        match letter {
            '0'..='9' | '.' if masked.ends_with('#') => {}
            // Collapse table borders, because a column's width depends on its numbers.
            '─' if masked.ends_with('─') => {}
            '0'..='9' => masked.push('#'),
            other => masked.push(other),
        }
    }
    // Normalize size units, because the unit depends on the masked size.
    ["kB", "MB", "GB"]
        .iter()
        .fold(masked, |masked, unit| masked.replace(&format!("# {unit}"), "# B"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalization_masks_only_server_specific_values() {
        let own = MemberSpecifics {
            cluster_id: 0xcdf8_181c_dd46_0b1e,
            member_id: 0x8e9e_05c5_2164_694d,
            client_url: "http://127.0.0.1:2379".to_owned(),
            peer_url: "http://127.0.0.1:2380".to_owned(),
            leases: vec![0x43bd_a1fe_e750_e38e, 0xa1fe_e750_e38e],
        };
        let line = |words: &str| ScriptLine {
            words: words.split(' ').map(str::to_owned).collect(),
            ..ScriptLine::default()
        };
        for (words, output, masked) in [
            (
                "get a",
                "{\"header\":{\"cluster_id\":14841639084249975582,\"revision\":3,\"raft_term\":2}}",
                "{\"header\":{\"cluster_id\":<cluster>,\"revision\":3,\"raft_term\":<n>}}",
            ),
            (
                "member list",
                "8e9e05c52164694d, started, m0, http://127.0.0.1:2380, http://127.0.0.1:2379, false",
                "<member>, started, m0, http://<peer>, http://<client>, false",
            ),
            ("get a -w fields", "\"RaftTerm\" : 17", "\"RaftTerm\" : <n>"),
            (
                "endpoint health",
                "127.0.0.1:2379 is healthy: successfully committed proposal: took = 2.1ms",
                "<client> is healthy: successfully committed proposal: took = <time>",
            ),
            (
                "endpoint status",
                "127.0.0.1:2379, 8e9e05c52164694d, 3.7.3, 20 kB, true, 5,",
                "<client>, <member>, #, # B, true, #,",
            ),
            ("put a", "OK", "OK"),
            ("elect e", "e/43bda1fee750e38e", "e/<lease>"),
            ("elect e", "e/a1fee750e38e", "e/<lease>"),
            ("elect e", "e/53bda1fee750e38e", "e/53bda1fee750e38e"),
            ("lease grant 5 -w json", "{\"ID\":123,\"ttl\":5}", "{\"ID\":<n>,\"ttl\":5}"),
        ] {
            assert_eq!(own.normalize(&line(words), output), [masked], "{words}");
        }
    }

    #[test]
    fn table_border_is_widened_only_for_a_short_member_id() {
        let own = |member_id| MemberSpecifics {
            cluster_id: 1,
            member_id,
            client_url: "http://127.0.0.1:2379".to_owned(),
            peer_url: "http://127.0.0.1:2380".to_owned(),
            leases: Vec::new(),
        };
        let (short, whole) = (own(0x0e9e_05c5_2164_694d), own(0x8e9e_05c5_2164_694d));
        let row = |width: usize| format!("┌{}┬─────────┐", "─".repeat(width));
        assert_eq!(short.widen_border(&row(17)), row(18));
        assert_eq!(whole.widen_border(&row(18)), row(18));
        for (own, width) in [(&short, 16), (&short, 18), (&whole, 17)] {
            assert_eq!(
                own.widen_border(&row(width)),
                row(width),
                "the border does not match this ID"
            );
        }
    }

    #[test]
    fn masked_log_line_keeps_its_message() {
        let line = "{\"level\":\"warn\",\"ts\":\"2026\",\"caller\":\"a.go:1\",\"msg\":\"m\"}";
        assert_eq!(
            mask_log_line(line),
            "{\"level\":\"warn\",\"ts\":\"<ts>\",\"caller\":\"<caller>\",\"msg\":\"m\"}"
        );
    }
}
