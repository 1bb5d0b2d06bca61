#!/usr/bin/env bash
# One real node beside 2,000 Node objects on other subnets. Prints how long the node takes to follow a change.
. "$(dirname "$0")/networks.sh"
in_sandbox || "$root/build/fetch.sh" firewalls
begin_suite "many nodes" "$@"

# create_nodes FIRST LAST
create_nodes() {
  seq "$1" "$2" | jq '"\(. / 256 | floor).\(. % 256)" as $bytes | {
    apiVersion: "v1", kind: "Node",
    metadata: {name: "n\(.)", annotations: {"engram.dev/pod-network": "{\"version\":1,\"subnets\":[]}"}},
    spec: {podCIDRs: ["10.\($bytes).0/24"]}, status: {addresses: [{type: "InternalIP", address: "198.18.\($bytes)"}]}}' |
    kubectl create --validate=false -f - >/dev/null
}

has_peers() {
  local table
  for table in 'ip -4 route' 'ip -4 neighbour' 'bridge fdb'; do
    [ "$($table show dev engram-vxlan | wc -l)" = "$1" ] || return
  done
}

check_mode() {
  holds "$1: each node has its entries" has_peers 2000
  create_nodes 2001 2001
  local began_us=${EPOCHREALTIME/[.,]/}
  holds "$1: a further node is added" has_peers 2001
  echo "$1: that took $(((${EPOCHREALTIME/[.,]/} - began_us) / 1000)) ms"
  kubectl delete node n2001 >/dev/null
  holds "$1: it is removed again" has_peers 2000
  stop_node one
  holds_now "$1: the stopped node leaves nothing behind" has_no_pod_network one
}

install_firewalls one
start_cluster --pod-range 10.0.0.0/12
create_nodes 1 2000
check_mode iptables
start_cluster --pod-range 10.0.0.0/12 --proxy-mode nftables
check_mode nftables
