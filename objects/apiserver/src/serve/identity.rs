//! Collects the server's credentials from the flags and the certificate folder.
//!
//! Invariant: nothing is generated or trusted that the operator has provided. With a serving
//! certificate, a client CA and a signing key of the operator's, the folder is not even created.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;

use super::front_proxy::FrontProxyOptions;
use super::kubeconfig::Kubeconfig;
use super::pki::{self, PemPair, Pki, PkiError};
use super::server::{Options, ServeError, url_of};
use super::tls_limits::TlsLimits;
use crate::access::authn::Authenticator;
use crate::access::client_certificate::ClientCas;
use crate::access::tokens::Tokens;
use crate::access::user::{MASTERS, User};
use crate::registry::Cidr;

/// The credentials of the server and of its first clients. Parts that are not in use are empty.
#[derive(Debug, Default)]
pub(super) struct ServerIdentity {
    /// The CA of the folder.
    pub(super) ca: PemPair,
    /// The certificates with which clients verify the server, as PEM.
    pub(super) server_cas: String,
    /// All CAs of client certificates, as PEM.
    pub(super) client_cas: String,
    pub(super) front_proxy: FrontProxyOptions,
    pub(super) token_key: String,
    pub(super) controllers: Option<Kubeconfig>,
    serving: PemPair,
    /// The files of the serving certificate and of its key, for messages.
    serving_paths: [String; 2],
}

impl ServerIdentity {
    pub(super) fn load(
        options: &Options,
        cidr: Cidr,
        address: SocketAddr,
    ) -> Result<Self, ServeError> {
        // In parallel with the other certificates, because each new file waits for the disk.
        std::thread::scope(|scope| {
            let front_proxy = scope.spawn(|| options.front_proxy.completed(&options.cert_dir));
            let identity = Self::load_main(options, cidr, address)?;
            let front_proxy = front_proxy.join().expect("making certificates does not panic")?;
            Ok(ServerIdentity { front_proxy, ..identity })
        })
    }

    fn load_main(options: &Options, cidr: Cidr, address: SocketAddr) -> Result<Self, ServeError> {
        let folder = &options.cert_dir;
        let in_folder = || (folder.join("apiserver.crt"), folder.join("apiserver.key"));
        let (path, key_path) = options.serving.clone().unwrap_or_else(in_folder);
        let serving_paths = [&path, &key_path].map(|path| path.display().to_string());
        let mut identity = ServerIdentity { serving_paths, ..Self::default() };
        let provided = match options.serving {
            Some(_) => Some(PemPair { certificate: pki::read(&path)?, key: pki::read(&key_path)? }),
            None => pki::foreign_pair(folder, "apiserver")?,
        };
        if let Some(path) = &options.client_ca {
            let name = path.display().to_string();
            identity.client_cas = pki::plain_certificates(&pki::read(path)?, &name)?;
        }
        let needs_ca =
            provided.is_none() || options.client_ca.is_none() || options.kubelets.generates_client;
        let pki = needs_ca.then(|| Pki::open(folder, "ca")).transpose()?;
        identity.serving = match (provided, &pki) {
            (None, Some(pki)) => pki.server(&host_names(options, cidr, address))?,
            (provided, _) => provided.unwrap_or_default(),
        };
        let chain = &identity.serving.certificate;
        if !pki.as_ref().is_some_and(|pki| pki.has_signed(chain)) {
            identity.server_cas = pki::plain_certificates(chain, &identity.serving_paths[0])?;
        }
        if let Some(pki) = pki {
            identity.ca = pki.ca();
            identity.server_cas.insert_str(0, &identity.ca.certificate);
            if pki.is_own() {
                identity.client_cas.insert_str(0, &identity.ca.certificate);
                identity.write_kubeconfigs(&pki, options, address)?;
            }
        }
        if options.tokens.signing_key.is_none() {
            identity.token_key = pki::token_key(folder)?;
        }
        Ok(identity)
    }

    fn write_kubeconfigs(
        &mut self,
        pki: &Pki,
        options: &Options,
        address: SocketAddr,
    ) -> Result<(), ServeError> {
        let kubeconfig = |name: &str, file: &str, user: User| match pki.client(file, &user) {
            Ok(client) => {
                Kubeconfig::new(name, url_of(address), &self.server_cas, &client).map(Some)
            }
            Err(error @ PkiError::Missing(..)) => {
                tracing::warn!(%error, "a kubeconfig is not written");
                Ok(None)
            }
            Err(error) => Err(error),
        };
        let admin = kubeconfig("admin", "admin", User::named("engram-admin", MASTERS))?;
        let user = User { name: "system:kube-controller-manager".to_owned(), ..User::default() };
        self.controllers = kubeconfig("controllers", "controller-manager", user)?;
        if let Some(path) = &options.kubeconfig {
            write(admin.as_ref(), path)?;
            write(self.controllers.as_ref(), &options.cert_dir.join("controllers.kubeconfig"))?;
        }
        Ok(())
    }

    pub(super) fn authenticator(&self, options: &Options) -> Result<Authenticator, ServeError> {
        let tokens = options.token_file.as_deref().map(Tokens::read).transpose()?;
        let cas = credentials::pem::certificates(self.client_cas.as_bytes()).unwrap_or_default();
        let authenticator =
            Authenticator::new(tokens.unwrap_or_default(), ClientCas::new(cas)?, options.anonymous);
        let Some(headers) = &self.front_proxy.headers else { return Ok(authenticator) };
        let cas = pki::certificates(&headers.ca, "--requestheader-client-ca-file")?;
        Ok(authenticator.with_front_proxy(headers.clone(), ClientCas::new(cas)?))
    }

    pub(super) fn tls(
        &self,
        authenticator: &Authenticator,
        limits: &TlsLimits,
    ) -> Result<Arc<ServerConfig>, ServeError> {
        let chain = pki::certificates(&self.serving.certificate, &self.serving_paths[0])?;
        let key = pki::private_key(&self.serving.key, &self.serving_paths[1])?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(limits.provider()))
            .with_protocol_versions(&limits.versions())?
            .with_client_cert_verifier(authenticator.handshake_verifier())
            .with_single_cert(chain, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

fn write(kubeconfig: Option<&Kubeconfig>, path: &Path) -> Result<(), ServeError> {
    let written = kubeconfig.map_or(Ok(()), |kubeconfig| kubeconfig.write(path));
    written.map_err(|source| ServeError::Kubeconfig { path: path.display().to_string(), source })
}

fn host_names(options: &Options, cidr: Cidr, address: SocketAddr) -> Vec<String> {
    let mut names: Vec<String> = [
        "localhost",
        "kubernetes",
        "kubernetes.default",
        "kubernetes.default.svc",
        "kubernetes.default.svc.cluster.local",
        "127.0.0.1",
        "::1",
    ]
    .map(str::to_owned)
    .to_vec();
    names.push(cidr.first().to_string());
    if !address.ip().is_unspecified() {
        names.push(address.ip().to_string());
    }
    names.extend(options.advertise.map(|ip| ip.to_string()));
    names.extend(options.names.iter().cloned());
    names.sort();
    names.dedup();
    names
}
