#!/usr/bin/env bash
# Measures how fast three servers start, the memory of an idle server, and the pause after a power cut of the machine that leads
# both the store and the controllers. docs/testing/cluster.md has the method. A time above its limit is a failure.
# shellcheck source=jepsen-like-tests/machines/cluster/drill/workload.sh
. "$(dirname "$0")/workload.sh"
begin_suite "cluster measurements" "$@"
idle_seconds=10
# The node controller waits 50 s for a heartbeat, counted from its own start, and checks every 5 s.
node_grace_seconds=56

# check_time TEXT START END LIMIT-SECONDS
check_time() {
  local ms=$(($3 - $2))
  echo "measured: $1 after $ms ms"
  holds_now "$1 within $4 s" test "$ms" -le $(($4 * 1000))
}
now() { date +%s%3N; }

# call_api SERVER PATH CURL-FLAGS...: curl starts much faster than kubectl.
call_api() { curl -fsS --max-time 30 --cacert s1/pki/kubernetes-ca.crt --cert s1/pki/admin.pem "${@:3}" "$(url_of "$1")/$2"; }
# patch_object SERVER PATH JSON
patch_object() { call_api "$1" "$2" -X PATCH -H 'Content-Type: application/merge-patch+json' -d "$3"; }
has_scheduled_pod() { call_api "$1" 'api/v1/namespaces/default/pods?labelSelector=app=late' | jq -e '.items[0].spec.nodeName'; }

# Repeats a command until it succeeds, and prints the time.
time_of_success() {
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>>attempts.log; do
    [ $SECONDS -lt $deadline ] || { echo "FAILED: $*" >&2 && return 1; }
    sleep 0.1
  done
  now
}

measure_start() {
  local server began
  for server in "${servers[@]}"; do add_machine "$server"; done
  began=$(now)
  start_servers "${servers[@]}"
  for server in "${servers[@]}"; do holds "$server is ready" call_api "$server" readyz; done
  check_time "three servers are ready" "$began" "$(now)" 30
  sleep $idle_seconds
  for server in "${servers[@]}"; do
    on "$server" cat "/proc/$(on "$server" cat /run/launched.pid)/status" | awk -v server="$server" '{mib[$1] = $2 / 1024}
      END {printf "measured: idle, %s has %d MiB resident, of which %d MiB are not files\n", server, mib["VmRSS:"], mib["RssAnon:"]}'
  done
}

measure_power_cut() {
  local leader server began ended writer writers=()
  kubectl create deployment late --image=localhost/drill:1 --replicas=0 -- sleep 99999 >/dev/null
  leader=$(controllers_leader)
  soon make_store_leader "$leader"
  begin_fault "$leader"
  holds_now "$leader leads the controllers" test "$(controllers_leader)" = "$leader"
  holds_now "$leader leads the store" leads_store "$leader"
  began=$(now)
  kill_machine "$leader"
  for server in $(all_but "$leader" "${servers[@]}"); do
    time_of_success patch_object "$server" apis/apps/v1/namespaces/default/deployments/late \
      '{"metadata": {"labels": {"'"$server"'": "wrote"}}, "spec": {"replicas": 1}}' >>written &
    writers+=($!)
  done
  for writer in "${writers[@]}"; do wait "$writer"; done
  ended=$(time_of_success has_scheduled_pod "$server")
  check_time "both other servers have acknowledged a write" "$began" "$(sort -n written | tail -n 1)" 3
  check_time "the controllers have created and scheduled a pod" "$began" "$ended" 10
  sleep $node_grace_seconds
  holds "the pod runs" kubectl rollout status deployment/late --timeout=20s
  check_requests "pods reach the API and their Services" "${workers[@]}"
  check_undisturbed
}

echo "measuring on $(nproc) cores with a load average of $(cut -d' ' -f1 /proc/loadavg)"
measure_start
start_workload
measure_power_cut
