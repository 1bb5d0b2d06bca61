//! Approves the serving certificates that kubelets present to the API server. Kubernetes leaves
//! this approval to administrators.
//!
//! Invariant: a node gets a certificate only for its own name and address, never for those of
//! another node or of an API server, whose certificate the same CA signs. Any other request stays
//! pending, and an event is recorded.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::context::Context;
use controller_runtime::controller::{queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Severity;
use credentials::CertificateRequest;
use credentials::request::AlternativeName;
use futures::FutureExt as _;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use super::admin::{ApproverSettings, OwnNode};
use super::api::{ClusterApi, JoinError};
use super::node_watch::{COMPONENT, node_reference};
use crate::access::certificates::KUBELET_SERVING;
use crate::access::certificates::approving::approve;
use crate::network::ip_range::IpRange;

/// The retry delay for a certificate request that arrives before its Node is in the cache.
const AWAIT_NODE: Duration = Duration::from_millis(250);
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The names and addresses by which clients reach the API servers.
struct ServerNames {
    own_node: Option<OwnNode>,
    /// The names of the servers' machines.
    machines: Vec<String>,
    /// Further DNS names, which may start with a wildcard.
    hosts: Vec<String>,
    ranges: Vec<IpRange>,
}

/// A node's name, and its first internal address of each IP family.
struct NodeNames {
    name: String,
    addresses: Vec<IpAddr>,
}

pub(super) async fn run(context: Context, settings: ApproverSettings) {
    if !context.synced(&context.informer::<Node>()).await {
        return;
    }
    let queue = Queue::new();
    let requests = context.informer::<CertificateSigningRequest>();
    queue_changes(&requests, &queue, |change| is_pending(change.object()));
    let it = Arc::new((context.clone(), settings));
    reconcile_keys(&context, "serving-approver", 1, &queue, &it, |it, key| {
        decide(&it.0, &it.1, key).boxed()
    })
    .await;
}

fn is_pending(request: &CertificateSigningRequest) -> bool {
    let conditions = request.status.as_ref().and_then(|status| status.conditions.as_ref());
    request.spec.signer_name == KUBELET_SERVING && conditions.is_none_or(Vec::is_empty)
}

async fn decide(
    context: &Context,
    settings: &ApproverSettings,
    key: &ObjectKey,
) -> ReconcileResult {
    let object = context.informer::<CertificateSigningRequest>().get(key);
    let Some(object) = object.filter(|it| is_pending(it)) else { return Ok(None) };
    let user = object.spec.username.as_deref().unwrap_or_default();
    let request = CertificateRequest::from_pem(&object.spec.request.0).ok();
    let request = request.filter(|it| it.common_name == user);
    let Some((request, name)) = request.zip(user.strip_prefix("system:node:")) else {
        return Ok(None);
    };
    let nodes: Vec<_> =
        context.informer::<Node>().list().iter().map(|it| NodeNames::of(it)).collect();
    let Some(node) = nodes.iter().find(|node| node.name == name && !node.addresses.is_empty())
    else {
        return Ok(Some(AWAIT_NODE));
    };
    let names = ServerNames::read(&ClusterApi(context.client.clone()), settings).await;
    let names =
        names.map_err(|error| Error::Object(format!("cannot list the servers: {error}")))?;
    if request.names.iter().all(|wanted| names.allow(wanted, node, &nodes)) {
        return approve(&context.client, &object, "The names are the node's own.").await;
    }
    if names.machines.contains(&node.name)
        && names.own_node.as_ref().is_none_or(|own| own.name != name)
    {
        // Each server decides for its own node.
        return Ok(Some(RECHECK_INTERVAL));
    }
    let advice = match names.has_name(name) {
        true => "the API servers use that name, so join with another --node-name",
        false => "delete the other node with that address, or use `kubectl certificate approve`",
    };
    let message = format!(
        "the signing request {} has a name or address that is not this node's alone: {advice}",
        key.name
    );
    let recorder = context.recorder(COMPONENT);
    recorder.record(node_reference(name), Severity::Warning, "CertificatePending", message);
    Ok(Some(RECHECK_INTERVAL))
}

/// Returns whether this name stands for an API server or a Service in every cluster.
pub fn is_reserved_name(name: &str) -> bool {
    ["localhost", "kubernetes", "kubernetes.default"].contains(&name)
        || name.split('.').skip(2).any(|label| label == "svc")
}

impl NodeNames {
    fn of(node: &Node) -> Self {
        let listed = node.status.iter().flat_map(|it| it.addresses.iter().flatten());
        let internal = listed.filter(|it| it.type_ == "InternalIP");
        let parsed = internal.filter_map(|it| it.address.parse::<IpAddr>().ok());
        let mut addresses: Vec<_> = parsed.map(|it| it.to_canonical()).collect();
        addresses.sort_by_key(IpAddr::is_ipv6);
        addresses.dedup_by_key(|it| it.is_ipv6());
        Self { name: node.name_any(), addresses }
    }
}

impl ServerNames {
    /// Reads the names as they are now, because servers are added while the cluster runs.
    async fn read(api: &ClusterApi, settings: &ApproverSettings) -> Result<Self, JoinError> {
        let state = settings.read_control_plane().await?;
        let (mut ranges, live) = (api.service_ranges().await?, api.live_servers().await?);
        let servers = state.servers.iter().map(|it| it.address).chain(live).map(|it| it.ip());
        let others = state.other_names.iter().filter_map(|name| name.parse().ok());
        let own = settings.own_node.as_ref().map(|own| own.address);
        ranges.extend(servers.chain(others).chain(own).map(|it| IpRange::from(it.to_canonical())));
        let machines = state.servers.into_iter().map(|it| it.name).collect();
        Ok(Self { own_node: settings.own_node.clone(), machines, hosts: state.other_names, ranges })
    }

    fn allow(&self, wanted: &AlternativeName, node: &NodeNames, all: &[NodeNames]) -> bool {
        let own = self.own_node.as_ref();
        let own = own.filter(|own| own.name == node.name && node.addresses.contains(&own.address));
        let allow_address = |address: &IpAddr| {
            let holders = all.iter().filter(|other| other.addresses.contains(address)).count();
            own.is_some_and(|own| own.address == *address)
                || (holders == 1 && !self.has_address(*address))
        };
        match wanted {
            AlternativeName::Dns(name) => {
                *name == node.name && (own.is_some() || !self.has_name(name))
            }
            AlternativeName::Ip(bytes) => {
                let is_wanted = |address: &&IpAddr| match address {
                    IpAddr::V4(address) => *bytes == address.octets(),
                    IpAddr::V6(address) => *bytes == address.octets(),
                };
                node.addresses.iter().find(is_wanted).is_some_and(allow_address)
            }
            _ => false,
        }
    }

    fn has_name(&self, name: &str) -> bool {
        let wildcard = format!("*.{}", name.split_once('.').unwrap_or_default().1);
        let mut hosts = self.hosts.iter().chain(&self.machines).map(|it| it.to_lowercase());
        is_reserved_name(name)
            || hosts.any(|host| [name, &wildcard].contains(&host.trim_end_matches('.')))
    }

    fn has_address(&self, address: IpAddr) -> bool {
        address.is_loopback() || self.ranges.iter().any(|range| range.contains(address.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_denied_the_names_and_addresses_of_other_nodes_and_the_api_server() {
        let ranges = vec!["10.96.0.0/16".parse().unwrap()];
        let own_node = Some(OwnNode { name: "one".into(), address: [192, 0, 2, 1].into() });
        let names = ServerNames { own_node, machines: vec![], hosts: vec!["api".into()], ranges };
        let node = |name: &str, address: [u8; 4]| NodeNames {
            name: name.to_owned(),
            addresses: vec![address.into()],
        };
        let allows = |name: &str, address: [u8; 4], wanted: AlternativeName| {
            let all = [node(name, address), node("one", [192, 0, 2, 1])];
            names.allow(&wanted, &all[0], &all)
        };
        let (dns, own) = (|name: &str| AlternativeName::Dns(name.to_owned()), [192, 0, 2, 2]);
        assert!(allows("two", own, dns("two")));
        assert!(allows("two", own, AlternativeName::Ip(own.into())));
        assert!(!allows("two", own, dns("one")));
        assert!(!allows("two", own, AlternativeName::Ip(vec![192, 0, 2, 3])));
        assert!(allows("one", [192, 0, 2, 1], AlternativeName::Ip(vec![192, 0, 2, 1])));
        assert!(!allows("one", [10, 96, 0, 1], AlternativeName::Ip(vec![10, 96, 0, 1])));
        for name in ["api", "kubernetes", "kubernetes.default.svc.cluster.local"] {
            assert!(!allows(name, own, dns(name)), "{name}");
        }
        for address in [[192, 0, 2, 1], [10, 96, 0, 1], [127, 0, 0, 1]] {
            assert!(!allows("two", address, AlternativeName::Ip(address.into())), "{address:?}");
        }
    }
}
