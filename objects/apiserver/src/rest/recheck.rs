//! Rejects revoked credentials, and ends a connection whose credential is revoked, whose
//! certificate expires, or whose CA or token key is retired. kube-apiserver authenticates a request
//! only at its start, so all of this applies only to a server that has a [`DenyList`].
//!
//! Invariant: the socket itself fails, so every kind of stream ends, also after a protocol upgrade.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::Context;
use std::time::Duration;

use api_base::access::authn::{BadCredential, TokenAnnotation};
use api_base::access::client_certificate::{ClientCaFiles, ClientCas, ClientCertificates};
use api_base::access::headers;
use api_base::access::issuer::Issuer;
use api_base::access::user::{CREDENTIAL_ID, User};
use credentials::{Purpose, Token};
use futures::task::AtomicWaker;
use http::request::Parts;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};
use schema::Value;

use super::request_info::Peer;
use super::state::ApiState;
use crate::authenticators::split_token;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
pub(super) const REVOKED: &str = "the credential has been revoked";

/// The credentials that a server rejects although they are valid. The methods must not block.
pub trait DenyList: std::fmt::Debug + Send + Sync {
    /// Returns whether a client certificate is revoked. `digest` is its SHA-256 in hexadecimal.
    fn denies_certificate(&self, user: &str, digest: &str) -> bool;

    /// Returns whether the tokens that are bound to a node or to its pods are revoked.
    fn denies_node(&self, node: &str) -> bool;
}

/// The sources that decide whether a credential is still accepted.
pub(crate) struct ClientTrust {
    deny_list: Arc<dyn DenyList>,
    cas: ClientCaFiles,
    issuer: Arc<Issuer>,
}

/// Follows the credentials that are in use on one connection.
pub(super) struct ConnectionRecheck {
    trust: Arc<ClientTrust>,
    chain: Arc<[CertificateDer<'static>]>,
    /// The CAs that last verified the chain, and its expiry in seconds of Unix time.
    verified: Arc<Mutex<Option<(ClientCas, i64)>>>,
    open: Mutex<Vec<Weak<OnceLock<AcceptedCredential>>>>,
    /// The latest request, which stands for an idle or an upgraded connection.
    latest: Mutex<CredentialSlot>,
    has_ended: AtomicBool,
    waker: AtomicWaker,
}

type CredentialSlot = Arc<OnceLock<AcceptedCredential>>;

/// Keeps the credential of a request under the recheck, until all clones are dropped.
#[derive(Clone)]
pub(super) struct RequestRecheck {
    connection: Arc<ConnectionRecheck>,
    credential: CredentialSlot,
}

struct AcceptedCredential {
    user: User,
    has_certificate: bool,
    /// The bearer token, if this cluster has signed it.
    token: Option<String>,
    /// The key set with which the recheck last verified the token.
    token_keys: Mutex<Value>,
}

impl ApiState {
    /// Authenticates a request, and passes its credential to the recheck of its connection.
    pub(super) async fn identify(
        &self,
        head: &Parts,
        presented: &ClientCertificates,
    ) -> Result<(User, Option<TokenAnnotation>), BadCredential> {
        let authentication = self.authenticator.user(presented, &head.headers, head.uri.path());
        let Some(RequestRecheck { connection, credential }) = head.extensions.get() else {
            return authentication.await;
        };
        // Order: the keys are consulted first, so that a key that is retired meanwhile is noticed.
        let has_certificate = connection.has_trusted_certificate();
        let header = headers::first(&head.headers, "authorization").unwrap_or_default();
        let bearer = header.trim().split(' ').nth(1);
        let token = bearer.filter(|it| connection.trust.has_signed(it));
        let outcome = authentication.await;
        if let Some((token_id, _)) = bearer.and_then(split_token) {
            log_join_token(head, token_id, outcome.is_ok());
        }
        let (user, annotation) = outcome?;
        if self.is_revoked(&user) {
            return Err(BadCredential);
        }
        credential.get_or_init(|| AcceptedCredential {
            user: user.clone(),
            has_certificate,
            token: token.map(str::to_owned),
            token_keys: Mutex::default(),
        });
        *connection.latest.lock() = Arc::clone(credential);
        Ok((user, annotation))
    }

    /// Returns whether the credential that a user's extra values describe is revoked.
    pub(super) fn is_revoked(&self, user: &User) -> bool {
        self.trust.as_ref().is_some_and(|trust| trust.denies(user))
    }
}

impl ClientTrust {
    pub(crate) fn new(
        deny_list: Arc<dyn DenyList>,
        cas: &ClientCaFiles,
        issuer: Arc<Issuer>,
    ) -> Arc<Self> {
        Arc::new(Self { deny_list, cas: cas.clone(), issuer })
    }

    fn denies(&self, user: &User) -> bool {
        user.extra.iter().any(|(key, values)| match key.as_str() {
            CREDENTIAL_ID => values
                .iter()
                .filter_map(|id| id.strip_prefix("X509SHA256="))
                .any(|digest| self.deny_list.denies_certificate(&user.name, digest)),
            NODE_NAME => values.iter().any(|node| self.deny_list.denies_node(node)),
            _ => false,
        })
    }

