//! Adapts a Corefile that was written for a pod to the CoreDNS of a node.
//!
//! Invariant: every server block binds only the resolver's addresses, so that the node does not
//! become an open resolver.

use anyhow::{Result, ensure};

pub(crate) const DEFAULT_COREFILE: &str = ".:53 {
    errors
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
    }
    forward . /etc/resolv.conf {
        max_concurrent 1000
    }
    cache 30
    loadbalance
}
";
/// The plugins whose work the node does. Those for probes would take ports of the machine.
const REMOVED_PLUGINS: [&str; 4] = ["bind", "health", "ready", "reload"];

pub(super) struct CorefileSite {
    pub(super) addresses: String,
    /// The lines to add to the plugin `kubernetes`.
    pub(super) api_options: String,
    /// CoreDNS does not start if it forwards to a `/etc/resolv.conf` that names no server.
    pub(super) has_upstream: bool,
}

impl CorefileSite {
    pub(super) fn adapt(&self, corefile: &str) -> Result<String> {
        let mut text = String::new();
        let mut depth = 0_usize;
        let mut is_removed = false;
        let mut serves_pods = false;
        for (number, line) in (1..).zip(corefile.trim_start_matches('\u{feff}').lines()) {
            let words =
                Vec::from_iter(line.split_whitespace().take_while(|it| !it.starts_with('#')));
            let Some((&last, others)) = words.split_last() else { continue };
            let is_plain = !others.iter().any(|it| ["{", "}"].contains(it))
                && (last != "}" || others.is_empty())
                && (depth > 0 || last == "{" || last.ends_with(','));
            ensure!(
                is_plain,
                "line {number} of the Corefile: plugins belong in server blocks, with each {{ at \
                 the end of a line, and each }} on a line of its own"
            );
            serves_pods |= depth == 0 && words.iter().any(|it| is_zone_on_port_53(it));
            if depth == 1 {
                let needs_upstream = words[0] == "forward" && words.contains(&"/etc/resolv.conf");
                is_removed =
                    REMOVED_PLUGINS.contains(&words[0]) || (needs_upstream && !self.has_upstream);
            }
            text += &match (depth, words[0], last) {
                _ if is_removed => String::new(),
                (0, zone, "{") if !zone.starts_with('(') => {
                    format!("{line}\nbind {}\n", self.addresses)
                }
                (1, "kubernetes", "{") => format!("{line}\n{}\n", self.api_options),
                (1, "kubernetes", _) => {
                    format!("{} {{\n{}\n}}\n", words.join(" "), self.api_options)
                }
                _ => format!("{line}\n"),
            };
            depth = depth + usize::from(last == "{") - usize::from(last == "}");
        }
        ensure!(text.contains("\nbind ") && depth == 0, "the Corefile is incomplete");
        ensure!(serves_pods, "the Corefile has no server block on port 53, which pods use");
        Ok(text)
    }
}

fn is_zone_on_port_53(word: &str) -> bool {
    let zone = word.trim_start_matches("dns://").trim_end_matches(',').trim_end_matches(":53");
    zone != "{" && !zone.contains([':', '('])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn adapt(corefile: &str) -> Result<String> {
        let site =
            CorefileSite { addresses: "A".into(), api_options: "K".into(), has_upstream: false };
        site.adapt(corefile).map(|it| Vec::from_iter(it.split_whitespace()).join(" "))
    }

    #[test]
    fn every_server_block_is_bound_and_the_probes_of_a_pod_are_removed() {
        let corefile = "\u{feff}(s) {\r\ncache\r\n}\r\n# {\n.:53 {\nhealth {\nlameduck 5s\n}\n\
            kubernetes c # zone\nforward . /etc/resolv.conf\n}\na,\nb {\nimport s\nbind ::\n}";
        assert_eq!(
            adapt(corefile).unwrap(),
            "(s) { cache } .:53 { bind A kubernetes c { K } } a, b { bind A import s }"
        );
    }

    #[test]
    fn corefile_that_pods_cannot_reach_is_rejected() {
        for (zones, is_valid) in [(".:5353", false), ("tls://.", false), (".:54 dns://.:53", true)]
        {
            assert_eq!(adapt(&format!("{zones} {{\n}}")).is_ok(), is_valid, "{zones}");
        }
    }

    #[test]
    fn corefile_that_could_listen_on_all_addresses_is_rejected() {
        for corefile in
            ["", "}", ".:53\nwhoami", ". { whoami }", ". {\n}\nimport x", ". {\n} a {\n}"]
        {
            assert!(adapt(corefile).is_err(), "{corefile}");
        }
    }
}
