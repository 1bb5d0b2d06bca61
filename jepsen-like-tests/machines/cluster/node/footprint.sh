#!/usr/bin/env bash
# How long `engram dev --containers` takes to start, and its memory. For an optimised binary on an idle machine.
. "$(dirname "$0")/pods.sh"
begin_suite "node footprint" "$@"

starts_in_time() {
  local began=${EPOCHREALTIME/[.,]/} ms
  start_cluster
  ms=$(((${EPOCHREALTIME/[.,]/} - began) / 1000))
  holds_now "$1 is ready in less than 15 s: $ms ms" test $ms -lt 15000
}

starts_in_time "a new cluster"
holds_now "its node is ready by then" prints '^one *Ready' kubectl get nodes
load_image "$(busybox_image)"
kubectl create service clusterip web --tcp=80 >/dev/null
for number in {1..10}; do web "web-$number"; done
soon ready --all
mib=$(awk '/^VmHWM/ {print int($2 / 1024)}' "/proc/${nodes[one]}/status")
holds_now "with ten pods, the control plane has stayed below 150 MiB: $mib MiB" test "$mib" -lt 150
ps -o comm=,rss= --ppid "${nodes[one]}" | awk '{print "beside it: " $1, int($2 / 1024), "MiB"}'
stop_node one
starts_in_time "a cluster with pods"
