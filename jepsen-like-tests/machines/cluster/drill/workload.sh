# shellcheck shell=bash
# The cluster and the workload that drill.sh and failover.sh share, and the checks on what a fault did to that workload.
# shellcheck source=jepsen-like-tests/machines/cluster/checks.sh
. "$(dirname "${BASH_SOURCE[0]}")/../checks.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/servers.sh
. "$cluster/servers.sh"
servers=(s1 s2 s3) workers=(w1 w2)
store_tls=(--cacert store-ca.crt --cert store-admin.pem --key store-admin.pem)
# By file of results, its number of lines at the last call of mark_requests.
declare -A marks=()

# all_but MACHINE MACHINES...
all_but() { printf '%s\n' "${@:2}" | grep -vxF "$1"; }
store_urls() { for server; do echo "https://$(address_of "$server"):2379"; done | paste -sd,; }
store() { engram ctl "${store_tls[@]}" --endpoints "$(store_urls "${servers[@]}")" "$@"; }
store_member_id() { store member list -o simple | awk -F', ' -v name="$1" '$3 == name {print $1}'; }
leads_store() {
  engram ctl "${store_tls[@]}" --endpoints "$(store_urls "$1")" endpoint status -o json | jq -e '.[0].Status | .leader == .header.member_id'
}
make_store_leader() { leads_store "$1" || { store move-leader "$(store_member_id "$1")" && leads_store "$1"; }; }
controllers_leader() { kubectl -n kube-system get lease kube-controller-manager -o 'jsonpath={.spec.holderIdentity}' | cut -d_ -f1; }

start_workload() {
  local worker
  for worker in "${workers[@]}"; do join_worker "$worker"; done
  deploy_workload "$ENGRAM_BIN"
}

# deploy_workload BINARY: that binary loads the image on the workers.
deploy_workload() {
  local worker
  cp s1/pki/store-{ca.crt,admin.pem} .
  make_image drill.tar localhost/drill:1 busybox program:curl
  for worker in "${workers[@]}"; do on "$worker" "$1" node load-image drill.tar >/dev/null; done
  for worker in "${workers[@]}"; do
    sed "s/WORKER/$worker/g" "$cluster/drill/workload.yaml" | kubectl apply --validate=false -f - >/dev/null
  done
  check_healthy "the workload runs on three servers and two workers"
}

# service_results WORKERS...: the files with the results of the requests from and to these workers.
service_results() {
  local from to
  for from; do for to; do echo ".disks/$from/var/log/drill/web-$to"; done; done
}
api_results() { printf '.disks/%s/var/log/drill/kubernetes\n' "$@"; }

mark_requests() {
  local file
  marks=()
  for file in .disks/*/var/log/drill/*; do [ ! -e "$file" ] || marks[$file]=$(wc -l <"$file"); done
}

# Prints the results since the mark, from the files that the standard input names.
marked_requests() {
  local file
  while read -r file; do tail -n "+$((${marks[$file]:-0} + 1))" "$file"; done
}

# requests_succeed WORKERS...: whether the last ten requests of each client were sent after the mark, and succeeded.
requests_succeed() {
  local file
  for file in $(service_results "$@") $(api_results "$@"); do
    [ "$(marked_requests <<<"$file" | tail -n 10 | grep -cx ok)" = 10 ] || { tail -v -n 5 "$file" && return 1; }
  done
}

# Prints everything that changes if one of these workers becomes NotReady, or one of its steady pods restarts.
describe_workers() {
  local worker ready='.status.conditions[?(@.type=="Ready")]'
  for worker; do
    kubectl get node "$worker" -o "jsonpath={.metadata.name} {$ready.status} {$ready.lastTransitionTime}{'\n'}" || return
    kubectl get pods -l steady --field-selector "spec.nodeName=$worker" \
      -o "jsonpath={range .items[*]}{.metadata.name} {$ready.lastTransitionTime} {..containerID}{'\n'}{end}" || return
  done
}

has_rolled_out() { kubectl rollout status deployment/rolling --timeout=20s; }

is_healthy() {
  local server
  for server in "${servers[@]}"; do kubectl --server "$(url_of "$server")" --request-timeout=5s get --raw /readyz || return; done
  [ "$(store member list -o simple | cut -d, -f3,6 | sort | xargs)" = "s1, false s2, false s3, false" ] &&
    [ "$(kubectl get endpointslice kubernetes -o 'jsonpath={..addresses[0]}' | wc -w)" = 3 ] &&
    kubectl wait --for=condition=Ready --timeout=10s node "${workers[@]}" &&
    kubectl wait --for=condition=Ready --timeout=10s pod -l steady && has_rolled_out
}

# check_healthy CLAIM
check_healthy() {
  soon is_healthy
  check_requests "$1" "${workers[@]}"
}

# A connection that got no reply before a fault can fail a later request; docs/concepts/failover.md explains how. It went to a pod that
# has ended, or to the address of a Service that kube-proxy did not translate yet.
forget_unanswered_connections() {
  local worker address
  kubectl get pods -l 'app in (web-w1, web-w2)' -o "jsonpath={range .items[*]}{.status.podIP}{'\n'}{end}" | tee -a web.all >web.now
  kubectl get services web-w1 web-w2 -o "jsonpath={range .items[*]}{.spec.clusterIP}{'\n'}{end}" >>web.all
  sort -u web.all | { grep -vxFf web.now || true; } | while read -r address; do
    # conntrack fails if no entry matches.
    for worker in "${workers[@]}"; do on "$worker" conntrack -D -p tcp --reply-src "$address" --reply-port-src 80 &>/dev/null || true; done
  done
}

# begin_fault MACHINE: from now on, the workers other than this machine must not be disturbed.
begin_fault() {
  use_server "$(all_but "$1" "${servers[@]}" | tail -n 1)"
  mapfile -t spared < <(all_but "$1" "${workers[@]}")
  describe_workers "${spared[@]}" >spared.before
  forget_unanswered_connections
  mark_requests
}

# check_requests CLAIM WORKERS...: waits until each client on these workers has sent ten more requests in a row without an error.
check_requests() {
  local -A marks
  mark_requests
  holds "$1" requests_succeed "${@:2}"
}

# Order: after check_requests, so that no request from the time of the fault is still open.
check_undisturbed() {
  local sent
  service_results "${spared[@]}" | marked_requests >requests
  sent=$(wc -l <requests)
  holds_now "none of $sent requests to Services on ${spared[*]} was lost" fails grep -vx ok requests
  holds_now "${spared[*]} stayed Ready, and kept the pods running" diff spared.before <(describe_workers "${spared[@]}")
  api_results "${spared[@]}" | marked_requests |
    awk '/^lost/ {lost++} END {printf "measured: %d of %d requests from pods to the Service kubernetes failed\n", lost, NR}'
}
