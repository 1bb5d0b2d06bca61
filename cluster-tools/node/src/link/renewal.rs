//! Passes renewed certificates and new CAs on to the node's programs, without restarting any pod.
//!
//! The kubelet renews its certificates before they expire. It reads its CAs only at its start, and
//! does not notice that another CA now signs, so this module handles a CA rotation for it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use controllers::joining::KubeletCertificate::{Client, Serving};
use controllers::joining::{
    CA_BUNDLE_ANNOTATION, ClusterAdmin, ClusterApi, ClusterEndpoint, JOIN_KEY_ANNOTATION,
    JoinError, bundle_digest,
};
use credentials::Certificate;
use credentials::issuer::KeyPair;
use jiff::Timestamp;
use system::help;
use tokio::time::{sleep, timeout};

use super::{ClusterLink, POLL_INTERVAL};
use crate::certificates::{self, CertificateFault};
use crate::supervisor::ProgramControl;

/// How long before a replaced certificate expires the connections that may use it are closed.
/// Compat: client-go reads its certificate for a new connection, and otherwise every five minutes.
const RECONNECT_MARGIN_SECONDS: i64 = 20;
/// The interval at which a lasting fault is reported, and the Node's annotations are checked.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
const ISSUE_TIMEOUT: Duration = Duration::from_secs(120);

/// The tasks that keep a node's certificates and CAs current.
pub(super) struct Renewal<'a> {
    pub(super) link: &'a ClusterLink,
    pub(super) api: &'a ClusterApi,
    pub(super) programs: ProgramControl,
}

