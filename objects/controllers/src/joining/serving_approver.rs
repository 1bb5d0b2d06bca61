//! Approves the serving certificates that kubelets present to the API server. Kubernetes leaves
//! this approval to administrators.
//!
//! Invariant: a node gets a certificate only for its own name and address, never for those of
//! another node or of the API server, whose certificate the same CA signs. Any other request stays
//! pending, and an event is recorded.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::context::Context;
use controller_runtime::controller::{queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Severity;
use credentials::CertificateRequest;
use credentials::request::AlternativeName;
use futures::FutureExt as _;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use k8s_openapi::api::core::v1::Node;

use super::node_watch::{COMPONENT, NodeSummary, node_reference};
use crate::access::certificates::KUBELET_SERVING;
use crate::access::certificates::approving::approve;
use crate::network::ip_range::IpRange;

/// The retry delay for a certificate request that arrives before its Node is in the cache.
const AWAIT_NODE: Duration = Duration::from_millis(250);
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The names and addresses by which clients reach the API server.
pub(super) struct ServerNames {
    /// The administrator's node, which may share the API server's names and addresses. No join
    /// token can claim this node's name.
    pub(super) own_node: String,
    /// The only address for which the administrator's node is trusted, regardless of what its Node
    /// object reports.
    pub(super) own_address: Ipv4Addr,
    pub(super) host: String,
    pub(super) ranges: Vec<IpRange>,
}

pub(super) async fn run(context: Context, names: ServerNames) {
    if !context.synced(&context.informer::<Node>()).await {
        return;
    }
    let queue = Queue::new();
    let requests = context.informer::<CertificateSigningRequest>();
    queue_changes(&requests, &queue, |change| is_pending(change.object()));
    let it = Arc::new((context.clone(), names));
    reconcile_keys(&context, "serving-approver", 1, &queue, &it, |it, key| {
        decide(&it.0, &it.1, key).boxed()
    })
    .await;
}

fn is_pending(request: &CertificateSigningRequest) -> bool {
    let conditions = request.status.as_ref().and_then(|status| status.conditions.as_ref());
    request.spec.signer_name == KUBELET_SERVING && conditions.is_none_or(Vec::is_empty)
}

async fn decide(context: &Context, names: &ServerNames, key: &ObjectKey) -> ReconcileResult {
    let object = context.informer::<CertificateSigningRequest>().get(key);
    let Some(object) = object.filter(|it| is_pending(it)) else { return Ok(None) };
    let user = object.spec.username.as_deref().unwrap_or_default();
    let request = CertificateRequest::from_pem(&object.spec.request.0).ok();
    let request = request.filter(|it| it.common_name == user);
    let Some((request, name)) = request.zip(user.strip_prefix("system:node:")) else {
        return Ok(None);
    };
    let nodes = NodeSummary::all(context);
    let Some(node) = nodes.iter().find(|node| node.name == name && node.address.is_some()) else {
        return Ok(Some(AWAIT_NODE));
    };
    if request.names.iter().all(|wanted| names.allow(wanted, node, &nodes)) {
        return approve(&context.client, &object, "The names are the node's own.").await;
    }
    let message = format!(
        "the signing request {} has a name or address that is not this node's alone: delete the \
         other node with that address, or use `kubectl certificate approve`",
        key.name
    );
    let recorder = context.recorder(COMPONENT);
    recorder.record(node_reference(name), Severity::Warning, "CertificatePending", message);
    Ok(Some(RECHECK_INTERVAL))
}

impl ServerNames {
    fn allow(&self, wanted: &AlternativeName, node: &NodeSummary, all: &[NodeSummary]) -> bool {
        let is_trusted = node.name == self.own_node && node.address == Some(self.own_address);
        match (wanted, node.address) {
            (AlternativeName::Dns(name), _) if *name == node.name => {
                is_trusted || !self.has_name(name)
            }
            (AlternativeName::Ip(bytes), Some(address)) if *bytes == address.octets() => {
                let holders = all.iter().filter(|other| other.address == node.address).count();
                is_trusted || (holders == 1 && !self.has_address(address))
            }
            _ => false,
        }
    }

    fn has_name(&self, name: &str) -> bool {
        ["localhost", "kubernetes", "kubernetes.default", &self.host].contains(&name)
            || name.split('.').skip(2).any(|label| label == "svc")
    }

    fn has_address(&self, address: Ipv4Addr) -> bool {
        let host = IpRange::from(IpAddr::V4(address));
        address.is_loopback() || self.ranges.iter().any(|range| range.contains(host))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_denied_the_names_and_addresses_of_other_nodes_and_the_api_server() {
        let ranges = vec!["10.96.0.0/16".parse().unwrap()];
        let own_address = [192, 0, 2, 1].into();
        let names = ServerNames { own_node: "one".into(), own_address, host: "api".into(), ranges };
        let node = |name: &str, address: [u8; 4]| NodeSummary {
            name: name.to_owned(),
            address: Some(address.into()),
            ..NodeSummary::default()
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
