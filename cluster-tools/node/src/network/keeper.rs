//! Keeps the pod network current while nodes come and go, and other programs reload the firewall.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use controllers::joining::{NodeSummary, NodeWatch};

use super::PodNetwork;
use super::links::Uplink;
use crate::firewall;
use crate::host::NodeHost;
use crate::parts::BuiltInPart;
use crate::routes::{Attachment, ClusterRanges, Routes};

const PUBLISH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a restarted kube-proxy may take to write its rules.
const PROXY_START_TIMEOUT: Duration = Duration::from_secs(120);

/// The reason and the message of a warning event.
type Warning = (&'static str, String);

/// The state of the pod network as it was last applied.
#[derive(Default)]
pub(crate) struct NetworkKeeper {
    uplink: Option<Attachment>,
    applied: Option<PodNetwork>,
    firewall_outline: String,
    /// When the loss of kube-proxy's rules was last reported, if they have not returned since.
    services_lost_at: Option<Instant>,
    /// The error that keeps pods from running, if any.
    pub(crate) fault: Option<String>,
}

impl NetworkKeeper {
    /// Updates the machine if the cluster's nodes have changed.
    pub(crate) async fn follow(
        &mut self,
        host: &NodeHost,
        watch: &NodeWatch,
        cluster: &ClusterRanges,
    ) -> Vec<Warning> {
        let previous = self.fault.take();
        self.update(host, watch, cluster).await.unwrap_or_else(|error| {
            self.fault = Some(format!("{error:#}"));
            let new = self.fault.clone().filter(|_| self.fault != previous);
            new.map(|fault| ("PodNetworkFailed", fault)).into_iter().collect()
        })
    }

    /// Makes the next call of `follow` inspect the machine, and repair whatever has changed.
    pub(crate) fn invalidate(&mut self) {
        (self.uplink, self.applied, self.fault) = (None, None, None);
    }

    /// Detects a reload of the firewall, after which `follow` restores the node's rules. Returns
    /// whether kube-proxy's rules have disappeared, which it may not notice for an hour.
    pub(crate) async fn check_firewall(&mut self, host: &NodeHost) -> bool {
        let is_dual_stack = self.applied.as_ref().is_some_and(PodNetwork::is_dual_stack);
        let outline = firewall::outline(is_dual_stack).await;
        if outline != self.firewall_outline {
            self.firewall_outline = outline;
            self.invalidate();
        }
        if !host.runs(BuiltInPart::KubeProxy)
            || firewall::has_services(host.flags.uses_nftables()).await
        {
            self.services_lost_at = None;
        } else if self.services_lost_at.is_none_or(|it| it.elapsed() > PROXY_START_TIMEOUT) {
            self.services_lost_at = Some(Instant::now());
            return true;
        }
        false
    }

    async fn update(
        &mut self,
        host: &NodeHost,
        watch: &NodeWatch,
        cluster: &ClusterRanges,
    ) -> Result<Vec<Warning>> {
        let nodes = watch.nodes();
        let stored = nodes.iter().find(|node| node.name == host.name && node.pod_range.is_some());
        let Some(stored) = stored.filter(|_| host.runs(BuiltInPart::PodNetwork)) else {
            return Ok(Vec::new());
        };
        let attachment = match &self.uplink {
            Some(uplink) => uplink.clone(),
            None => self.uplink.insert(inspect_uplink(host).await?).clone(),
        };
        let (address, address_v6) = (Some(host.address), host.flags.address_v6());
        let own = NodeSummary { address, address_v6, ..stored.clone() };
        let network = PodNetwork {
            own: own.pod_range.into_iter().chain(own.pod_range_v6).collect(),
            routes: Routes::choose(&own, &attachment, &nodes, cluster),
            cluster: cluster.clone(),
            uplink_mtu: attachment.mtu,
        };
        // Two machines that use one name must not overwrite each other's annotation in a loop.
        let text = attachment.encode();
        let published = match stored.address == address && stored.network.as_ref() != Some(&text) {
            true => publish(watch, &host.name, &text).await,
            false => Ok(()),
        };
        let mut warnings = Vec::new();
        if self.applied.as_ref() != Some(&network) {
            self.applied = None;
            let faults = network.apply(host).await?;
            warnings.extend(faults.into_iter().map(|(reason, it)| (reason, format!("{it:#}"))));
            warnings.extend(rejection_warning(&network.routes.rejected));
            self.applied = Some(network);
        }
        published.context("cannot annotate the node").map(|()| warnings)
    }
}

async fn publish(watch: &NodeWatch, node: &str, text: &str) -> Result<()> {
    Ok(tokio::time::timeout(PUBLISH_TIMEOUT, watch.publish_network(node, text)).await??)
}

async fn inspect_uplink(host: &NodeHost) -> Result<Attachment> {
    let uplink = Uplink::find(host.address.into()).await?;
    let mut subnets = Vec::from_iter(uplink.subnet);
    if let Some(address) = host.flags.address_v6() {
        subnets.extend(Uplink::find(IpAddr::V6(address)).await?.subnet);
    }
    // firewalld decides by the interface on which a packet arrives, so traffic to pods needs an
    // interface of its own.
    let needs_tunnel = host.flags.force_vxlan || firewall::is_firewalld_running();
    Ok(Attachment { subnets, needs_tunnel, mtu: uplink.mtu })
}

fn rejection_warning(rejected: &[String]) -> Option<Warning> {
    let (first, others) = rejected.split_first()?;
    let more = match others.len() {
        0 => String::new(),
        count => format!(", nor are {count} more"),
    };
    Some(("PodRangeRejected", format!("{first}, so it is not routed{more}")))
}
