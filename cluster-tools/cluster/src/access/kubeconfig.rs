//! `engram cluster kubeconfig`: a kubeconfig with a client certificate for a user.
//!
//! Invariant: the user has only the permissions that an administrator binds to it.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apiserver::serve::kubeconfig::Kubeconfig;
use clap::Args;
use credentials::digest::sha256_hex;
use credentials::{CertificateRequest, pem};
use hyper::Uri;
use system::help;

use super::store_clients::IssuedCertificate;
use crate::deny_list;
use crate::flags::parse_lifetime;
use crate::folder::LocalServer;
use crate::keys::{
    ADMIN_USER, CLIENT_AUTH, CONTROLLERS_USER, CaName, KUBELET_CLIENT_USER, Keyring,
};
use crate::revocation::HolderKind;

pub(super) const RECORDS: &str = "kubeconfigs/";

#[derive(Debug, Args)]
pub(crate) struct KubeconfigCommand {
    /// The name of the user, as in a RoleBinding
    #[arg(value_parser = parse_user)]
    user: String,
    /// A group of the user; may be repeated
    #[arg(long, value_parser = parse_subject)]
    group: Vec<String>,
    /// How long the certificate is valid
    #[arg(long, default_value = "720h")]
    #[arg(value_parser = |text: &str| parse_lifetime(text, Duration::from_secs(1)))]
    ttl: Duration,
    /// The URL of the API, such as that of a load balancer in --tls-san [default: this server]
    #[arg(long, value_name = "URL", value_parser = parse_url)]
    server: Option<String>,
}

impl KubeconfigCommand {
    pub(crate) async fn run(self, local: &LocalServer) -> Result<()> {
        ensure!(
            !local.state.cluster.store_only,
            "a cluster with --store-only has no Kubernetes API"
        );
        self.warn_of_mistakes(local);
        let (keyring, ca) = (Keyring::load(&local.folder.0)?, CaName::Kubernetes);
        let request = CertificateRequest::new(&self.user, self.group, Vec::new());
        let pair = keyring.ca(ca).current.issue(request, &[CLIENT_AUTH], self.ttl)?;
        let url = self.server.unwrap_or_else(|| local.state.server.api_url());
        let kubeconfig = Kubeconfig::new(&self.user, url, &keyring.ca_bundle(ca), &pair)?;
        let (store, key) = (local.store().await?, format!("{RECORDS}{}", self.user));
        let issued = IssuedCertificate::new(&self.user, &pair)?;
        // A short-lived certificate must not hide a longer-lived one from `rotate ca`.
        let old = store.get::<IssuedCertificate>(&key).await?.map(|old| old.value);
        if old
            .is_none_or(|old| old.issuer != issued.issuer || old.expires_at_s < issued.expires_at_s)
        {
            store.put_leased(&key, &issued, self.ttl.as_secs().try_into()?).await?;
        }
        let revoked = deny_list::read(local, &store).await?;
        let chain = pem::certificates(pair.certificate.as_bytes())?;
        let digest = sha256_hex(chain.first().context("no certificate was issued")?);
        let revocation = revoked.find(HolderKind::User, &self.user);
        deny_list::exempt(local, &store, revocation, &digest).await?;
        help::print_stdout(&kubeconfig.text());
        Ok(())
    }

    fn warn_of_mistakes(&self, local: &LocalServer) {
        for group in self.group.iter().filter(|it| it.contains(',')) {
            help::print_error(&format!("{group:?} is one group; repeat --group for several"));
        }
        let url = self.server.as_ref().and_then(|url| url.to_lowercase().parse::<Uri>().ok());
        let Some(host) = url.as_ref().and_then(Uri::host) else { return };
        let (host, own) = (host.trim_matches(['[', ']']), &local.state.server);
        let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
        let is_own =
            [&*own.name, &own.address.to_string(), "localhost", "127.0.0.1"].contains(&host);
        if !is_own && !own.tls_sans.iter().any(|it| it == host || *it == wildcard) {
            help::print_error(&format!("this server's certificate lacks {host}: see --tls-san"));
        }
    }
}

fn parse_user(text: &str) -> Result<String> {
    parse_revocable_user(&parse_subject(text)?)
}

pub(super) fn parse_revocable_user(text: &str) -> Result<String> {
    ensure!(
        ![ADMIN_USER, CONTROLLERS_USER, KUBELET_CLIENT_USER].contains(&text),
        "the servers use the name {text}, and only `engram cluster rotate ca` ends its certificates"
    );
    super::parse_plain_text(text)
}

fn parse_subject(text: &str) -> Result<String> {
    ensure!(
        !text.starts_with("system:"),
        "Kubernetes reserves the prefix system:; for an administrator, bind the role cluster-admin"
    );
    super::parse_plain_text(text)
}

fn parse_url(text: &str) -> Result<String> {
    let is_valid = |url: &Uri| url.scheme_str() == Some("https") && url.host() != Some("");
    let url =
        text.parse().ok().filter(is_valid).context("a URL such as https://example.com:6443")?;
    Ok(url.to_string().trim_end_matches('/').to_owned())
}
