//! Derives a server's certificates, keys and kubeconfigs from the keyring in its folder.
//!
//! Invariants: a file is written only if it is missing, wrong or due for renewal, and is replaced
//! atomically. No other server is needed, so a server recovers from a pause of any length.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use apiserver::serve::kubeconfig::Kubeconfig;
use credentials::issuer::{PemPair, is_pair};
use credentials::names::AlternativeName;
use credentials::{Certificate, CertificateRequest};

use super::ca::{CLIENT_AUTH, CaName, SERVER_AUTH};
use super::keyring::Keyring;
use super::paths::{self, PkiPaths};
use crate::clock::now_s;

/// The shortest lifetime of certificates. Its last third must suffice to renew and reload them.
pub(crate) const CERTIFICATE_LIFETIME_MIN: Duration = Duration::from_secs(20);
/// How long before it was issued a certificate is valid. *Source*: `credentials::Authority`.
const BACKDATE_S: i64 = 5 * 60;
const MASTERS: &str = "system:masters";
pub(crate) const ADMIN_USER: &str = "engram-admin";
pub(crate) const CONTROLLERS_USER: &str = "system:kube-controller-manager";
/// The user as which the API server calls kubelets. `controllers::joining` binds its role.
pub(crate) const KUBELET_CLIENT_USER: &str = "kube-apiserver-kubelet-client";
const SERVICE_NAMES: [&str; 4] = [
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
];

/// The settings that determine a server's certificates.
#[derive(Debug, Clone)]
pub(crate) struct ServerNames {
    pub(crate) name: String,
    pub(crate) address: IpAddr,
    /// Further names and addresses at which clients reach the server.
    pub(crate) sans: Vec<String>,
    pub(crate) api_port: u16,
    /// The addresses of the `kubernetes` Service.
    pub(crate) service_ips: Vec<IpAddr>,
    pub(crate) store_only: bool,
    pub(crate) lifetime: Duration,
}

/// Brings `pki/` and the kubeconfig of a server's folder up to date with its keyring and the clock.
/// Returns the period in which no certificate needs renewal, in seconds of Unix time.
///
/// A command may call this while the server runs.
pub(crate) fn write_pki(folder: &Path, names: &ServerNames) -> Result<Range<i64>> {
    let paths = PkiPaths::new(folder);
    let pki = paths.pki_folder();
    // Order: the keyring is read under the lock, so that the last writer uses the newest keyring.
    let _lock = durable::make_folder(&pki)
        .and_then(|()| std::fs::File::open(&pki))
        .and_then(|file| file.lock().map(|()| file))
        .with_context(|| format!("cannot open {}", pki.display()))?;
    let keyring = Keyring::load(folder)?;
    let mut writer = PkiWriter { paths, keyring, names, fresh_during: i64::MIN..i64::MAX };
    writer.write_store_files()?;
    if !names.store_only {
        writer.write_kubernetes_keys()?;
        writer.write_kubernetes_certificates()?;
    }
    Ok(writer.fresh_during)
}

/// Removes the certificate for kubelets that 0.3.0 issued in `system:masters`. Only a starting
/// server does this, because a server of 0.3.0 that still runs has not bound the narrower role.
pub(crate) fn discard_privileged_kubelet_client(folder: &Path) -> Result<()> {
    let path = PkiPaths::new(folder).file(paths::KUBELET_CLIENT);
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    if Certificate::from_pem(&text).is_some_and(|it| !it.subject.organizations().is_empty()) {
        std::fs::remove_file(&path)
            .with_context(|| format!("cannot replace {}", path.display()))?;
    }
    Ok(())
}

struct PkiWriter<'a> {
    paths: PkiPaths,
    keyring: Keyring,
    names: &'a ServerNames,
    fresh_during: Range<i64>,
}

