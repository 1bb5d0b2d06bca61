#!/usr/bin/env bash
# Upgrades, cuts power to, partitions and replaces each of three servers and two workers in turn, under a workload and with a
# checked history. It repairs each fault as `status` advises. See docs/testing/cluster.md.
#
#   drill.sh [--from OLDER-BINARY] [upgrade] [power] [partition] [replace] [s1 s2 s3 w1 w2]     by default, all faults and machines
# shellcheck source=jepsen-like-tests/machines/cluster/drill/workload.sh
. "$(dirname "$0")/workload.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/drill/history.sh
. "$cluster/drill/history.sh"
# shellcheck source=jepsen-like-tests/machines/cluster/drill/advice.sh
. "$cluster/drill/advice.sh"
older='' faults=() machines=()

reject() { echo "drill: $1" >&2 && exit 2; }

while [ $# -gt 0 ]; do
  case $1 in
    --from)
      older=$(realpath -qe "${2:-}") || reject "--from needs the path of a binary"
      "$older" cluster run --help &>/dev/null || reject "$older has no command \`cluster\`"
      shift
      ;;
    upgrade) faults=(upgrade "${faults[@]}") ;;
    power | partition | replace) faults+=("$1") ;;
    s[123] | w[12]) machines+=("$1") ;;
    *) reject "$1 is neither a fault nor a machine; see docs/testing/cluster.md" ;;
  esac
  shift
done
[ ${#faults[@]} != 0 ] || faults=(upgrade power partition replace)
[ ${#machines[@]} != 0 ] || machines=("${servers[@]}" "${workers[@]}")
if [ -z "$older" ]; then
  older=$ENGRAM_CACHE/last-release/engram
  [ "${faults[0]}" = upgrade ] && [ -x "$older" ] || older=$ENGRAM_BIN
fi
[ -x "$harness" ] || reject "$harness is missing; run make harness"
begin_suite "cluster outages" --from "$older" "${faults[@]}" "${machines[@]}"

# has_renewed_lease WORKER TIME
has_renewed_lease() { [[ $(kubectl -n kube-node-lease get lease "$1" -o 'jsonpath={.spec.renewTime}') > $2 ]]; }
# Changes the pod template. Unlike `kubectl rollout restart`, this is safe to repeat.
start_rollout() { soon kubectl --request-timeout=10s set env deployment/rolling "ROLLOUT=$SRANDOM"; }

check_without() {
  local worker since
  since=$(date -u +%FT%T.%6NZ)
  if ! is_server "$1"; then
    holds "$1 is reported as unreachable" kubectl wait "node/$1" --for=condition=Ready=Unknown --timeout=20s
    holds_now "the advice to describe $1 runs" follow "$current_server" "$(find_advice "$current_server" describe)"
  fi
  holds "status advises to start $1, or to repair its network" advises "$current_server" "\b$1 is .* repair the network to it"
  start_rollout
  holds "a Deployment rolls out without $1" has_rolled_out
  for worker in "${spared[@]}"; do holds "$worker renews its lease" has_renewed_lease "$worker" "$since"; done
  check_requests "pods reach the API and their Services" "${spared[@]}"
}

# A worker has no `status` of its own, so the advice names no command that starts it.
start_as_advised() {
  is_server "$1" || { start_engram "$1" && return; }
  holds_now "status on $1 advises a command that starts it" find_advice "$1" 'cluster run'
  launch_on "$1" sh -c "exec $(<last.log)"
  await_node "$1"
}

# These are the signals of the packages' units. After SIGQUIT, a node's pods keep running.
drill_upgrade() {
  if is_server "$1"; then stop_engram "$1"; else stop_engram "$1" QUIT; fi
  start_as_advised "$1"
  holds_now "$1 runs the binary under test" on "$1" test "/proc/$(on "$1" cat /run/launched.pid)/exe" -ef "$ENGRAM_BIN"
}

drill_power() {
  cut_power "$1"
  check_without "$1"
  boot_machine "$1"
  start_as_advised "$1"
}

drill_partition() {
  partition "$1"
  check_without "$1"
  if is_server "$1"; then
    holds_now "$1 serves no stale read" fails kubectl --server "$(url_of "$1")" --request-timeout=3s get deployment rolling
    holds "status on $1 advises against a recovery" advises "$1" 'repair the network to them, and change nothing else'
  fi
  reconnect "$1"
}

# The new machine has the name and the address of the old one, and an empty disk.
drill_replace() {
  local member
  member=$(store_member_id "$1")
  cut_power "$1"
  erase_disk "$1"
  boot_machine "$1"
  if [ -n "$member" ]; then
    holds "status advises a command that replaces $1" find_join "$current_server"
    # shellcheck disable=SC2016 # The inner shell expands it.
    launch_on "$1" env ENGRAM_CLUSTER_DIR="$SANDBOX/$1" sh -c 'echo y | script -qec "$0" /dev/null' "$(<last.log)"
    await_node "$1"
    holds_now "$1 is a new member of the store" test "$(store_member_id "$1")" != "$member"
  else
    soon find_advice "$current_server" delete
    holds_now "the advice to delete $1 runs" follow "$current_server" "$(<last.log)"
    join_worker "$1"
    load_image drill.tar "$1"
  fi
}

# run_fault FAULT MACHINE
run_fault() {
  if is_server "$2"; then soon make_store_leader "$2"; fi
  echo "$1 $2, after $SECONDS s; $(controllers_leader) leads the controllers"
  begin_fault "$2"
  start_history
  start_rollout
  "drill_$1" "$2"
  check_healthy "the cluster is healthy again"
  holds "status agrees" is_without_fault "$current_server"
  check_undisturbed
  check_history
}

if [ "${faults[0]}" = upgrade ] && cmp --silent "$older" "$ENGRAM_BIN"; then
  echo "NOT RUN: upgrade between versions: both binaries are the same, so each machine only restarts; --from names an older binary"
fi
ENGRAM_BIN=$older start_servers "${servers[@]}"
ENGRAM_BIN=$older start_workload
kubectl create secret generic first --from-literal=word=kept >/dev/null
check_doctored_history
for fault in "${faults[@]}"; do
  targets=("${machines[@]}")
  # A new server joins only servers of its own release.
  [[ $fault != upgrade || ${faults[*]} != *replace* ]] || targets=("${servers[@]}" "${workers[@]}")
  for machine in "${targets[@]}"; do run_fault "$fault" "$machine"; done
done
for machine in "${servers[@]}"; do
  holds_now "$machine decrypts a Secret from before the drill" \
    prints '^kept$' kubectl --server "$(url_of "$machine")" get secret first -o 'go-template={{base64decode .data.word}}'
done
