//! Collects the server's credentials from the flags and the certificate folder.
//!
//! Invariant: no credential is generated or trusted in place of one that the operator has provided.
//! If the operator provides a serving certificate, a client CA and a signing key, the folder is not
//! even created.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_base::access::authn::Authenticator;
use api_base::access::client_certificate::ClientCaFiles;
use api_base::access::tokens::Tokens;
use api_base::access::user::{MASTERS, User};
use api_base::calls::NodeCaller;
use credentials::TrustedCertificates;
use credentials::reload::{FileError, PairFiles, Reloading};
use rustls::sign::CertifiedKey;

use super::front_proxy::{self, FrontProxyOptions};
use super::issuance::{FolderContent, Issuance};
use super::options::Options;
use super::pki;
use super::server::ServeError;
use crate::aggregation::Aggregator;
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
}

impl ServerIdentity {
    pub(super) fn load(options: &Options, issuance: &Issuance) -> Result<Self, ServeError> {
        let cert_dir = &options.cert_dir;
        let flags =
            options.serving.clone().map(|(certificate, key)| PairFiles { certificate, key });
        let provided = flags.map(follow_pair).transpose()?;
        if provided.is_none() {
            // A failure is reported when the first file is written.
            drop(durable::make_folder(cert_dir));
        }
        // Lock the folder, because servers that share it may start together. Errors are ignored,
        // since not every file system supports locks.
        let _lock = std::fs::File::open(cert_dir).and_then(|file| file.lock().map(|()| file));
        let folder = issuance.run(provided.as_ref().map(|it| it.current()).as_deref())?;
        let generated = || follow_pair(pki::pair_files(cert_dir, "apiserver"));
        let front_proxy = options.front_proxy.completed(cert_dir);
        let own_ca = folder.is_client_ca.then_some("ca");
        let own_proxy_ca = front_proxy.generates.then_some(front_proxy::CA);
        let proxy_ca = front_proxy.headers.as_ref().map(|it| it.ca.clone());
        let client_cas = ClientCaFiles {
            users: follow_cas(cert_dir, own_ca, options.client_ca.clone())?,
            proxies: follow_cas(
                cert_dir,
                own_proxy_ca,
                proxy_ca.filter(|_| own_proxy_ca.is_none()),
            )?,
        };
        let (users, proxies) = (client_cas.users.current(), client_cas.proxies.current());
        if front_proxy.headers.as_ref().is_some_and(|it| it.is_ambiguous(&users, &proxies)) {
            return Err(ServeError::Option(front_proxy::SHARED_CA.to_owned()));
        }
        if options.tokens.signing_key.is_none() {
            pki::create_token_key(cert_dir)?;
        }
        Ok(ServerIdentity {
            folder,
            serving: provided.map_or_else(generated, Ok)?,
            client_cas,
            proxy_client: front_proxy.client.clone().map(follow_pair).transpose()?,
            front_proxy,
        })
    }

    /// Returns the task that keeps the folder's certificates valid.
    pub(super) fn keep_renewed(&self, issuance: Issuance) -> impl Future<Output = ()> + use<> {
        let (serving, cas) = (Arc::clone(&self.serving), self.client_cas.clone());
        issuance.keep_renewed(serving, cas, self.folder.renew_at_s, self.folder.ca.clone())
    }

    pub(super) fn authenticator(&self, options: &Options) -> Result<Authenticator, ServeError> {
        let tokens = options.token_file.as_deref().map(Tokens::read).transpose()?;
        let mut tokens = tokens.unwrap_or_default();
        if let Some(token) = options.controllers_token.clone() {
            tokens.add(token, User::named("system:kube-controller-manager", MASTERS));
        }
        let (cas, headers) = (self.client_cas.clone(), self.front_proxy.headers.clone());
        Ok(Authenticator::new(tokens, cas, headers, options.anonymous))
    }

    pub(super) fn aggregator(&self) -> Arc<Aggregator> {
        Arc::new(Aggregator::new(self.proxy_client.clone(), self.front_proxy.forwards_redirects))
    }