impl PkiWriter<'_> {
    fn write_store_files(&mut self) -> Result<()> {
        self.write_bundle(CaName::Peer)?;
        self.write_bundle(CaName::Store)?;
        let server = self.server_request(Vec::new());
        self.keep_or_issue(paths::PEER, CaName::Peer, &server, &[SERVER_AUTH, CLIENT_AUTH])?;
        self.keep_or_issue(paths::STORE, CaName::Store, &server, &[SERVER_AUTH])?;
        self.write_client(paths::STORE_ADMIN, CaName::Store, "root", None).map(drop)
    }

    fn write_kubernetes_keys(&self) -> Result<()> {
        self.write_bundle(CaName::Kubernetes)?;
        self.write_bundle(CaName::FrontProxy)?;
        let signer = &self.keyring.ca(CaName::Kubernetes).current;
        let files = [
            (paths::SIGNER, format!("{}{}", signer.certificate, signer.key)),
            (paths::SERVICE_ACCOUNT_KEYS, self.keyring.service_account.iter().cloned().collect()),
            (paths::ENCRYPTION, self.keyring.encryption_configuration()),
        ];
        files.iter().try_for_each(|(name, text)| write_if_changed(&self.paths.file(name), text))
    }

    fn write_kubernetes_certificates(&mut self) -> Result<()> {
        let ca = CaName::Kubernetes;
        let service = self.names.service_ips.iter().map(IpAddr::to_string);
        let server = self.server_request(service.chain(SERVICE_NAMES.map(str::to_owned)).collect());
        self.keep_or_issue(paths::APISERVER, ca, &server, &[SERVER_AUTH])?;
        let proxy = "front-proxy-client";
        self.write_client(paths::KUBELET_CLIENT, ca, KUBELET_CLIENT_USER, None)?;
        self.write_client(paths::FRONT_PROXY_CLIENT, CaName::FrontProxy, proxy, None)?;
        let controllers = self.write_client(paths::CONTROLLERS, ca, CONTROLLERS_USER, None)?;
        let admin = self.write_client(paths::ADMIN, ca, ADMIN_USER, Some(MASTERS))?;

        let url = format!("https://{}", SocketAddr::new(self.names.address, self.names.api_port));
        let bundle = self.keyring.ca_bundle(ca);
        let controllers = Kubeconfig::new("controllers", url.clone(), &bundle, &controllers)?;
        let admin = Kubeconfig::new("admin", url, &bundle, &admin)?;
        let path = self.paths.kubeconfig();
        admin.write(&path).with_context(|| format!("cannot write {}", path.display()))?;
        for (kubeconfig, pair, path) in [
            (admin, paths::ADMIN, self.paths.admin_kubeconfig()),
            (controllers, paths::CONTROLLERS, self.paths.controllers_kubeconfig()),
        ] {
            let kubeconfig = kubeconfig.with_files(&self.paths.pair(pair));
            write_if_changed(&path, &kubeconfig.with_ca_file(&self.paths.ca(ca)).text())?;
        }
        Ok(())
    }

    fn write_bundle(&self, ca: CaName) -> Result<()> {
        write_if_changed(&self.paths.ca(ca), &self.keyring.ca_bundle(ca))
    }

    fn server_request(&self, mut hosts: Vec<String>) -> CertificateRequest {
        let ServerNames { name, address, sans, .. } = self.names;
        hosts.extend([name, &address.to_string(), "localhost", "127.0.0.1", "::1"].map(Into::into));
        hosts.extend(sans.iter().cloned());
        hosts.sort();
        hosts.dedup();
        let hosts = hosts.iter().map(|host| AlternativeName::for_host(host)).collect();
        CertificateRequest::new(name, Vec::new(), hosts)
    }

    fn write_client(
        &mut self,
        file: &str,
        ca: CaName,
        user: &str,
        group: Option<&str>,
    ) -> Result<PemPair> {
        let groups = group.into_iter().map(str::to_owned).collect();
        let request = CertificateRequest::new(user, groups, Vec::new());
        let text = self.keep_or_issue(file, ca, &request, &[CLIENT_AUTH])?;
        Ok(PemPair { certificate: text.clone(), key: text })
    }

    /// Returns the content of a file with a certificate and its key, after renewing it if needed.
    fn keep_or_issue(
        &mut self,
        file: &str,
        ca: CaName,
        request: &CertificateRequest,
        purposes: &[&str],
    ) -> Result<String> {
        let (path, ca) = (self.paths.file(file), &self.keyring.ca(ca).current);
        let (issuer, lifetime) = (ca.parse()?, self.names.lifetime);
        let mut text = std::fs::read_to_string(&path).unwrap_or_default();
        let is_current = Certificate::from_pem(&text).is_some_and(|leaf| {
            fresh_period(&leaf.validity, lifetime).contains(&now_s())
                && leaf.subject.common_name() == request.common_name
                && leaf.names == request.names
                && leaf.is_signed_by(&issuer)
                && is_pair(&leaf, &text)
        });
        if !is_current {
            let PemPair { mut certificate, key } = ca.issue(request.clone(), purposes, lifetime)?;
            if purposes.contains(&SERVER_AUTH) {
                certificate += &ca.cross_certificates.concat();
            }
            text = certificate + &key;
            write_if_changed(&path, &text)?;
        }
        let leaf = Certificate::from_pem(&text)
            .with_context(|| format!("cannot issue {file}: a name of the server is not ASCII"))?;
        let (fresh, all) = (fresh_period(&leaf.validity, lifetime), &self.fresh_during);
        self.fresh_during = all.start.max(fresh.start)..all.end.min(fresh.end);
        Ok(text)
    }
}

/// Returns the period in which a certificate is kept: the first two thirds of its lifetime, or of
/// the configured lifetime if that is shorter. A clock that is set back leaves this period before
/// the certificate stops being valid.
fn fresh_period(validity: &Range<i64>, lifetime: Duration) -> Range<i64> {
    let issued_s = validity.start + BACKDATE_S;
    let configured_s = i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX);
    issued_s - BACKDATE_S / 2..issued_s + (validity.end - issued_s).min(configured_s) * 2 / 3
}

pub(crate) fn write_if_changed(path: &Path, text: &str) -> Result<()> {
    if std::fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    durable::replace(path, text).with_context(|| format!("cannot write {}", path.display()))
}