    fn has_signed(&self, token: &str) -> bool {
        Token::read(token).is_some_and(|token| self.issuer.verify(&token).is_ok())
    }
}

impl ConnectionRecheck {
    /// Creates a recheck that has no task of its own.
    pub(super) fn new(trust: Arc<ClientTrust>, chain: Arc<[CertificateDer<'static>]>) -> Self {
        Self {
            trust,
            chain,
            verified: Arc::default(),
            open: Mutex::default(),
            latest: Mutex::default(),
            has_ended: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }
    }

    /// Returns a separate recheck that shares the verification of the certificate.
    pub(super) fn fork(&self) -> Arc<Self> {
        let fresh = Self::new(Arc::clone(&self.trust), Arc::clone(&self.chain));
        Arc::new(Self { verified: Arc::clone(&self.verified), ..fresh })
    }

    /// Runs the recheck in the caller's task, until a credential is no longer accepted.
    pub(super) async fn wait_until_rejected(&self) {
        while self.check_credentials() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Starts the recheck, which runs until the result is dropped.
    pub(super) fn start(trust: Arc<ClientTrust>, chain: &[CertificateDer<'static>]) -> Arc<Self> {
        let recheck = Arc::new(Self::new(trust, chain.into()));
        let weak = Arc::downgrade(&recheck);
        tokio::spawn(async move {
            while weak.upgrade().is_some_and(|recheck| recheck.check_credentials()) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        });
        recheck
    }

    pub(super) fn begin_request(self: &Arc<Self>) -> RequestRecheck {
        let credential = CredentialSlot::default();
        self.open.lock().push(Arc::downgrade(&credential));
        RequestRecheck { connection: Arc::clone(self), credential }
    }

    /// Fails once the connection must end. Otherwise the task is woken at that time.
    pub(super) fn ensure_open(&self, context: &Context<'_>) -> io::Result<()> {
        self.waker.register(context.waker());
        match self.has_ended.load(Ordering::Acquire) {
            true => Err(io::Error::other("the client's credential is no longer accepted")),
            false => Ok(()),
        }
    }

    /// Returns whether all credentials are still accepted, and otherwise ends the connection.
    fn check_credentials(&self) -> bool {
        self.open.lock().retain(|slot| slot.strong_count() > 0);
        let open: Vec<_> = self.open.lock().iter().filter_map(Weak::upgrade).collect();
        let keys = OnceLock::new();
        let Some(lost) =
            open.iter().filter_map(|slot| slot.get()).find(|it| !self.accepts(it, &keys))
        else {
            return true;
        };
        let user = &lost.user.name;
        tracing::info!(user, "closed a connection whose credential is no longer accepted");
        self.has_ended.store(true, Ordering::Release);
        self.waker.wake();
        false
    }

    fn accepts(&self, credential: &AcceptedCredential, keys: &OnceLock<Value>) -> bool {
        let has_valid_key = credential.token.as_ref().is_none_or(|token| {
            let keys = keys.get_or_init(|| self.trust.issuer.key_set());
            if *credential.token_keys.lock() == *keys {
                return true;
            }
            credential.token_keys.lock().clone_from(keys);
            self.trust.has_signed(token)
        });
        has_valid_key
            && !self.trust.denies(&credential.user)
            && (!credential.has_certificate || self.has_trusted_certificate())
    }

    /// Returns whether the connection has the certificate of a user or of a front proxy.
    fn has_trusted_certificate(&self) -> bool {
        let Some((leaf, issuers)) = self.chain.split_first() else { return false };
        let files = &self.trust.cas;
        let cas = files.current();
        let mut verified = self.verified.lock();
        if verified.as_ref().is_none_or(|(former, _)| !former.is_same(&cas)) {
            let certificate = [&files.users, &files.proxies].into_iter().find_map(|file| {
                file.current().verify(leaf, issuers, Purpose::Client, UnixTime::now()).ok()
            });
            *verified = certificate.map(|it| (cas, it.validity.end));
        }
        verified.as_ref().is_some_and(|(_, end_s)| jiff::Timestamp::now().as_second() < *end_s)
    }
}

/// Logs a request with a bootstrap token. Anyone can cause a rejection, so at most one of those is
/// logged in a second.
fn log_join_token(head: &Parts, token_id: &str, is_accepted: bool) {
    static REJECTED_AT_S: AtomicI64 = AtomicI64::new(0);
    let remote = head.extensions.get::<Peer>().map(|peer| peer.0.to_string());
    let request = format!("{:.16} {:.200}", head.method.as_str(), head.uri.path());
    let now_s = jiff::Timestamp::now().as_second();
    if is_accepted {
        tracing::info!(token_id, remote, request, "a worker's join token was used");
    } else if REJECTED_AT_S.swap(now_s, Ordering::Relaxed) != now_s {
        tracing::warn!(token_id, remote, request, "a worker's join token was rejected");
    }
}
