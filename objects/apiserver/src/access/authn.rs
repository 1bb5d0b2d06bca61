//! Authentication: by proxy headers, client certificate or bearer token; otherwise anonymous.
//!
//! Invariants: an invalid credential is refused, even if anonymous access is on; a certificate from
//! an unknown CA does not fail the handshake, but does not authenticate.
//! Compat: kube-apiserver's x509 (CN is the user, O its groups) and static-token authenticators.
//!
//! Must not know: any sort of token whose owner stands in an object; each is a [`TokenCheck`].

use std::sync::Arc;

use async_trait::async_trait;
use http::HeaderMap;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::front_proxy::RequestHeaders;
use super::tokens::Tokens;
use super::user::{CREDENTIAL_ID, User};

/// What a connection's client showed in the handshake.
#[derive(Debug, Clone, Default)]
pub(crate) enum ClientCertificates {
    /// No certificate.
    #[default]
    Nothing,
    /// One that a CA of ours signed.
    Certificate(User),
    /// One that is worth nothing.
    BadCertificate,
    /// That of a proxy that may name users, and what it is worth in a request that names none.
    FrontProxy(Box<ClientCertificates>),
}

/// A credential that is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BadCredential;

/// The owner of a token, and the requested audiences that it is valid for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenOwner {
    pub(crate) user: User,
    pub(crate) audiences: Vec<String>,
}

/// Knows one sort of token.
#[async_trait]
pub(crate) trait TokenCheck: std::fmt::Debug + Send + Sync {
    /// Whose token it is, if it is for one of the audiences. None for a token of another sort.
    ///
    /// *Errors*: what is wrong with a token of this sort.
    async fn owner(&self, token: &str, audiences: &[String]) -> Result<Option<TokenOwner>, String>;
}

/// Authenticates requests.
#[derive(Debug)]
pub(crate) struct Authenticator {
    tokens: Tokens,
    checks: Vec<Arc<dyn TokenCheck>>,
    /// The audiences that this server accepts.
    audiences: Vec<String>,
    /// Whether requests without a credential are accepted as anonymous.
    anonymous: bool,
    verifier: Arc<dyn ClientCertVerifier>,
    front_proxy: Option<(RequestHeaders, Arc<dyn ClientCertVerifier>)>,
}

impl Authenticator {
    /// Of the tokens, and of the CAs that sign clients' certificates.
    pub(crate) fn new(
        tokens: Tokens,
        client_cas: Vec<CertificateDer<'static>>,
        anonymous: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        let verifier = verifier_of(client_cas, provider)?;
        let (checks, audiences) = (Vec::new(), Vec::new());
        Ok(Authenticator { tokens, checks, audiences, anonymous, verifier, front_proxy: None })
    }

    /// Also trusts the headers of proxies whose certificates these CAs signed.
    pub(crate) fn with_front_proxy(
        self,
        headers: RequestHeaders,
        cas: Vec<CertificateDer<'static>>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, Error> {
        Ok(Authenticator { front_proxy: Some((headers, verifier_of(cas, provider)?)), ..self })
    }

    /// The headers in which proxies name users.
    pub(crate) fn request_headers(&self) -> Option<&RequestHeaders> {
        self.front_proxy.as_ref().map(|(headers, _)| headers)
    }

    /// The same with more sorts of tokens; `audiences` are the names of this server in them.
    pub(crate) fn with_checks(
        self,
        checks: Vec<Arc<dyn TokenCheck>>,
        audiences: Vec<String>,
    ) -> Self {
        Authenticator { checks, audiences, ..self }
    }

    /// For the handshake: takes any certificate whose key the client has.
    pub(crate) fn handshake_verifier(&self) -> Arc<dyn ClientCertVerifier> {
        // Go's clients show a certificate only to a server that names its CA.
        let all = self.front_proxy.iter().map(|(_, verifier)| verifier).chain([&self.verifier]);
        let cas = all.flat_map(|verifier| verifier.root_hint_subjects()).cloned().collect();
        Arc::new(AnyCertificate(Arc::clone(&self.verifier), cas))
    }