impl Renewal<'_> {
    /// Copies each new client certificate for the other programs, and makes them use it in time.
    pub(super) async fn follow_client_certificate(&self) -> ! {
        let host = &self.link.host;
        let mut oldest_end = i64::MAX;
        loop {
            let end = certificates::read(host, Client).map(|it| it.validity.end);
            let copied = certificates::copy_client_certificate(host);
            // Order: the pause comes first, because clients cache the files for a second.
            sleep(POLL_INTERVAL).await;
            let (Some(end), Ok(())) = (end, copied) else { continue };
            oldest_end = oldest_end.min(end);
            let remaining = oldest_end - Timestamp::now().as_second();
            if end > oldest_end && remaining < RECONNECT_MARGIN_SECONDS {
                self.link.balancer.close_connections();
                oldest_end = end;
            }
        }
    }

    /// Follows the published CAs, and replaces or reports a certificate that no longer works.
    pub(super) async fn follow_cas(&self) -> ! {
        let (mut applied, mut checked_at, mut reported_at) = (None, Instant::now(), None);
        loop {
            let cas = self.link.published.borrow().clone();
            let wanted = Some(cas.as_ref().map(|it| it.ca_data.clone()));
            // All servers fail their probes when the certificate stops working.
            let is_cut_off = self.link.balancer.preferred().is_none();
            if applied != wanted || is_cut_off || checked_at.elapsed() > REPORT_INTERVAL {
                (applied, checked_at) = (None, Instant::now());
                match timeout(ISSUE_TIMEOUT, self.reconcile(cas)).await {
                    Ok(Ok(())) => applied = wanted,
                    Ok(Err(error)) => report(&error, &mut reported_at),
                    Err(_) => tracing::warn!("no certificate was issued: see `kubectl get csr`"),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Registers the node again after a restore to a time before it had joined. At other times, a
    /// deleted Node stays deleted, as in Kubernetes.
    pub(super) async fn follow_restores(&self) -> ! {
        let mut checked = None;
        loop {
            let epoch = *self.link.epoch.borrow();
            checked = checked.or(epoch);
            if epoch > checked
                && let Ok(node) = self.api.node(&self.link.host.name).await
            {
                if node.is_none() {
                    tracing::warn!("registering the node again, because the cluster was restored");
                    // The kubelet registers its node only at its start.
                    self.programs.restart("kubelet").await;
                }
                checked = epoch;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn reconcile(&self, cas: Option<ClusterEndpoint>) -> Result<()> {
        let host = &self.link.host;
        if let Some(fault) = CertificateFault::find(Path::new(&host.data_dir)) {
            return self.replace_client_certificate(fault).await;
        }
        let node = match self.api.get(&format!("/api/v1/nodes/{}", host.name)).await {
            Err(JoinError::Rejected(401, _)) => {
                return self.replace_client_certificate(CertificateFault::Rejected).await;
            }
            node => node?,
        };
        let annotations = &node["metadata"]["annotations"];
        let key_digest = certificates::key_digest(&certificates::join_key(host)?);
        if annotations[JOIN_KEY_ANNOTATION] != key_digest {
            self.api.annotate(&host.name, JOIN_KEY_ANNOTATION, &key_digest).await?;
        }
        let Some(cas) = cas else { return Ok(()) };
        let digest = self.adopt_cas(cas).await?;
        if annotations[CA_BUNDLE_ANNOTATION] != digest {
            self.api.annotate(&host.name, CA_BUNDLE_ANNOTATION, &digest).await?;
        }
        Ok(())
    }

    /// Trusts these CAs, gets certificates from the first of them, and returns their digest.
    async fn adopt_cas(&self, cas: ClusterEndpoint) -> Result<String> {
        let (host, bundle) = (&self.link.host, cas.ca_pem().unwrap_or_default());
        let signer = Certificate::from_pem(&String::from_utf8_lossy(&bundle));
        let signer = signer.context("cluster-info has no valid CA")?;
        let mut issued = Vec::new();
        for kind in [Serving, Client] {
            let current = certificates::read(host, kind).context("the kubelet is starting")?;
            if !current.is_signed_by(&signer) {
                let key = KeyPair::generate()?;
                let file = certificates::request(host, self.api, kind, &key, false).await?;
                let is_new =
                    Certificate::from_pem(&file).is_some_and(|it| it.is_signed_by(&signer));
                ensure!(is_new, "the controllers do not sign with the new CA yet");
                issued.push((kind, file));
            }
        }
        let trusted = self.link.local.borrow().ca_pem().unwrap_or_default();
        if !issued.is_empty() || bundle_digest(&trusted) != bundle_digest(&bundle) {
            issued.iter().try_for_each(|(kind, file)| certificates::install(host, *kind, file))?;
            self.reload_programs(cas.ca_data).await?;
        }
        Ok(bundle_digest(&bundle))
    }

    async fn replace_client_certificate(&self, fault: CertificateFault) -> Result<()> {
        let Some(path) = &self.link.admin else { bail!(fault) };
        let admin = ClusterAdmin::open(path).await?;
        certificates::issue_as_admin(&self.link.host, &admin).await?;
        self.reload_programs(admin.endpoint.ca_data).await?;
        // The published CAs may be from before the node lost its access.
        self.link.published.send_replace(None);
        Ok(())
    }

    async fn reload_programs(&self, ca_data: String) -> Result<()> {
        tracing::info!("reloading the node's certificates and CAs");
        certificates::copy_client_certificate(&self.link.host)?;
        let server = self.link.local.borrow().server.clone();
        self.link.write_kubeconfigs(ClusterEndpoint { server, ca_data })?;
        tokio::join!(self.programs.restart("kubelet"), self.programs.restart("kube-proxy"));
        // Clients cache the files for a second.
        sleep(POLL_INTERVAL).await;
        self.link.balancer.close_connections();
        Ok(())
    }
}

fn report(error: &anyhow::Error, reported_at: &mut Option<Instant>) {
    if !error.is::<CertificateFault>() {
        tracing::info!(error = format!("{error:#}"), "cannot check the node's certificates yet");
    } else if reported_at.is_none_or(|at| at.elapsed() > REPORT_INTERVAL) {
        *reported_at = Some(Instant::now());
        tracing::error!(%error, "the node cannot reach its cluster");
        help::print_error(&error.to_string());
    }
}
