//! Issues the certificates and kubeconfigs of the certificate folder: at startup, and again in the
//! background when a certificate is due for renewal or the operator has replaced a CA.
//!
//! Invariants: nothing that the operator has provided is generated, and a CA is created only at
//! startup. The server picks up a renewed certificate from its file, as it does for the operator's
//! certificates.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use api_base::access::client_certificate::ClientCaFiles;
use api_base::access::user::{MASTERS, User};
use credentials::reload::{CHECK_INTERVAL, FileReader, Reloading};
use registry::Cidr;
use rustls::sign::CertifiedKey;

use super::kubeconfig::Kubeconfig;
use super::options::Options;
use super::pki::{self, Pki, PkiError};
use super::server::{ServeError, url_of};
use super::{front_proxy, kubelets};

/// The delay before retrying a renewal that failed or was not possible. *Units*: seconds.
const RETRY_SECONDS: i64 = 3600;

/// The settings that decide which certificates the folder needs.
#[derive(Debug)]
pub(super) struct Issuance {
    options: Options,
    address: SocketAddr,
    hosts: Vec<String>,
}

/// The content of the certificate folder after an issuance pass. Unused parts are empty.
#[derive(Debug, Default)]
pub(super) struct FolderContent {
    /// The certificates in the folder's `ca.crt`, as PEM.
    pub(super) ca: String,
    /// Whether that CA signs the certificates of users.
    pub(super) is_client_ca: bool,
    /// The certificates with which clients verify the server, as PEM.
    pub(super) server_cas: String,
    pub(super) controllers: Option<Kubeconfig>,
    /// The earliest time at which a certificate is due for renewal. *Units*: Unix time in seconds.
    pub(super) renew_at_s: Option<i64>,
}

impl Issuance {
    pub(super) fn new(options: &Options, cidr: Cidr, address: SocketAddr) -> Self {
        Issuance { options: options.clone(), address, hosts: host_names(options, cidr, address) }
    }

    /// Issues the certificates that are missing or due for renewal. `serving` is the pair from
    /// `--tls-cert-file`, if given.
    pub(super) fn run(&self, serving: Option<&CertifiedKey>) -> Result<FolderContent, ServeError> {
        let Options { front_proxy, cert_dir, .. } = &self.options;
        // Issue the front proxy's certificates in parallel with the others, because each new file
        // waits for the disk.
        std::thread::scope(|scope| {
            let proxy = front_proxy.generates.then(|| scope.spawn(|| front_proxy::issue(cert_dir)));
            let mut content = self.issue_by_main_ca(serving)?;
            if let Some(proxy) = proxy {
                let due = proxy.join().expect("making certificates does not panic")?;
                content.renew_at_s = content.renew_at_s.into_iter().chain(due).min();
            }
            Ok(content)
        })
    }

    fn issue_by_main_ca(
        &self,
        serving: Option<&CertifiedKey>,
    ) -> Result<FolderContent, ServeError> {
        let Options { cert_dir, kubelets, .. } = &self.options;
        let provided = self.provided_chain(serving)?;
        if !self.needs_ca(provided.is_some()) {
            let server_cas = provided.unwrap_or_default();
            return Ok(FolderContent { server_cas, ..FolderContent::default() });
        }
        let pki = Pki::open(cert_dir, "ca")?;
        let chain =
            provided.map_or_else(|| pki.server(&self.hosts).map(|it| it.certificate), Ok)?;
        let mut content = FolderContent { ca: pki.ca().certificate, ..FolderContent::default() };
        content.server_cas.clone_from(&content.ca);
        let is_foreign = !pki.has_signed(&chain);
        if is_foreign {
            content.server_cas += &chain;
        }
        content.is_client_ca = pki.is_own();
        if content.is_client_ca {
            content.controllers = self.write_kubeconfigs(&pki, &content.server_cas)?;
        }
        // Point the controllers in this process at the file with which they can verify the server,
        // so that they follow a new CA or a new certificate of the operator.
        let trusted = match &self.options.serving {
            _ if !is_foreign => cert_dir.join("ca.crt"),
            Some((certificate, _)) => certificate.clone(),
            None => cert_dir.join("apiserver.crt"),
        };
        content.controllers = content.controllers.map(|it| it.with_ca_file(&trusted));
        if kubelets.generates_client {
            kubelets::issue(&pki)?;
        }
        Ok(FolderContent { renew_at_s: pki.renew_at_s(), ..content })
    }

