#!/usr/bin/env bash
# The pods that a restart leaves running work afterwards, or are stopped, even if their node does not start again.
#
#   restarts.sh [new_range] [waiting_worker] [failed_trial] [disabled_node] [waiting_server]     by default, all of these
# shellcheck source=jepsen-like-tests/machines/cluster/node/pods.sh
. "$(dirname "$0")/pods.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
begin_suite "node restarts" "$@"

has_pod() { on "$1" pgrep --exact httpd; }
reaches_pod() { prints "web-$1" on "$1" curl -sm 2 "$(field "pod/web-$1" .status.podIP)"; }
has_address_in_range() { [[ $(field pod/web-w .status.podIP) = "$(field node/w .spec.podCIDR | cut -d. -f1-3)".* ]]; }

check_new_range() {
  local range
  range=$(field node/w .spec.podCIDR)
  stop_engram w QUIT
  kubectl delete node w >/dev/null
  start_engram w
  holds_now "a node that was deleted gets another range" test "$(field node/w .spec.podCIDR)" != "$range"
  holds "its pod moves to that range" has_address_in_range
  holds "the pod is reachable" reaches_pod w
}

check_waiting_worker() {
  stop_engram w QUIT
  launch_engram w node --join "https://$(address_of s):6444"
  soon grep 'waiting for the cluster' w.log
  holds_now "a worker that waits for its cluster keeps its pod" has_pod w
  stop_engram w
  PATIENCE=10 holds "a stop then leaves nothing behind" is_as_before w
}

check_failed_trial() {
  local process command change=(settings apply --yes --set apiserver-arg=runtime-config=coordination.k8s.io/v1=false)
  process=$(has_pod s)
  holds_now "a server without Leases returns to its settings" prints 'serves no Leases' cluster_on s "${change[@]}"
  soon cluster_on s status
  holds_now "its pod has kept running" prints "^$process$" has_pod s
  : >s.log
  cluster_on s "${change[@]}" --set apiserver-arg=shutdown-delay-duration=10s >/dev/null 2>&1 &
  command=$!
  soon grep -a 'serves no Leases' s.log
  stop_engram s || true # The server exits with the error of its trial.
  holds_now "a stop during that return stops the pod" fails has_pod s
  start_engram s
  wait $command || true
  soon has_pod s
}

check_disabled_node() {
  stop_engram s QUIT
  echo 'node: false' >s.yaml
  start_engram s
  holds_now "a server stops its pods when it no longer has a node" fails has_pod s
  stop_engram s
  PATIENCE=10 holds "it leaves nothing behind" is_as_before s
  echo 'node: true' >s.yaml
  start_engram s
}

check_waiting_server() {
  soon has_pod s
  join_server second
  cut_power second
  stop_engram s QUIT
  launch_engram s cluster run
  soon grep 'waiting for a quorum' s.log
  holds_now "a server that waits for a quorum keeps its pod" has_pod s
  stop_engram s
  PATIENCE=10 holds "a stop then leaves nothing behind" is_as_before s
}

for machine in s w; do
  add_machine $machine
  remember_machine $machine
done
echo 'node: true' >s.yaml
init_server s --config s.yaml
join_worker w
for machine in s w; do
  load_image "$(busybox_image)" $machine
  web "web-$machine" "nodeName: $machine"
  soon reaches_pod $machine
done
[ $# != 0 ] || set -- new_range waiting_worker failed_trial disabled_node waiting_server
for check; do "check_$check"; done
