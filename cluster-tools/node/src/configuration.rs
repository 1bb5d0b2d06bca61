//! The configuration of the kubelet and kube-proxy. Each function writes the program's
//! file and returns its command line.

use std::path::Path;

use anyhow::Result;
use serde_json::json;

use super::containers::SOCKET;
use super::files::KUBECONFIG;
use super::host::NodeHost;
use super::interfaces::DNS_ADDRESS;
use super::parts::BuiltInPart;
use super::{kubelet_folder, versions};

const DOMAIN: &str = "cluster.local";

pub(super) async fn kubelet(host: &NodeHost) -> Result<Vec<String>> {
    // With systemd-resolved, /etc/resolv.conf names a loopback address, which pods cannot reach.
    let resolvers = ["/run/systemd/resolve/resolv.conf", "/etc/resolv.conf"];
    let resolver = resolvers.into_iter().find(|it| Path::new(it).exists()).unwrap_or_default();
    let add_on = host.cluster().dns_address.filter(|_| !host.runs(BuiltInPart::Dns));
    let dns = add_on.map_or(DNS_ADDRESS.to_owned(), |it| it.to_string());
    let mut settings = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "address": host.address.to_string(),
        "authentication": {"x509": {"clientCAFile": host.path("ca.crt")}},
        "rotateCertificates": true, "serverTLSBootstrap": true,
        "containerRuntimeEndpoint": format!("unix://{SOCKET}"),
        "clusterDNS": [dns], "clusterDomain": DOMAIN, "resolvConf": resolver,
        "cgroupDriver": host.cgroup_driver.name(), "failCgroupV1": false, "failSwapOn": false,
        "hairpinMode": "hairpin-veth",
        "volumePluginDir": host.path("volume-plugins"),
    });
    if !has_default_thresholds(host).await? {
        settings["evictionPressureTransitionPeriod"] = json!("30s");
        settings["evictionHard"] = json!({
            "memory.available": "100Mi", "nodefs.available": "1Gi", "imagefs.available": "1Gi",
            "nodefs.inodesFree": "1%",
        });
        settings["imageGCHighThresholdPercent"] = json!(100);
    }
    let mut args = vec![
        "kubelet".to_owned(),
        format!("--config={}", host.write("kubelet.json", &format!("{settings:#}\n"))?),
        format!("--kubeconfig={}", host.path("kubelet.kubeconfig")),
        format!("--cert-dir={}", host.path("pki")),
        format!("--root-dir={}", kubelet_folder::path(host)),
        format!("--hostname-override={}", host.name),
        match host.flags.address_v6() {
            Some(second) => format!("--node-ip={},{second}", host.address),
            None => format!("--node-ip={}", host.address),
        },
    ];
    args.extend_from_slice(&host.flags.kubelet_arg);
    Ok(args)
}

/// Returns whether the kubelet evicts pods and removes images at its own thresholds. An upgrade
/// must not evict pods, and the disk of a developer's machine is often fuller than they allow.
async fn has_default_thresholds(host: &NodeHost) -> Result<bool> {
    const MARK: &str = "default-thresholds";
    let exists = |name| Path::new(&host.path(name)).exists();
    // Without pins, the kubelet would remove loaded images, which cannot be pulled again.
    let is_new = host.cluster().has_servers && !exists("kubelet.json");
    if is_new && versions::supports_pinning().await {
        host.write(MARK, "")?;
    }
    Ok(exists(MARK))
}

/// Returns kube-proxy's command line. It uses only flags, because with a configuration file
/// kube-proxy would ignore the user's flags.
pub(super) fn kube_proxy(host: &NodeHost) -> Vec<String> {
    let mut args = vec![
        "kube-proxy".to_owned(),
        format!("--kubeconfig={}", host.path(KUBECONFIG)),
        format!("--hostname-override={}", host.name),
        format!("--proxy-mode={}", host.flags.proxy_mode()),
        // Leave the size of the conntrack table unchanged, because it is a machine-wide setting.
        "--conntrack-max-per-core=0".to_owned(),
    ];
    // Another network plugin may take the addresses of pods from other ranges.
    if host.runs(BuiltInPart::PodNetwork) {
        args.push("--detect-local-mode=NodeCIDR".to_owned());
    }
    args.extend_from_slice(&host.flags.kube_proxy_arg);
    args
}