    /// Returns the serving chain as PEM, if the operator provided it.
    fn provided_chain(&self, serving: Option<&CertifiedKey>) -> Result<Option<String>, PkiError> {
        if let Some(pair) = serving.filter(|_| self.options.serving.is_some()) {
            let blocks = pair.cert.iter().map(|der| credentials::pem::encode("CERTIFICATE", der));
            return Ok(Some(blocks.collect()));
        }
        let path = self.options.cert_dir.join("apiserver.crt").display().to_string();
        let pair = pki::foreign_pair(&self.options.cert_dir, "apiserver")?;
        pair.map(|pair| pki::plain_certificates(&pair.certificate, &path)).transpose()
    }

    fn needs_ca(&self, has_serving_pair: bool) -> bool {
        let Options { client_ca, kubelets, .. } = &self.options;
        !has_serving_pair || client_ca.is_none() || kubelets.generates_client
    }

    /// Writes the kubeconfigs, if configured, and returns the kubeconfig for the controllers in
    /// this process.
    fn write_kubeconfigs(&self, pki: &Pki, cas: &str) -> Result<Option<Kubeconfig>, ServeError> {
        let kubeconfig = |name: &str, file: &str, user: User| match pki.client(file, &user) {
            Ok(client) => Kubeconfig::new(name, url_of(self.address), cas, &client).map(Some),
            Err(error @ PkiError::Missing(..)) => {
                tracing::warn!(%error, "a kubeconfig is not written");
                Ok(None)
            }
            Err(error) => Err(error),
        };
        let folder = &self.options.cert_dir;
        let admin = kubeconfig("admin", "admin", User::named("engram-admin", MASTERS))?;
        let user = User { name: "system:kube-controller-manager".to_owned(), ..User::default() };
        let controllers = kubeconfig("controllers", "controller-manager", user)?;
        if let Some(path) = &self.options.kubeconfig {
            write(admin.as_ref(), path)?;
            write(controllers.as_ref(), &folder.join("controllers.kubeconfig"))?;
        }
        Ok(controllers.map(|it| it.with_files(&pki::pair_files(folder, "controller-manager"))))
    }

    /// Renews the certificates when they are due, until the future is dropped. A new serving
    /// certificate or CA also starts a pass, because the kubeconfigs may hold the old one, and a
    /// new CA has to sign the folder's certificates.
    pub(super) async fn keep_renewed(
        self,
        serving: Arc<Reloading<CertifiedKey>>,
        client_cas: ClientCaFiles,
        mut renew_at_s: Option<i64>,
        mut ca: String,
    ) {
        let load = || (serving.current(), client_cas.users.current(), client_cas.proxies.current());
        let (issuance, mut known) = (Arc::new(self), load());
        loop {
            // Compare the wall clock on each pass, because timers stop while the machine sleeps.
            tokio::time::sleep(CHECK_INTERVAL).await;
            let (current, now_s) = (load(), jiff::Timestamp::now().as_second());
            let is_unchanged = Arc::ptr_eq(&current.0, &known.0)
                && Arc::ptr_eq(&current.1, &known.1)
                && Arc::ptr_eq(&current.2, &known.2);
            if is_unchanged && renew_at_s.is_none_or(|due| now_s < due) {
                continue;
            }
            known = current;
            let (issuance, pair, old_ca) =
                (Arc::clone(&issuance), Arc::clone(&known.0), ca.clone());
            let pass = tokio::task::spawn_blocking(move || issuance.renew(&pair, &old_ca)).await;
            let retry_at_s = now_s + RETRY_SECONDS;
            renew_at_s = match pass {
                Ok(Ok(content)) => {
                    ca = content.ca;
                    content.renew_at_s.map(|due| if due > now_s { due } else { retry_at_s })
                }
                Ok(Err(error)) => {
                    tracing::warn!(%error, "failed to renew certificates; trying again in an hour");
                    Some(retry_at_s)
                }
                // The panic has been logged.
                Err(_) => Some(retry_at_s),
            };
        }
    }

    /// Renews the certificates. `ca` is the folder's CA certificate in the previous pass.
    fn renew(&self, serving: &CertifiedKey, ca: &str) -> Result<FolderContent, ServeError> {
        let folder = &self.options.cert_dir;
        // Lock the folder, because servers that share it renew in the same second. Errors are
        // ignored, since not every file system supports locks.
        let _lock = std::fs::File::open(folder).and_then(|file| file.lock().map(|()| file));
        let has_serving_pair = self.provided_chain(Some(serving))?.is_some();
        if self.needs_ca(has_serving_pair) {
            let path = folder.join("ca.crt");
            let path_text = path.display().to_string();
            if pki::plain_certificates(&pki::read(&path)?, &path_text)? != ca {
                pki::check_new_ca(&mut FileReader::default(), folder, "ca")?;
            }
        }
        if self.options.front_proxy.generates {
            pki::read(&front_proxy::ca_file(folder))?;
        }
        self.run(Some(serving))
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
