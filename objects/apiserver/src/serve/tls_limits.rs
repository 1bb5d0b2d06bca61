//! The minimum TLS version, the allowed TLS 1.2 cipher suites and the allowed key exchanges.
//!
//! Invariant: a limit only restricts the set that rustls offers, and an unknown name is rejected.

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};

/// The restrictions on TLS versions and cipher suites. By default a connection may use every
/// version and suite that rustls supports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsLimits {
    only_tls_13: bool,
    /// The allowed cipher suites, by IANA name; empty allows all.
    suites: Vec<String>,
    /// The allowed key exchanges, by IANA number; empty allows all.
    curves: Vec<u16>,
}

/// Cipher suites that kube-apiserver accepts but rustls lacks, because they have no forward secrecy
/// or no authenticated encryption. Their names are accepted so that existing command lines work,
/// but they are never offered.
const NEVER_OFFERED: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
];

/// A TLS flag has an unknown value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TlsLimitsError {
    #[error("unknown tls version {0:?}")]
    Version(String),
    #[error("Cipher suite {0} not supported or doesn't exist")]
    CipherSuite(String),
    #[error("--tls-curve-preferences must list numbers, and at least one of {0:?}")]
    Curves(Vec<u16>),
}

impl TlsLimits {
    /// Parses kube-apiserver's `--tls-min-version` and `--tls-cipher-suites`; both may be empty.
    ///
    /// *Errors*: an unknown name, with kube-apiserver's message.
    pub fn read(version_min: &str, suites: &[String]) -> Result<Self, TlsLimitsError> {
        let only_tls_13 = match version_min {
            // The two oldest versions are accepted as values, but the minimum stays 1.2.
            "" | "VersionTLS10" | "VersionTLS11" | "VersionTLS12" => false,
            "VersionTLS13" => true,
            other => return Err(TlsLimitsError::Version(other.to_owned())),
        };
        let offered: Vec<String> = aws_lc_rs::DEFAULT_CIPHER_SUITES.iter().map(name_of).collect();
        let mut chosen = Vec::new();
        for name in suites {
            let whole = match name.as_str() {
                // Compat: two suites also have legacy short names.
                "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" => format!("{name}_SHA256"),
                "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" => format!("{name}_SHA256"),
                other => other.to_owned(),
            };
            if !offered.contains(&whole) && !NEVER_OFFERED.contains(&whole.as_str()) {
                return Err(TlsLimitsError::CipherSuite(name.clone()));
            }
            chosen.push(whole);
        }
        Ok(TlsLimits { only_tls_13, suites: chosen, curves: Vec::new() })
    }

    /// Adds the values of `--tls-curve-preferences`.
    ///
    /// *Errors*: a value is not a number, or rustls has none of the key exchanges.
    pub fn with_curves(self, numbers: &[String]) -> Result<Self, TlsLimitsError> {
        let offered: Vec<u16> =
            self.provider().kx_groups.iter().map(|it| it.name().into()).collect();
        match numbers.iter().map(|number| number.parse()).collect::<Result<Vec<u16>, _>>() {
            Ok(curves) if curves.is_empty() || curves.iter().any(|it| offered.contains(it)) => {
                Ok(Self { curves, ..self })
            }
            _ => Err(TlsLimitsError::Curves(offered)),
        }
    }

    /// Returns the crypto provider with only the allowed suites. Compat: the TLS 1.3 suites are
    /// always kept.
    pub fn provider(&self) -> CryptoProvider {
        let mut provider = aws_lc_rs::default_provider();
        provider.cipher_suites.retain(|suite| {
            matches!(suite, SupportedCipherSuite::Tls13(_))
                || self.suites.is_empty()
                || self.suites.contains(&name_of(suite))
        });
        if !self.curves.is_empty() {
            provider.kx_groups.retain(|group| self.curves.contains(&group.name().into()));
        }
        provider
    }

    /// Returns the allowed TLS versions.
    pub fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let tls_12 = (!self.only_tls_13).then_some(&version::TLS12);
        [&version::TLS13].into_iter().chain(tls_12).collect()
    }
}

/// Returns the IANA name of a suite. Compat: rustls names the TLS 1.3 suites `TLS13_…` instead.
fn name_of(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replacen("TLS13_", "TLS_", 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(version_min: &str, suites: &[&str]) -> Result<TlsLimits, String> {
        let suites: Vec<String> = suites.iter().map(|name| (*name).to_owned()).collect();
        TlsLimits::read(version_min, &suites).map_err(|error| error.to_string())
    }

    #[test]
    fn offers_only_the_chosen_tls_12_suites_and_all_tls_13_suites() {
        let chosen = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
        let weak = "TLS_RSA_WITH_AES_128_CBC_SHA";
        let limits = read("", &[chosen, weak, "TLS_AES_128_GCM_SHA256"]).expect("known names");
        let names: Vec<String> = limits.provider().cipher_suites.iter().map(name_of).collect();
        let of_12: Vec<_> = names.iter().filter(|name| name.contains("_WITH_")).collect();
        assert_eq!(of_12, [chosen]);
        assert_eq!(names.len(), 4, "{names:?}");
        let all = read("VersionTLS12", &[]).expect("valid").provider().cipher_suites;
        assert_eq!(all.len(), aws_lc_rs::DEFAULT_CIPHER_SUITES.len());
    }

    #[test]
    fn unknown_version_or_suite_is_rejected_with_the_kube_apiserver_message() {
        assert_eq!(read("TLS1.3", &[]), Err("unknown tls version \"TLS1.3\"".to_owned()));
        let fault = "Cipher suite AES not supported or doesn't exist";
        assert_eq!(read("", &["AES"]), Err(fault.to_owned()));
    }
}
