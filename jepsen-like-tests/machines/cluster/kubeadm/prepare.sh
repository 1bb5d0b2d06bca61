#!/usr/bin/env bash
# Gives a machine of the sandbox what docs/how-to/kubeadm.md requires: containerd, a kubelet service, a pod network and images.
# shellcheck source=jepsen-like-tests/machines/cluster/checks.sh
. "$(dirname "$0")/../checks.sh"
in_sandbox || { echo "prepare.sh runs only in a sandbox" >&2 && exit 2; }
address=$(hostname -i)

# kubeadm and the kubelet write into these folders, which the sandbox shares with the real machine.
hosts=$(cat /etc/hosts)
for folder in /etc /usr; do
  mkdir -p /run/overlay$folder/{upper,work}
  mount -t overlay -o "lowerdir=$folder,upperdir=/run/overlay$folder/upper,workdir=/run/overlay$folder/work" overlay $folder
done
rm -rf /etc/{kubernetes,cni,containerd,resolv.conf}
echo "$hosts" >/etc/hosts
# CoreDNS exits if it forwards to a loopback address.
echo "nameserver $address" >/etc/resolv.conf
install "$cluster/kubeadm/systemctl.sh" /usr/local/bin/systemctl
mkdir -p /usr/lib/modules /etc/cni/net.d /etc/containerd

# The machine 192.0.2.N is the Nth node, so it gets the Nth range of pod addresses.
sysctl -q net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
cat >/etc/cni/net.d/pods.conf <<JSON
{"cniVersion": "1.0.0", "name": "pods", "type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
 "ipam": {"type": "host-local", "subnet": "10.244.$((${address##*.} - 1)).0/24"}}
JSON

# containerd's overlay mounts cannot be nested in another one.
[ "$(stat -f -c %T /var/lib)" != overlayfs ] || mount --mkdir -t tmpfs tmpfs /var/lib/containerd
cat >/etc/containerd/config.toml <<TOML
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = $(tar -xOf "$ENGRAM_CACHE/kubeadm/pause.tar" manifest.json | jq '.[0].RepoTags[0]')
restrict_oom_score_adj = true
cni = { bin_dir = "/usr/lib/cni" }
TOML
containerd >/var/log/containerd.log 2>&1 &
soon ctr version
for archive in "$ENGRAM_CACHE"/kubeadm/*.tar "$(busybox_image)"; do ctr -n k8s.io images import "$archive"; done
