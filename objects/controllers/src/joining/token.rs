//! The bootstrap token with which a machine joins the cluster.

use std::fmt;
use std::str::FromStr;

use credentials::digest::sha256_hex;
use rand::RngExt as _;

use super::api::ClusterEndpoint;

const ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";

/// A bootstrap token of the form `ID.SECRET`, optionally followed by `.DIGEST`.
#[derive(Clone)]
pub struct JoinToken {
    pub(super) id: String,
    pub(super) secret: String,
    /// The digest of the cluster's CA. Without it, another holder of the token could impersonate
    /// the cluster.
    pub(super) ca_digest: Option<String>,
}

impl JoinToken {
    pub(super) fn random() -> Self {
        let letter = |_| char::from(ALPHABET[rand::rng().random_range(0..ALPHABET.len())]);
        let generate = |length: usize| -> String { (0..length).map(letter).collect() };
        Self { id: generate(6), secret: generate(16), ca_digest: None }
    }

    /// Returns a new token for a cluster that will publish this CA file.
    pub fn generate_for(ca_pem: Vec<u8>) -> Self {
        let ca_data = ClusterEndpoint::new(String::new(), ca_pem).ca_data;
        Self { ca_digest: Some(sha256_hex(ca_data.as_bytes())), ..Self::random() }
    }

    /// Returns the bearer token that the API server checks, which is `ID.SECRET` without the
    /// digest.
    pub fn bearer(&self) -> String {
        format!("{}.{}", self.id, self.secret)
    }
}

impl FromStr for JoinToken {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim_start_matches('\u{feff}').trim().to_lowercase();
        let parts: Vec<&str> = text.split('.').collect();
        let lengths: Vec<usize> = parts.iter().map(|part| part.len()).collect();
        let is_plain = parts.concat().bytes().all(|byte| ALPHABET.contains(&byte));
        if !is_plain || !matches!(lengths[..], [6, 16] | [6, 16, 64]) {
            return Err(if parts[0] == "server" {
                "this is a server's token, which cannot join a worker: run `engram cluster token \
                 node` on a server"
            } else {
                "the token is invalid: copy the whole line that `engram cluster token node` prints"
            });
        }
        let ca_digest = parts.get(2).map(|digest| (*digest).to_owned());
        Ok(Self { id: parts[0].to_owned(), secret: parts[1].to_owned(), ca_digest })
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.bearer())?;
        self.ca_digest.iter().try_for_each(|digest| write!(f, ".{digest}"))
    }
}