    /// What a certificate is worth; asked once for each connection.
    pub(crate) fn shown(&self, chain: Option<&[CertificateDer<'_>]>) -> ClientCertificates {
        let Some([leaf, intermediates @ ..]) = chain else { return ClientCertificates::Nothing };
        let owner_by = |verifier: &Arc<dyn ClientCertVerifier>| {
            verifier.verify_client_cert(leaf, intermediates, UnixTime::now()).ok()?;
            owner(leaf)
        };
        let shown = owner_by(&self.verifier)
            .map_or(ClientCertificates::BadCertificate, ClientCertificates::Certificate);
        let is_proxy = self.front_proxy.as_ref().is_some_and(|(headers, verifier)| {
            let names = &headers.allowed_names;
            owner_by(verifier).is_some_and(|it| names.is_empty() || names.contains(&it.name))
        });
        if is_proxy { ClientCertificates::FrontProxy(Box::new(shown)) } else { shown }
    }

    /// Authenticates a request. *Errors*: all its credentials are invalid, or a required one is
    /// missing.
    pub(crate) async fn user(
        &self,
        mut shown: &ClientCertificates,
        headers: &HeaderMap,
        authorization: Option<&str>,
    ) -> Result<User, BadCredential> {
        if let ClientCertificates::FrontProxy(otherwise) = shown {
            match self.request_headers().and_then(|names| names.user(headers)) {
                Some(user) => return Ok(user),
                None => shown = otherwise,
            }
        }
        if let ClientCertificates::Certificate(user) = shown {
            return Ok(user.clone());
        }
        let token = authorization.and_then(|header| {
            let (scheme, token) = header.trim().split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
        });
        match (token, shown) {
            (Some(token), _) if !token.is_empty() => match self.token(token, &[]).await {
                Ok(owner) => Ok(owner.user),
                Err(fault) => {
                    tracing::debug!(fault, "a token is refused");
                    Err(BadCredential)
                }
            },
            (_, ClientCertificates::BadCertificate) => Err(BadCredential),
            _ if !self.anonymous => Err(BadCredential),
            _ => Ok(User::anonymous()),
        }
    }

    /// Authenticates a token for one of the audiences; an empty list means this server.
    ///
    /// *Errors*: what is wrong with the token, in Kubernetes' words.
    pub(crate) async fn token(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<TokenOwner, String> {
        let audiences = if audiences.is_empty() { &self.audiences } else { audiences };
        let known = audiences.iter().filter(|one| self.audiences.contains(one));
        let for_us: Vec<String> = known.cloned().collect();
        if let Some(user) = self.tokens.user(token)
            && (!for_us.is_empty() || audiences.is_empty())
        {
            return Ok(TokenOwner { user: user.clone().authenticated(), audiences: for_us });
        }
        const INVALID: &str = "invalid bearer token";
        let mut answer = INVALID.to_owned();
        for check in &self.checks {
            match check.owner(token, audiences).await {
                Ok(Some(owner)) => {
                    return Ok(TokenOwner { user: owner.user.authenticated(), ..owner });
                }
                Ok(None) => {}
                Err(fault) => answer = format!("[{INVALID}, {fault}]"),
            }
        }
        Err(answer)
    }
}

fn verifier_of(
    cas: Vec<CertificateDer<'static>>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(ca)?;
    }
    let builder =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider));
    builder.build().map_err(|error| Error::General(error.to_string()))
}

fn owner(leaf: &CertificateDer<'_>) -> Option<User> {
    let (_, certificate) = X509Certificate::from_der(leaf).ok()?;
    let subject = certificate.subject();
    let name = subject.iter_common_name().next()?.as_str().ok()?.to_owned();
    let groups = subject.iter_organization().filter_map(|group| group.as_str().ok());
    let groups = groups.map(str::to_owned).collect();
    let mut id = "X509SHA256=".to_owned();
    for byte in Sha256::digest(leaf) {
        id.push_str(&format!("{byte:02x}"));
    }
    let extra = vec![(CREDENTIAL_ID.to_owned(), vec![id])];
    Some(User { name, groups, extra, ..User::default() }.authenticated())
}

/// Leaves the judgement of the chain for later, where there is a way to say what is wrong.
#[derive(Debug)]
struct AnyCertificate(Arc<dyn ClientCertVerifier>, Vec<DistinguishedName>);

impl ClientCertVerifier for AnyCertificate {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.1
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
