//! The configuration of the kubelet, kube-proxy and CoreDNS. Each function writes the program's
//! file and returns its command line.

use std::fs;
use std::path::Path;

use anyhow::Result;
use serde_json::json;

use super::containers::SOCKET;
use super::files::KUBECONFIG;
use super::host::NodeHost;
use super::interfaces::DNS_ADDRESS;
use super::kubelet_folder;

const DOMAIN: &str = "cluster.local";

pub(super) fn kubelet(host: &NodeHost) -> Result<Vec<String>> {
    // With systemd-resolved, /etc/resolv.conf names a loopback address, which pods cannot reach.
    let resolvers = ["/run/systemd/resolve/resolv.conf", "/etc/resolv.conf"];
    let resolver = resolvers.into_iter().find(|it| Path::new(it).exists()).unwrap_or_default();
    let settings = json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "address": host.address.to_string(),
        "authentication": {"x509": {"clientCAFile": host.path("ca.crt")}},
        "rotateCertificates": true, "serverTLSBootstrap": true,
        "containerRuntimeEndpoint": format!("unix://{SOCKET}"),
        "clusterDNS": [DNS_ADDRESS], "clusterDomain": DOMAIN, "resolvConf": resolver,
        "cgroupDriver": host.cgroup_driver.name(), "failCgroupV1": false, "failSwapOn": false,
        "hairpinMode": "hairpin-veth",
        "volumePluginDir": host.path("volume-plugins"),
        // An image loaded from an archive cannot be pulled again, so images are kept until the disk
        // is full.
        "imageGCHighThresholdPercent": 100,
        "evictionHard": {
            "memory.available": "100Mi", "nodefs.available": "1Gi", "imagefs.available": "1Gi",
            "nodefs.inodesFree": "1%",
        },
        "evictionPressureTransitionPeriod": "30s",
    });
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

/// Returns kube-proxy's command line. It uses only flags, because with a configuration file
/// kube-proxy would ignore the user's flags.
pub(super) fn kube_proxy(host: &NodeHost) -> Vec<String> {
    let mut args = vec![
        "kube-proxy".to_owned(),
        format!("--kubeconfig={}", host.path(KUBECONFIG)),
        format!("--hostname-override={}", host.name),
        format!("--proxy-mode={}", host.flags.proxy_mode()),
        "--detect-local-mode=NodeCIDR".to_owned(),
        // Leave the size of the conntrack table unchanged, because it is a machine-wide setting.
        "--conntrack-max-per-core=0".to_owned(),
    ];
    args.extend_from_slice(&host.flags.kube_proxy_arg);
    args
}

pub(super) fn coredns(host: &NodeHost) -> Result<Vec<String>> {
    let resolver = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    // CoreDNS does not start without a server to forward to.
    let forward = match resolver.lines().any(|line| line.starts_with("nameserver")) {
        true => "forward . /etc/resolv.conf {\n        max_concurrent 1000\n    }",
        false => "",
    };
    let text = format!(
        r#".:53 {{
    bind {DNS_ADDRESS}
    errors
    kubernetes {DOMAIN} in-addr.arpa ip6.arpa {{
        kubeconfig "{kubeconfig}" node
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
    }}
    {forward}
    cache 30
    loadbalance
}}
"#,
        kubeconfig = host.path(KUBECONFIG),
    );
    Ok(vec!["coredns".to_owned(), format!("-conf={}", host.write("Corefile", &text)?)])
}
