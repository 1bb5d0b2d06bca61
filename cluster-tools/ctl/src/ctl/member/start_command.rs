//! The command that starts a new member, as `member replace` prints it.
//!
//! Invariant: the command has TLS flags for each `https` URL. Their files are shell variables that
//! must be set, because only the operator knows the paths on the new member's host.

use std::net::IpAddr;

use proto::etcdserverpb as pb;

use super::initial_cluster;
use crate::wire::Address;

/// The inputs for building the command that starts a new member.
pub(super) struct StartCommand<'a> {
    pub(super) name: &'a str,
    pub(super) peer_urls: &'a [String],
    /// The new member's client URLs. If empty, port 2379 on the host of the first peer URL is used.
    pub(super) client_urls: &'a [String],
    /// All members, including the new one.
    pub(super) members: &'a [pb::Member],
    pub(super) id: u64,
    /// Whether `ctl` presents a certificate, which suggests that the members require one.
    pub(super) has_client_certificate: bool,
}

impl StartCommand<'_> {
    /// Returns the start command, preceded by instructions for the operator.
    pub(super) fn text(&self) -> String {
        let Self { name, peer_urls, members, id, .. } = *self;
        let clients = self.client_urls();
        let (listen_peers, peers) = (listen_urls(peer_urls), peer_urls.join(","));
        let (listen_clients, advertised) = (listen_urls(&clients), clients.join(","));
        let mut lines = vec![
            format!("engram server --name {name} --data-dir {name}.engram"),
            format!("--listen-peer-urls {listen_peers} --initial-advertise-peer-urls {peers}"),
            format!("--listen-client-urls {listen_clients} --advertise-client-urls {advertised}"),
        ];
        let mut tls = Vec::new();
        if uses_tls(&clients) {
            tls.push(r#"--cert-file "${CERT_FILE:?}" --key-file "${KEY_FILE:?}""#);
            if self.has_client_certificate {
                tls.push(r#"--trusted-ca-file "${CA_FILE:?}" --client-cert-auth"#);
            }
        }
        if members.iter().any(|member| uses_tls(&member.peer_urls)) {
            tls.push(r#"--peer-cert-file "${PEER_CERT_FILE:?}""#);
            tls.push(r#"--peer-key-file "${PEER_KEY_FILE:?}""#);
            tls.push(r#"--peer-trusted-ca-file "${PEER_CA_FILE:?}" --peer-client-cert-auth"#);
        }
        let variables = match tls.is_empty() {
            true => "",
            false => {
                "set the variables to its certificate files, and check the TLS flags against \
                      another member's;\n"
            }
        };
        lines.extend(tls.into_iter().map(str::to_owned));
        lines.push("--initial-cluster-state existing".to_owned());
        lines.push(format!("--initial-cluster {}", initial_cluster(members, id, name)));
        format!(
            "{variables}start it on its host with an empty data directory (or `etcd` with the same \
             flags):\n\n  {}\n",
            lines.join(" \\\n    ")
        )
    }

    fn client_urls(&self) -> Vec<String> {
        if !self.client_urls.is_empty() {
            return self.client_urls.to_vec();
        }
        let has_tls = self.members.iter().any(|member| uses_tls(&member.client_urls));
        let scheme = if has_tls { "https" } else { "http" };
        let peer = self.peer_urls.first().map(String::as_str).unwrap_or_default();
        let authority = peer.split_once("://").map_or(peer, |(_, rest)| rest);
        let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
        vec![format!("{scheme}://{host}:2379")]
    }
}

fn uses_tls(urls: &[String]) -> bool {
    urls.iter().any(|url| Address::parse(url, false).is_ok_and(|address| address.tls()))
}

/// Returns the URLs to listen on. A member cannot bind a host name, so that becomes 0.0.0.0.
fn listen_urls(advertised: &[String]) -> String {
    let listen = |url: &String| match Address::parse(url, false) {
        Ok(Address::Tcp { host, port, tls })
            if host != "localhost" && host.parse::<IpAddr>().is_err() =>
        {
            format!("{}://0.0.0.0:{port}", if tls { "https" } else { "http" })
        }
        _ => url.clone(),
    };
    let mut urls: Vec<_> = advertised.iter().map(listen).collect();
    urls.dedup();
    urls.join(",")
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::Member;

    use super::StartCommand;

    fn text(peer_scheme: &str, client_scheme: &str) -> String {
        let peer_urls = vec![format!("{peer_scheme}://b.example:2380")];
        let client_urls = vec![format!("{client_scheme}://a.example:2379")];
        let members = [Member { peer_urls: peer_urls.clone(), client_urls, ..Member::default() }];
        let (members, peer_urls) = (&members, &peer_urls);
        let has_client_certificate = true;
        let client_urls = &[];
        StartCommand { name: "b", peer_urls, client_urls, members, id: 0, has_client_certificate }
            .text()
    }

    #[test]
    fn the_command_has_tls_flags_for_the_ports_that_use_tls() {
        for (peers, clients) in [("http", "http"), ("https", "http"), ("http", "https")] {
            let text = text(peers, clients);
            assert_eq!(text.contains(" --peer-cert-file "), peers == "https", "{text}");
            assert_eq!(text.contains(" --cert-file "), clients == "https", "{text}");
            assert_eq!(text.contains(" --client-cert-auth"), clients == "https", "{text}");
            assert!(
                text.contains(&format!("--listen-peer-urls {peers}://0.0.0.0:2380 ")),
                "{text}"
            );
            assert!(text.contains(&format!("-client-urls {clients}://b.example:2379 ")), "{text}");
        }
    }
}
