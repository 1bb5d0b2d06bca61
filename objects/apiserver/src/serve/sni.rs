//! Selects the serving certificate by the server name in a client's TLS handshake (SNI).

use std::sync::Arc;

use credentials::Certificate;
use credentials::names::AlternativeName;
use credentials::reload::{FileError, PairFiles, Reloading};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// A serving certificate for certain server names.
#[derive(Debug)]
pub struct SniCertificate {
    pair: Arc<CertifiedKey>,
    names: Vec<String>,
    /// Whether the names come from the certificate, because the operator gave none.
    has_implicit_names: bool,
}

/// The default serving certificate, and the certificates for certain names.
#[derive(Debug)]
pub(super) struct ServingCertificates {
    pub(super) default: Arc<Reloading<CertifiedKey>>,
    pub(super) named: Vec<Arc<Reloading<SniCertificate>>>,
}

impl SniCertificate {
    /// Loads and reloads a pair for `names`, or for the certificate's own names if there are none.
    ///
    /// *Errors*: the files do not hold a certificate and its key.
    pub fn follow(files: PairFiles, names: Vec<String>) -> Result<Arc<Reloading<Self>>, FileError> {
        Reloading::new(move |reader| {
            let pair = Arc::new(reader.read_pair(&files)?);
            let has_implicit_names = names.is_empty();
            let names = if has_implicit_names { list_names(&pair) } else { names.clone() };
            Ok(Self { pair, names, has_implicit_names })
        })
    }
}

impl ServingCertificates {
    /// Returns the first pair for a name. Compat: names that the operator gave take precedence.
    fn find(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let all = self.named.iter().map(|files| files.current());
        let matching = all.filter(|it| it.names.iter().any(|own| own.eq_ignore_ascii_case(name)));
        matching.min_by_key(|it| it.has_implicit_names).map(|it| Arc::clone(&it.pair))
    }
}

impl ResolvesServerCert for ServingCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = hello.server_name().and_then(|name| {
            let domain = name.trim_start_matches(|letter| letter != '.');
            self.find(name).or_else(|| self.find(&format!("*{domain}")))
        });
        named.or_else(|| self.default.resolve(hello))
    }
}

fn list_names(pair: &CertifiedKey) -> Vec<String> {
    let leaf = pair.cert.first().and_then(|der| Certificate::from_der(der));
    let Some(leaf) = leaf else { return Vec::new() };
    let hosts = leaf.names.into_iter().filter_map(|name| match name {
        AlternativeName::Dns(host) => Some(host),
        _ => None,
    });
    hosts.chain([leaf.subject.common_name().to_owned()]).collect()
}
