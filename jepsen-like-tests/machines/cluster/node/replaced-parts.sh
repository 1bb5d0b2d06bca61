#!/usr/bin/env bash
# kube-router replaces the built-in pod network. Then DNS and kube-proxy are turned off too.
# shellcheck source=jepsen-like-tests/machines/cluster/node/pods.sh
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "replaced parts" "$@"

for machine in s w; do
  add_machine $machine
  for folder in /etc/cni /opt/cni; do on $machine mount --mkdir -t tmpfs tmpfs $folder; done
done
init_server s --node --disable pod-network
join_worker w
holds_now "a node has no bridge" fails on w ip link show engram0
holds_now "it waits for a network plugin" prints NotReady kubectl get node w
for machine in s w; do
  load_image "$(busybox_image)" $machine
  load_image "$ENGRAM_CACHE/addons/kube-router.tar" $machine
done
kubectl apply -f "$root/docs/cluster/files/kube-router.yaml" >/dev/null
kubectl -n kube-system patch daemonset kube-router --patch-file "$root/docs/cluster/files/kube-router-network.yaml" >/dev/null
holds "the nodes become ready" kubectl wait nodes --all --for=condition=Ready --timeout=10s
kubectl create service clusterip web --tcp=80 >/dev/null
for machine in s w; do web "web-$machine" "nodeName: $machine"; done
holds "a pod reaches the pods of both nodes by name" prints '^web-s web-w$' answers web-w web
holds_now "the pods are on kube-router's bridge" prints veth on w ip link show master kube-bridge

cluster_on s settings apply --yes --set disable=dns,kube-proxy >/dev/null
holds "a running node reports the change" prints PartsChanged kubectl describe node w
stop_engram w
start_engram w
holds_now "it then runs neither CoreDNS nor kube-proxy" fails on w pgrep --exact 'coredns|kube-proxy'
holds "its pods use the usual address of a DNS add-on" prints 10.96.0.10 inside web-w 'cat /etc/resolv.conf'
