#!/usr/bin/env bash
# Nodes renew certificates that last two minutes, follow a new CA, and recover from an expired certificate.
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "node certificates" "$@"

has_expired() { test -s "$1" && ! openssl x509 -checkend 0 -in "$1"; }
containers() { field pods '.items[*].status.containerStatuses[0].containerID'; }
client_file() { echo "$1/node/pki/kubelet-client-current.pem"; }

# This needs both certificates of each kubelet, and kube-proxy and CoreDNS must see a new Service.
check_programs() {
  local node
  soon use_server s
  kubectl create service clusterip web --tcp=80 --dry-run=client -o json | jq ".metadata.name = \"$1\"" | kubectl create -f - >/dev/null
  for node in s w; do holds "the programs of $node work ($1)" reaches_both "web-$node" "$1"; done
}
reaches_both() { use_server s && prints '^web-s web-w$' answers "$@"; }

check_renewal() {
  cp "$(client_file w)" first.pem
  soon has_expired first.pem
  check_programs renewed
  holds_now "no program used an expired certificate" fails grep -w Unauthorized {s,w}/node/logs/{kubelet,kube-proxy,coredns}.log
}

check_rotation() {
  local node before
  before=$(containers)
  cp w/node/ca.crt old-ca.crt
  # Clients that keep their first CA survive one rotation, because that CA signs its successor.
  for _ in 1 2; do holds_now "the CA is rotated" cluster_on s rotate ca --yes; done
  for node in s w; do holds "$node no longer trusts the old CA" fails grep -F "$(sed -n 2p old-ca.crt)" $node/node/ca.crt; done
  check_programs rotated
  holds_now "no pod was restarted" test "$(containers)" = "$before"
}

# The server's node misses its renewal because it is frozen, and the worker because the server is.
check_expiry() {
  signal_engram s STOP
  holds "a running worker reports that it needs a token" grep 'expired at.*needs a new join token' w.log
  soon has_expired "$(client_file s)"
  signal_engram s CONT
  holds "a server's node gets a new certificate by itself" fails has_expired "$(client_file s)"
  stop_engram w
  holds_now "a starting worker reports that it needs a token" prints 'needs a new join token' on w timeout 60 engram node --data-dir w
  join_worker w
  check_programs rejoined
}

init_server s --node --certificate-lifetime 2m
join_worker w
for name in s w; do
  load_image "$(busybox_image)" $name
  use_server s
  web "web-$name" "nodeName: $name"
done
check_renewal
check_expiry
check_rotation
