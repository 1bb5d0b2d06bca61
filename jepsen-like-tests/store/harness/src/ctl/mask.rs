//! Masks the parts of a command's output that may differ between two runs: IDs, addresses, times
//! and log positions.

/// The IDs that a server really has, each with its placeholder. No other number is masked as an ID.
pub(super) type KnownIds = [(u64, &'static str)];

/// Returns a command's output with IDs, addresses, times and log positions replaced by
/// placeholders.
pub(super) fn mask(ids: &KnownIds, arguments: &str, text: &str) -> String {
    // The hash covers lease ids, which differ.
    let figures: &[usize] = match arguments {
        _ if arguments.starts_with("endpoint status") => &[4, 5, 6, 11, 12],
        _ if arguments.starts_with("endpoint hashkv") => &[1],
        _ => &[],
    };
    let lines = text.lines().map(|line| {
        let is_json = line.starts_with(['[', '{']);
        let line = if is_json { line.to_owned() } else { mask_fields(figures, line) };
        mask_tokens(ids, &mask_ports(&line), arguments.starts_with("lease timetolive"))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Masks the fields at the given positions in a comma-separated line.
fn mask_fields(figures: &[usize], line: &str) -> String {
    let fields = line.split(", ").enumerate();
    let fields = fields.map(|(at, field)| if figures.contains(&at) { "<figure>" } else { field });
    fields.collect::<Vec<_>>().join(", ")
}

/// Returns the line with each loopback address and port masked.
fn mask_ports(line: &str) -> String {
    const HOST: &str = "127.0.0.1:";
    let mut parts = line.split(HOST);
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        masked.push_str("<host>");
        masked.push_str(part.trim_start_matches(|c: char| c.is_ascii_digit()));
    }
    masked
}

/// The JSON fields whose numbers are specific to each server.
const FIGURES: [&str; 6] =
    ["raftIndex", "raftAppliedIndex", "dbSize", "dbSizeInUse", "took", "hash"];

/// The fields of `-w fields` output whose numbers are specific to each server.
const FIELDS_FIGURES: [&str; 6] =
    ["RaftIndex", "RaftAppliedIndex", "DBSize", "DBSizeInUse", "Hash", "Took"];

/// Formats a protobuf message as text, with its IDs masked. Returns `None` if the bytes are not a
/// valid message.
pub(super) fn message(ids: &KnownIds, bytes: &[u8]) -> Option<String> {
    let mut rest = bytes;
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let tag = varint(&mut rest)?;
        let value = match tag & 7 {
            0 => {
                let number = varint(&mut rest)?.to_string();
                find_placeholder(ids, &number).map_or(number, str::to_owned)
            }
            2 => {
                let length = usize::try_from(varint(&mut rest)?).ok()?;
                let inner = rest.get(..length)?;
                rest = &rest[length..];
                // A string that happens to parse as a message does so for both programs, so the
                // comparison still holds.
                message(ids, inner).filter(|_| !inner.is_empty()).unwrap_or_else(|| quoted(inner))
            }
            _ => return None,
        };
        fields.push(format!("{}:{value}", tag >> 3));
    }
    (fields.len() < 1000).then(|| format!("{{{}}}", fields.join(" ")))
}

/// Returns the placeholder of the ID that a word spells in decimal or hexadecimal digits.
fn find_placeholder(ids: &KnownIds, word: &str) -> Option<&'static str> {
    let spellings = |id: u64| [id.to_string(), format!("{id:x}"), format!("{id:016x}")];
    ids.iter().find(|(id, _)| spellings(*id).iter().any(|it| it == word)).map(|(_, name)| *name)
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", mask_ports(&bytes.escape_ascii().to_string()))
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..70).step_by(7) {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(first & 0x7f).checked_shl(shift)?;
        if first & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

/// Masks each word of a line. A TTL is masked only if it is the remaining time of a lease.
fn mask_tokens(ids: &KnownIds, line: &str, ttl_counts_down: bool) -> String {
    let mut masked = String::new();
    let mut rest = line;
    while let Some(first) = rest.chars().next() {
        let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | 'µ');
        let end = rest.find(|c| is_word(c) != is_word(first)).unwrap_or(rest.len());
        let (token, after) = rest.split_at(end);
        let is_ttl = masked.ends_with("\"ttl\":") || masked.ends_with("\"TTL\" : ");
        if let Some(placeholder) = find_placeholder(ids, token) {
            // The member commands print a space, and then pad an ID to sixteen characters.
            let padding = " ".repeat(16usize.saturating_sub(token.len()));
            if masked.ends_with(&format!(" {padding}")) {
                masked.truncate(masked.len() - padding.len());
            }
            masked.push_str(placeholder);
        } else if (is_ttl && ttl_counts_down) || precedes_figure(&masked) {
            masked.push_str("<figure>");
        } else {
            masked.push_str(token);
        }
        rest = after;
    }
    masked
}

/// Returns whether the word after this text is a number that is specific to each server.
fn precedes_figure(before: &str) -> bool {
    let in_figure = FIGURES.iter().any(|name| {
        before.ends_with(&format!("\"{name}\":")) || before.ends_with(&format!("\"{name}\":\""))
    });
    let in_fields = FIELDS_FIGURES.iter().any(|name| before.ends_with(&format!("\"{name}\" : ")));
    let is_time =
        before.ends_with("took = ") || before.ends_with("took ") || before.ends_with("remaining(");
    in_figure || in_fields || is_time
}

#[cfg(test)]
mod tests {
    use super::{KnownIds, mask, message};

    const IDS: &KnownIds = &[
        (0x00b9_fd9c_02e2_d7cc, "<cluster>"),
        (12_058_907_941_444_434_240, "<member>"),
        (0x3940_a1fe_a8f7_6119, "<lease>"),
    ];

    #[test]
    fn known_id_is_masked_with_any_number_of_leading_zeros() {
        let print = |id: u64| {
            let text = format!("{id:x}, started\nMember {id:16x} updated\nlease {id:016x}\n[{id}]");
            mask(&[(id, "<id>")], "member list", &text)
        };
        for zeros in 0..12 {
            let masked = print(0x8e9e_05c5_2164_694d >> (4 * zeros));
            assert_eq!(masked, "<id>, started\nMember <id> updated\nlease <id>\n[<id>]");
        }
    }

    #[test]
    fn protobuf_message_is_formatted_by_field_with_ids_masked() {
        let bytes = b"\x0a\x0c\x08\x80\x80\x80\x80\x80\x80\x80\x80\x01\x18\x05\x12\x05hello";
        assert_eq!(
            message(&[(1 << 56, "<id>")], bytes).as_deref(),
            Some(r#"{1:{1:<id> 3:5} 2:"hello"}"#)
        );
        assert_eq!(message(IDS, b"compacted revision 5\n"), None);
    }

    #[test]
    fn ids_addresses_and_times_are_masked_and_nothing_else() {
        let rows = [
            (
                "x",
                r#"{"member_id":12058907941444434240,"revision":12}"#,
                r#"{"member_id":<member>,"revision":12}"#,
            ),
            ("lease grant 300", "\"TTL\" : 300", "\"TTL\" : 300"),
            ("lease timetolive 7f", "\"TTL\" : 299", "\"TTL\" : <figure>"),
            ("x", "in cluster   b9fd9c02e2d7cc", "in cluster <cluster>"),
            ("x", "in cluster  b9fd9c02e2d7cc", "in cluster  <cluster>"),
            ("x", "in cluster 8e9e05c52164694d", "in cluster 8e9e05c52164694d"),
            ("x", r#"{"ID":"b9fd9c02e2d7cc"}"#, r#"{"ID":"<cluster>"}"#),
            ("x", "\"Revision\" : 7feb8ee8bc1675", "\"Revision\" : 7feb8ee8bc1675"),
            (
                "x",
                "lease 3940a1fea8f76119 granted with TTL(60s), remaining(59s)",
                "lease <lease> granted with TTL(60s), remaining(<figure>)",
            ),
            (
                "x",
                "http://127.0.0.1:2379 is healthy: took = 2.6ms",
                "http://<host> is healthy: took = <figure>",
            ),
            (
                "endpoint status",
                "a, b, 3.7.3, 3.7.0, 20 kB, 16 kB, 20%, 2.1 GB, true, false, 2, 22, 22, , , false",
                "a, b, 3.7.3, 3.7.0, <figure>, <figure>, <figure>, 2.1 GB, true, false, 2, <figure>, <figure>, , , false",
            ),
        ];
        for (arguments, text, expected) in rows {
            assert_eq!(mask(IDS, arguments, text), expected);
        }
    }
}