    /// Lists every certificate file that the server uses.
    pub(super) fn expiries(&self, options: &Options, nodes: &NodeCaller) -> CertificateExpiries {
        let mut all = CertificateExpiries::default();
        all.add("client", "server", &self.serving);
        for files in &options.sni_certificates {
            all.add("client", "server", files);
        }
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

/// Loads and reloads the CAs of clients: the folder's CA with the name `own`, and a provided file.
fn follow_cas(
    folder: &Path,
    own: Option<&'static str>,
    provided: Option<PathBuf>,
) -> Result<Arc<Reloading<TrustedCertificates>>, FileError> {
    let key = own.map(|name| folder.join(format!("{name}.key")));
    let own = own.map(|name| (name, pki::pair_files(folder, name).certificate));
    // A file that a flag names is trusted as it is, even if it is in the folder.
    let own = own.filter(|(_, path)| Some(path) != provided.as_ref());
    let paths: Vec<PathBuf> = own.iter().map(|(_, path)| path.clone()).chain(provided).collect();
    let folder = folder.to_owned();
    Reloading::new(move |reader| {
        if let Some((name, path)) = &own {
            reader.check_change(path, |reader| pki::check_new_ca(reader, &folder, name));
        }
        // A new key must replace the value too, because that starts the renewal of certificates.
        drop(key.as_deref().map(|key| reader.read(key)));
        reader.read_cas(&paths)
    })
}

#[cfg(test)]
mod tests {
    use credentials::{Purpose, pem};
    use registry::Cidr;
    use rustls::pki_types::UnixTime;

    use super::*;

    async fn wait_until(claim: &str, is_true: impl Fn() -> bool) {
        let began = std::time::Instant::now();
        let mut pulse = tokio::time::interval(std::time::Duration::from_millis(50));
        while !is_true() {
            assert!(began.elapsed().as_secs() < 30, "not in time: {claim}");
            pulse.tick().await;
        }
    }

    #[tokio::test]
    async fn a_new_ca_in_the_folder_is_used_once_its_key_is_in_place() {
        let root = tempfile::tempdir().expect("a folder");
        let path = |name: &str| root.path().join(name);
        let read = |name: &str| std::fs::read_to_string(path(name)).expect(name);
        let copy = |from: &str, to: &str| std::fs::write(path(to), read(from)).expect(to);
        let start = |folder: &str, client_ca: Option<PathBuf>| {
            let mut options = Options::new(([127, 0, 0, 1], 1).into(), path(folder));
            (options.client_ca, options.front_proxy.generates) = (client_ca, true);
            options.kubeconfig = Some(path(folder).join("kubeconfig"));
            let cidr = Cidr::parse(&options.service_cidr).expect("a range");
            let issuance = Issuance::new(&options, cidr, options.address);
            (ServerIdentity::load(&options, &issuance).expect("loaded"), issuance)
        };
        let (_new, _other) = (start("new", None), start("other", None));
        copy("other/front-proxy-ca.crt", "users.crt");
        let (identity, issuance) = start("own", Some(path("users.crt")));
        tokio::spawn(identity.keep_renewed(issuance));
        let verifies = |cas: &TrustedCertificates, file: &str| {
            let chain = pem::certificates(read(file).as_bytes()).expect("PEM");
            cas.verify(&chain[0], &[], Purpose::Client, UnixTime::now()).is_ok()
        };
        let accepts = |file: &str| verifies(&identity.client_cas.users.current(), file);
        copy("own/admin.crt", "old-admin.crt");
        let old_kubeconfig = read("own/kubeconfig");

        copy("new/ca.crt", "own/ca.crt");
        copy("other/ca.crt", "users.crt");
        wait_until("the provided CA is reloaded", || accepts("other/admin.crt")).await;
        assert!(accepts("old-admin.crt") && !accepts("new/admin.crt"));

        copy("new/ca.key", "own/ca.key");
        wait_until("the new CA is trusted", || accepts("new/admin.crt")).await;
        assert!(!accepts("old-admin.crt"));
        wait_until("the kubeconfig is renewed", || read("own/kubeconfig") != old_kubeconfig).await;
        assert!(accepts("own/admin.crt") && accepts("own/controller-manager.crt"));
        let ca = credentials::Certificate::from_pem(&read("new/ca.crt")).expect("a CA");
        wait_until("the new CA has signed the serving certificate", || {
            let leaf = credentials::Certificate::from_der(&identity.serving.current().cert[0]);
            leaf.is_some_and(|leaf| leaf.is_signed_by(&ca))
        })
        .await;

        copy("new/front-proxy-ca.crt", "own/front-proxy-ca.crt");
        copy("new/front-proxy-ca.key", "own/front-proxy-ca.key");
        wait_until("the proxy's certificate is renewed", || {
            let cas = identity.client_cas.proxies.current();
            ["new", "own"].iter().all(|it| verifies(&cas, &format!("{it}/front-proxy-client.crt")))
        })
        .await;
    }

    #[tokio::test]
    async fn the_key_of_the_folders_ca_is_watched_even_if_a_flag_names_that_ca() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = pki::pair_files(folder.path(), "ca");
        let ca = rcgen::generate_simple_self_signed(Vec::new()).expect("generated");
        std::fs::write(&files.certificate, ca.cert.pem()).expect("written");
        let cas = follow_cas(folder.path(), Some("ca"), Some(files.certificate)).expect("loaded");
        let before = cas.current();
        std::fs::write(folder.path().join("ca.key"), "a key").expect("written");
        wait_until("the CAs are reloaded", || !Arc::ptr_eq(&before, &cas.current())).await;
    }
}
