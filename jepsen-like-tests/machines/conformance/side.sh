#!/usr/bin/env bash
# Starts one cluster in a sandbox, and runs tests on it. A test that fails is a result, and no failure of this script.
#
#   side.sh ours|real NAMES-FILE RESULTS-FOLDER WORKERS NODES LIMIT SERVERS [FOLDER-WITH-OLD-AND-NEW-PACKAGES]
. "$(dirname "$0")/../cluster/checks.sh"
. "$(dirname "$0")/../cluster/servers.sh"
. "$(dirname "$0")/../packages/last_release.sh"
. "$(dirname "$0")/real.sh"
begin_suite "conformance cluster" "$@"
side=$1 names=$2 results=$3 workers=$4 node_count=$5 limit=$6 server_count=$7 packages=${8:-} home=$ENGRAM_CACHE/conformance

# Only the machine's network is entered, because a Debian system does not have the cache.
serve_images() {
  local in_network=()
  [ "$1" = one ] || in_network=(nsenter --net --target "$(first_process "$1")")
  "${in_network[@]}" chroot "$home/registry" /agnhost fake-registry-server --port 5000 >"registry-$1.log" 2>&1 &
  soon "${in_network[@]}" curl --fail http://localhost:5000/v2/
}

start_on_first_node() {
  if [ "$side" = real ]; then start_real_cluster; else start_cluster; fi
  serve_images one
  for ((number = 2; number <= node_count; number++)); do
    join_node "node$number"
    serve_images "node$number"
  done
  # A test of HTTP proxies skips itself if the server has a loopback address.
  sed -i 's|https://127.0.0.1:|https://192.0.2.1:|' "$KUBECONFIG"
}

start_from_binary() {
  init_server s1
  for ((number = 2; number <= server_count; number++)); do join_server "s$number"; done
  for ((number = 1; number <= node_count; number++)); do join_worker "w$number"; done
}

start_and_upgrade_packages() {
  local machines
  machines="$(seq -f s%g "$server_count") $(seq -f w%g "$node_count")"
  cp -r "$packages"/{old,new} .
  for machine in $machines; do add_old_machine "$machine"; done
  for machine in $machines; do
    PATIENCE=0 soon install_on "$machine" new
    soon engram_on s1 cluster status
  done
  use_server s1
  engram_on s1 cluster status
}

# The tests connect to the servers in turn, as through a load balancer. Every server's certificate has the address 10.96.0.1.
start_on_servers() {
  if [ -n "$packages" ]; then start_and_upgrade_packages; else start_from_binary; fi
  for ((number = 1; number <= node_count; number++)); do serve_images "w$number"; done
  for ((number = server_count; number >= 1; number--)); do
    iptables -t nat -A OUTPUT -p tcp -d 10.96.0.1 -m statistic --mode nth --every "$number" --packet 0 \
      -j DNAT --to-destination "$(address_of "s$number"):6443"
  done
  sed -i 's|server: .*|server: https://10.96.0.1:443|' "$KUBECONFIG"
}

if [ "$side" = ours ] && [ "$server_count" -gt 0 ]; then
  start_on_servers
else
  start_on_first_node
fi
# The folder of a machine with packages is a link.
trap 'mkdir -p "$results/cluster" && find -H ./* -maxdepth 3 -name "*.log" -exec cp --parents -t "$results/cluster" {} +' EXIT

# The tests of topology need three zones.
if [ "$node_count" -ge 3 ]; then
  node_names=$(kubectl get nodes -o name)
  for node in $node_names; do kubectl label "$node" "topology.kubernetes.io/zone=${node#*/}"; done
fi

printf '%sRegistry: localhost:5000\n' promoterE2e buildImage gc gcEtcd invalid private dockerLibrary sigStorage >registries.yaml
# With a cache of discovery that another test has filled, kubectl would not find the short name of a new custom resource.
export KUBECACHEDIR=/dev/null
# Ginkgo runs the [Serial] tests last and alone. With one seed, the order is the same in each run.
KUBE_TEST_REPO_LIST=$PWD/registries.yaml "$home/bin/ginkgo" --procs="$workers" --seed=1 --timeout=24h --no-color --silence-skips \
  "$home/bin/e2e.test" -- -provider=skeleton -kubeconfig="$KUBECONFIG" -num-nodes="$node_count" \
  -tests="$names" -results="$results" -limit="$limit" >"$results/ginkgo.log" 2>&1 &
tail --lines=0 --follow --pid=$! "$results/results.tsv" | while IFS=$'\t' read -r state seconds _ name; do
  printf '%s: %s in %s s: %s\n' "$side" "$state" "$seconds" "$name"
done
