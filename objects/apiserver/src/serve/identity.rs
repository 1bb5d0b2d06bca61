//! Collects the server's credentials from the flags and the certificate folder.
//!
//! Invariant: no credential is generated or trusted in place of one that the operator has provided.
//! If the operator provides a serving certificate, a client CA and a signing key, the folder is not
//! even created.

use std::path::PathBuf;
use std::sync::Arc;

use credentials::TrustedCertificates;
use credentials::reload::{FileError, PairFiles, Reloading};
use rustls::sign::CertifiedKey;

use super::front_proxy::FrontProxyOptions;
use super::issuance::{FolderContent, Issuance};
use super::server::{Options, ServeError};
use super::{pki, private_file};
use crate::access::authn::Authenticator;
use crate::access::client_certificate::ClientCaFiles;
use crate::access::tokens::Tokens;
use crate::aggregation::Aggregator;
use crate::calls::NodeCaller;
use crate::rest::CertificateExpiries;

/// The credentials of the server and of its first clients.
#[derive(Debug)]
pub(super) struct ServerIdentity {
    /// The content of the certificate folder at startup.
    pub(super) folder: FolderContent,
    pub(super) serving: Arc<Reloading<CertifiedKey>>,
    pub(super) client_cas: ClientCaFiles,
    pub(super) front_proxy: FrontProxyOptions,
    /// The client certificate that is presented to extension servers.
    proxy_client: Option<Arc<Reloading<CertifiedKey>>>,
    /// The generated key for signing service account tokens; empty if a flag provides the key.
    pub(super) token_key: String,
}

impl ServerIdentity {
    pub(super) fn load(options: &Options, issuance: &Issuance) -> Result<Self, ServeError> {
        let cert_dir = &options.cert_dir;
        let flags =
            options.serving.clone().map(|(certificate, key)| PairFiles { certificate, key });
        let provided = flags.map(follow_pair).transpose()?;
        if provided.is_none() {
            // A failure is reported when the first file is written.
            drop(private_file::make_folder(cert_dir));
        }
        // Lock the folder, because servers that share it may start together. Errors are ignored,
        // since not every file system supports locks.
        let _lock = std::fs::File::open(cert_dir).and_then(|file| file.lock().map(|()| file));
        let folder = issuance.run(provided.as_ref().map(|it| it.current()).as_deref())?;
        let generated = || follow_pair(pki::pair_files(cert_dir, "apiserver"));
        let front_proxy = options.front_proxy.completed(cert_dir);
        let own_ca = folder.is_client_ca.then(|| cert_dir.join("ca.crt"));
        let client_cas = ClientCaFiles {
            users: follow_user_cas(own_ca, options.client_ca.clone())?,
            proxies: follow_cas(front_proxy.headers.iter().map(|it| it.ca.clone()).collect())?,
        };
        let token_key = options.tokens.signing_key.is_none().then(|| pki::token_key(cert_dir));
        Ok(ServerIdentity {
            folder,
            serving: provided.map_or_else(generated, Ok)?,
            client_cas,
            proxy_client: front_proxy.client.clone().map(follow_pair).transpose()?,
            front_proxy,
            token_key: token_key.transpose()?.unwrap_or_default(),
        })
    }

    pub(super) fn authenticator(&self, options: &Options) -> Result<Authenticator, ServeError> {
        let tokens = options.token_file.as_deref().map(Tokens::read).transpose()?;
        let (cas, headers) = (self.client_cas.clone(), self.front_proxy.headers.clone());
        Ok(Authenticator::new(tokens.unwrap_or_default(), cas, headers, options.anonymous))
    }

    pub(super) fn aggregator(&self) -> Arc<Aggregator> {
        Arc::new(Aggregator::new(self.proxy_client.clone(), self.front_proxy.forwards_redirects))
    }

    /// Lists every certificate file that the server uses.
    pub(super) fn expiries(&self, options: &Options, nodes: &NodeCaller) -> CertificateExpiries {
        let mut all = CertificateExpiries::default();
        all.add("client", "server", &self.serving);
        all.add("client", "ca", &self.client_cas.users);
        all.add("front-proxy", "ca", &self.client_cas.proxies);
        all.add("kubelet", "client", &nodes.pools);
        if let Some(files) = &self.proxy_client {
            all.add("front-proxy", "client", files);
        }
        if let Some(files) = &options.store_tls.config {
            all.add("etcd", "client", files);
        }
        all
    }
}

fn follow_pair(files: PairFiles) -> Result<Arc<Reloading<CertifiedKey>>, FileError> {
    Reloading::new(move |reader| reader.read_pair(&files))
}

/// Loads and reloads the client CAs. The folder's own CA is read only once, because only startup
/// decides whether it may sign for users.
fn follow_user_cas(
    own: Option<PathBuf>,
    provided: Option<PathBuf>,
) -> Result<Arc<Reloading<TrustedCertificates>>, FileError> {
    let own = own.filter(|path| Some(path) != provided.as_ref());
    let paths: Vec<PathBuf> = own.iter().cloned().chain(provided).collect();
    Reloading::new(move |reader| {
        own.iter().try_for_each(|path| reader.pin_content(path))?;
        reader.read_cas(&paths)
    })
}

fn follow_cas(paths: Vec<PathBuf>) -> Result<Arc<Reloading<TrustedCertificates>>, FileError> {
    Reloading::new(move |reader| reader.read_cas(&paths))
}
