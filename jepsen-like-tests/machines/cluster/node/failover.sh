#!/usr/bin/env bash
# A worker and its pods reach whichever server is alive, and the worker follows added and removed servers.
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "node failover" "$@"

knows() { jq .servers w/node/servers.json | grep -F "$(address_of "$1"):"; }
is_endpoint() { field endpointslice/kubernetes '.endpoints[*].addresses[0]' | grep -Fw "$(address_of "$1")"; }
has_left() { is_endpoint "$current_server" && ! is_endpoint "$1"; }
refuses() { prints "$1" on w timeout 60 engram node --data-dir w "${@:2}" && test ! -e w; }
# timed CLAIM COMMAND...: like holds, and prints the time since the last fault.
timed() { PATIENCE=40 holds "$@" && echo "  after $((SECONDS - broken_at)) s"; }

# This needs the kubelet, kube-proxy and CoreDNS to see new objects.
check_programs() {
  web "$1-a"
  kubectl create service clusterip "$1" --tcp=80 >/dev/null
  PATIENCE=90 holds "a new pod is reached by the name of a new Service ($1)" prints "^$1-a$" answers "$1-a" "$1"
}

check_refusals() {
  local join=(--join "$(url_of s1)") token
  token=$(cluster_on s1 token node)
  ensure_machine w
  holds_now "a server's token is refused" refuses "server's token" "${join[@]}" --token "$(cluster_on s1 token server)"
  holds_now "a server's name is refused" refuses 'a server has the name' "${join[@]}" --token "$token" --node-name s1
  holds_now "a closed port is named" refuses ':6444.*firewall' --join "https://$(address_of s1):6444" --token "$token"
}

# Watches through the Service from a pod's network, with a client that sends no keepalives.
start_watch() {
  local namespace
  namespace=$(on w sh -c 'ls -d /run/engram/containerd/*/netns/*')
  on w nsenter --net="$namespace" curl -sN --no-keepalive --cacert w/node/ca.crt --cert w/node/pki/kubelet-client-current.pem \
    "https://$(field service/kubernetes .spec.clusterIP)/api/v1/namespaces?watch=true" >watch.log &
  watcher=$!
  soon grep ADDED watch.log
}

check_power_cut() {
  holds_now "a pod's watch is open" kill -0 "$watcher"
  use_server s2
  broken_at=$SECONDS
  cut_power s1
  timed "the node's programs reach another server" on w kubectl --kubeconfig w/node/balancer.kubeconfig get node w
  timed "the kubernetes Service drops the dead server" has_left s1
  timed "the pod's watch on the dead server ends" fails kill -0 "$watcher"
  check_programs cut
  holds "node.kubeconfig names a live server" kubectl --kubeconfig w/node/node.kubeconfig --request-timeout=5s get node w
  holds_now "the node stayed ready" fails prints NodeNotReady kubectl get events
  stop_engram w
  start_engram w
  holds_now "the node starts without the server that it joined, and remembers it" knows s1
  power_on s1
  holds "a server that returns is in the Service again" is_endpoint s1
}

# The node still reaches the server that it uses, but the other servers do not.
check_lost_quorum() {
  local other
  stop_engram w
  start_engram w --join "$(url_of s3)"
  broken_at=$SECONDS
  for other in s1 s2; do on s3 ip route add blackhole "$(address_of $other)"; done
  timed "a server without a quorum is not ready" prints 'etcd failed' curl -sk "$(url_of s3)/readyz"
  timed "it leaves the Service" has_left s3
  check_programs isolated
}

# The node reaches the cluster only at an address that is in no certificate, as through a load balancer.
check_new_address() {
  stop_engram w
  on w iptables -t raw -A OUTPUT -p tcp --dport 6443 -j DROP
  on w iptables -t nat -A OUTPUT -p tcp -d 192.0.2.100 -j DNAT --to-destination "$(address_of s2):6443"
  start_engram w --join https://192.0.2.100
  check_programs moved
}

init_server s1
check_refusals
join_worker w
load_image "$(busybox_image)" w
check_programs first
start_watch
for name in s2 s3; do join_server $name; done
holds "the node learns of added servers" knows s3
check_power_cut
check_lost_quorum
cut_power s3
cluster_on s2 remove s3 --yes >remove.log
holds "the node forgets a removed server" fails knows s3
check_new_address
