#!/usr/bin/env bash
# The shortest way through a cluster with containers, on a machine that has the programs of a node.
. "$(dirname "$0")/pods.sh"
NODE_PROGRAMS=present begin_suite "containers" "$@"

remember_machine one
start_cluster --ephemeral
load_image "$(busybox_image)"
kubectl create service clusterip web --tcp=80 >/dev/null
web web-a
holds "a pod reaches itself by the name of its Service" prints '^web-a$' answers web-a web.default.svc.cluster.local
stop_node one
PATIENCE=10 holds "nothing stays mounted, running or in iptables" is_as_before one
holds_now "--ephemeral removes the node's data" test ! -e one
